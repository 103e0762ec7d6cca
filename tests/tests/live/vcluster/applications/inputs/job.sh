#!/bin/bash
# A job as it is written for sbatch: it prepares a directory, runs LAMMPS there, and sums up.
set -eu
mkdir run; cd run
sed 's/create 2.0/create 1.5/' ../melt.lmp > input
mpirun -n 2 lmp -in input
sha256sum < <(sort result) >> ../result
