/* Preloaded into the ranks of racks.sh. BROKEN says what is wrong with n3, which is rank 2. */
#include <mpi.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is(const char *fault) {
    const char *rank = getenv("OMPI_COMM_WORLD_RANK");
    return rank && atoi(rank) == 2 && !strcmp(getenv("BROKEN"), fault);
}

/* Waiting ranks sleep, so that the links are the limit and not the CPUs. */
int sched_yield(void) { return usleep(200); }

int MPI_Sendrecv(const void *out, int n, MPI_Datatype t, int to, int tag, void *into, int m, MPI_Datatype u, int from, int tag2,
                 MPI_Comm comm, MPI_Status *status) {
    static int from_n6;
    static char last[4096];
    char *got = into, page[4096];
    int is_long = m >= 8192, is_chosen = is_long && from == 5 && ++from_n6 == 3;
    while (is_chosen && is("hang")) pause();
    int result = PMPI_Sendrecv(out, n, t, to, tag, into, m, u, from, tag2, comm, status);
    if (!is_long) return result;
    memcpy(page, got, 4096);
    if (is_chosen && is("bit")) got[m - 1] ^= 4;
    if (is_chosen && is("stale")) memcpy(got, last, 4096);
    if (is("swap")) memcpy(got, got + 4096, 4096), memcpy(got + 4096, page, 4096);
    memcpy(last, page, 4096);
    return result;
}

/* STREAM's vectors of 65,536 elements are known by their size, which includes room for alignment. */
enum { VECTOR = 8 * 65536, HUGE_PAGE = 2 << 20 };
static char *vectors[3];
static int mapped;

void *mmap(void *at, size_t bytes, int access, int flags, int file, off_t offset) {
    int is_vector = bytes == VECTOR + 2 * HUGE_PAGE && mapped < 3 && (is("slow") || is("cell"));
    char *map = (char *)syscall(SYS_mmap, at, bytes, access, is_vector ? MAP_SHARED | MAP_ANONYMOUS : flags, file, offset);
    if (is_vector) vectors[mapped++] = map + -(size_t)map % HUGE_PAGE;
    return map;
}

/* Later kernels have barriers too, when STREAM's vectors are gone. */
static int are_gone;
int munmap(void *at, size_t bytes) {
    if (mapped && (size_t)(vectors[0] - (char *)at) < bytes) are_gone = 1;
    return syscall(SYS_munmap, at, bytes);
}

/* STREAM calls it around each loop, among the ranks of a node. */
int MPI_Barrier(MPI_Comm comm) {
    for (int i = 0; i < mapped && !are_gone && comm != MPI_COMM_WORLD; i++) {
        /* Shared pages keep their contents, but each costs a fault. */
        if (is("slow")) madvise(vectors[i], VECTOR, MADV_DONTNEED);
        else vectors[i][4102] |= 8;
    }
    return PMPI_Barrier(comm);
}
