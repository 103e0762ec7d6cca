"""All ranks write each row of one HDF5 data set, in pieces that share pages."""

import time

import h5py
import numpy
from mpi4py import MPI


def main() -> None:
    world = MPI.COMM_WORLD
    with h5py.File("result", "w", driver="mpio", comm=world) as file:
        field = file.create_dataset("field", (60, world.size, 1001), "i8", track_times=False)
        for step in range(60):
            row = numpy.arange(1001) * (step + 1) + world.rank
            if step % 2:
                with field.collective:
                    field[step, world.rank] = row
            else:
                field[step, world.rank] = row
            if (step, world.rank) == (5, 0):
                print("begun", flush=True)
            time.sleep(0.2)


main()
