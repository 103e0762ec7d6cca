#!/bin/bash
# Makes the input of GROMACS: 1,728 atoms of argon.
set -eu
awk 'BEGIN { print "argon\n1728"; for (n = 0; n < 1728; n++)
  printf "%5dAR      AR%5d%8.3f%8.3f%8.3f\n", n + 1, n + 1, n % 12 * .37, int(n / 12) % 12 * .37, int(n / 144) * .37; print "4.44 4.44 4.44" }' > conf.gro
printf '%s\n' '[defaults]' '1 2' '[atomtypes]' 'AR 39.948 0 A 0.34 0.996' '[moleculetype]' 'AR 0' '[atoms]' '1 AR 1 AR AR 1 0' \
  '[system]' argon '[molecules]' 'AR 1728' > topol.top
printf '%s\n' nsteps=250 dt=0.005 gen-vel=yes gen-temp=90 gen-seed=1 ld-seed=1 nstxout=50 nstvout=50 verlet-buffer-tolerance=-1 rlist=1.1 > grompp.mdp
gmx grompp
