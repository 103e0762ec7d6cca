/* An MPI job that notices any damage to its memory or messages. Makes up to 15 steps a second until /tmp/stop exists on its first node.
 * Prints "step N CLOCK" for each, and at last "right" or "WRONG" with the seconds that its longest step took. With an argument, CLOCK is 0,
 * so that it repeats itself exactly after a restart. */
#include <mpi.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

enum { ROWS = 256, ROW = 2048 };
static long table[ROWS][ROW], sums[ROW];

static double now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

/* A rank that spins would take the CPU from the one it waits for: emulated nodes have far fewer CPUs than ranks. */
static void await(MPI_Request *request)
{
    int done = 0;
    for (int us = 500; MPI_Test(request, &done, MPI_STATUS_IGNORE), !done; us += us < 16000 ? us : 0) usleep(us);
}

int main(int argc, char **argv)
{
    int rank, size, wrong = 0, stop = 0;
    double longest = 0, last;
    MPI_Request request;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Ibarrier(MPI_COMM_WORLD, &request);
    await(&request);
    last = now();
    for (long step = 0; !stop; step++) {
        /* Each row builds on what was written ROWS steps ago. */
        long *row = table[step % ROWS], visits = step / ROWS + 1;
        for (int i = 0; i < ROW; i++) row[i] += i + rank;
        MPI_Iallreduce(row, sums, ROW, MPI_LONG, MPI_SUM, MPI_COMM_WORLD, &request);
        await(&request);
        for (int i = 0; i < ROW; i++) wrong |= sums[i] != visits * (size * i + size * (size - 1) / 2);
        if (rank == 0) {
            stop = access("/tmp/stop", F_OK) == 0;
            printf("step %ld %ld\n", step, argc > 1 ? 0 : (long)time(NULL));
            fflush(stdout);
        }
        MPI_Ibcast(&stop, 1, MPI_INT, 0, MPI_COMM_WORLD, &request);
        await(&request);
        usleep(50000);
        if (step > 10 && now() - last > longest) longest = now() - last;
        last = now();
    }
    MPI_Allreduce(MPI_IN_PLACE, &wrong, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD);
    MPI_Allreduce(MPI_IN_PLACE, &longest, 1, MPI_DOUBLE, MPI_MAX, MPI_COMM_WORLD);
    if (rank == 0) printf("%s %.2f\n", wrong ? "WRONG" : "right", longest);
    MPI_Finalize();
    return wrong;
}
