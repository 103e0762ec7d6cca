/* An MPI job as most are: each round computes for about a millisecond under emulation, and then waits for all ranks, spinning.
 * Prints "rounds N" four times a second, until /tmp/stop exists on its first node. */
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

enum { STEPS = 20000 };

int main(int argc, char **argv)
{
    int rank, stop = 0;
    volatile double x = 1;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    double due = MPI_Wtime();
    for (long round = 1; !stop; round++) {
        for (int i = 0; i < STEPS; i++) x = x * 1.0000001 + 1e-9;
        if (rank == 0 && MPI_Wtime() >= due) {
            due = MPI_Wtime() + 0.25;
            stop = access("/tmp/stop", F_OK) == 0;
            printf("rounds %ld\n", round);
            fflush(stdout);
        }
        MPI_Allreduce(MPI_IN_PLACE, &stop, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD);
    }
    return MPI_Finalize();
}
