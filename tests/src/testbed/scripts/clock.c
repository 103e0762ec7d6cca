// An LD_PRELOAD library that sets a program's wall clock ahead: by the seconds in the file $CLOCK_SHIFT, or else by an hour.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const long hour = 3600;
static const volatile long *shift = &hour;

__attribute__((constructor)) static void begin(void) {
  const char *file = getenv("CLOCK_SHIFT");
  if (!file) return;
  void *page = mmap(0, sizeof(long), PROT_READ, MAP_SHARED, open(file, O_RDONLY), 0);
  if (page == MAP_FAILED) abort();
  shift = page;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int error = syscall(SYS_clock_gettime, clock, now);
  if (!error && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += *shift;
  return error;
}

int gettimeofday(struct timeval *now, void *zone) {
  struct timespec exact;
  (void)zone;
  int error = clock_gettime(CLOCK_REALTIME, &exact);
  now->tv_sec = exact.tv_sec;
  now->tv_usec = exact.tv_nsec / 1000;
  return error;
}

time_t time(time_t *now) {
  struct timespec exact;
  clock_gettime(CLOCK_REALTIME, &exact);
  if (now) *now = exact.tv_sec;
  return exact.tv_sec;
}
