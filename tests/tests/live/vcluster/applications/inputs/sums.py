"""The ranks hash what all of them hold, step by step."""

import hashlib
import time

from mpi4py import MPI


def main() -> None:
    assert MPI.get_vendor()[0] == "MPICH"
    world = MPI.COMM_WORLD
    state = ""
    for step in range(60):
        state = hashlib.sha256(repr(world.allgather((world.rank, state))).encode()).hexdigest()
        if world.rank == 0:
            with open("result", "a") as file:
                print(state, file=file)
            print("begun" if step == 5 else step, flush=True)
        time.sleep(0.2)


main()
