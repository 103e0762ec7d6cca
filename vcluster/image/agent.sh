#!/usr/bin/busybox sh
# shellcheck shell=dash
# agent NODE COMMAND...: what mpirun starts its daemons with. As under srun, they get its variables, umask and limits, so that the ranks
# on all nodes have what a job script has set.
trimtab_node=$1; shift
settings() {
  # PRRTE passes its own on the command line, and removes them in the same way for srun (plm_slurm_module.c).
  # shellcheck disable=SC2046 # names have no spaces
  unset HOSTNAME PWD $(export -p | sed -nE 's/^export ((PMIX|PRTE|SSH)_[A-Za-z0-9_]*)=.*/\1/p')
  # A program of the other MPI family must fail, instead of running as many jobs of one rank.
  case $1 in
  *pmi_proxy*|*hydra_bstrap_proxy*) export PMIX_MCA_bfrops=this_program_needs_the_mpirun_of_Open_MPI;;
  *) export PMI_PORT=this_program_needs_the_mpirun_of_MPICH;;
  esac
  export TRIMTAB_DAEMON="$1"; export -p
  printf 'umask '; umask
  for option in c d f l m n s t u v; do printf '2>/dev/null ulimit -S -%s ' $option; ulimit -S -$option; done
}
settings=$(settings "$*")
unset LD_LIBRARY_PATH LD_PRELOAD
PATH=/usr/bin:/bin exec node-ssh "$trimtab_node" 'exec busybox sh -s' <<END
$settings
exec /bin/sh -c "\$TRIMTAB_DAEMON" < /dev/null
END
