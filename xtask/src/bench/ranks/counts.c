/* Preloaded into a rank of Open MPI 4: sums what its monitoring sees sent to other ranks, collectives included, and appends
 * "MESSAGES BYTES" to the file sent.RANK. It does so at the exit, and with SECTIONS set whenever the program calls time() with a pointer:
 * main() of HPC Challenge 1.5.0 does that on every rank after each section.
 *
 * The monitoring's own report covers only whole runs, and its MPI_T variables are invalid in 4.1.4. So this takes the place of the
 * function that counts (ompi/mca/common/monitoring/common_monitoring.c). */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static unsigned long messages, bytes;

static int own_rank(void) {
    static int rank = -1;
    if (rank < 0) rank = atoi(getenv("OMPI_COMM_WORLD_RANK"));
    return rank;
}

void mca_common_monitoring_record_pml(int to, size_t size, int tag) {
    (void)tag;
    if (to != own_rank()) messages++, bytes += size;
}

__attribute__((destructor)) static void report(void) {
    char name[32];
    if (!messages) return;
    snprintf(name, sizeof name, "sent.%d", own_rank());
    FILE *file = fopen(name, "a");
    if (!file || fprintf(file, "%lu %lu\n", messages, bytes) < 0 || fclose(file)) abort();
}

time_t time(time_t *place) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (place) *place = now.tv_sec;
    if (place && getenv("SECTIONS")) report();
    return now.tv_sec;
}
