/* Writes files in the ways that a shell cannot.
 *   touches map FILE OFFSET TEXT    through mmap, without msync, after the file has been closed
 *   touches write FILE OFFSET TEXT  with pwrite, 5 s after it has read the start of the file
 *   touches count FILE TIMES        adds 1 to the number in FILE so many times, each under an fcntl lock */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static int map(const char *file, off_t at, const char *text) {
  int fd = open(file, O_RDWR | O_CREAT, 0644);
  off_t end = at + strlen(text);
  if (fd < 0 || (lseek(fd, 0, SEEK_END) < end && ftruncate(fd, end))) return 1;
  volatile char *bytes = mmap(0, end, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (bytes == MAP_FAILED || close(fd)) return 1;
  /* After a read, tmpfs does not see the write, and leaves the file's times as they are. */
  (void)bytes[at];
  memcpy((char *)bytes + at, text, end - at);
  return 0;
}

static int update(const char *file, off_t at, const char *text) {
  static char old[1 << 16];
  int fd = open(file, O_RDWR);
  return fd < 0 || read(fd, old, sizeof old) < 0 || sleep(5) || pwrite(fd, text, strlen(text), at) < 0 || close(fd);
}

static int count(const char *file, int times) {
  while (times--) {
    char text[17] = {0};
    struct flock lock = {.l_type = F_WRLCK};
    int fd = open(file, O_RDWR | O_CREAT, 0644);
    if (fd < 0 || fcntl(fd, F_SETLKW, &lock) || pread(fd, text, 16, 0) < 0) return 1;
    usleep(5000);
    snprintf(text, sizeof text, "%15d\n", atoi(text) + 1);
    if (pwrite(fd, text, 16, 0) != 16 || close(fd)) return 1;
  }
  return 0;
}

int main(int argc, char **argv) {
  int failed = argc == 5 ? (strcmp(argv[1], "map") ? update : map)(argv[2], atoll(argv[3]), argv[4])
                         : argc != 4 || count(argv[2], atoi(argv[3]));
  if (failed) perror("touches");
  return failed;
}
