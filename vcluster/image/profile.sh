# shellcheck shell=sh
# The environment of jobs and logins: that of an imported container, and what makes any bare mpirun use all nodes. These are variables
# because an MPI from conda or from a shared directory reads none of the image's settings.
if [ -n "${TRIMTAB_PATH:-}" ]; then                 # a login shell within a job keeps the job's variables, but /etc/profile resets PATH
  PATH=$TRIMTAB_PATH; return
fi
for trimtab_file in /etc/trimtab-vc/environment /.singularity.d/env/*.sh /run/mpi/network; do
  # shellcheck disable=SC1090 # the image or rc brings them
  [ ! -r "$trimtab_file" ] || . "$trimtab_file"
done
export TRIMTAB_PATH="$PATH"
trimtab_default() { # VALUE NAMES
  for trimtab_name in $2; do eval "export $trimtab_name=\"\${$trimtab_name-\$1}\""; done
}
# Slurm names the nodes of its jobs itself.
if [ -z "${SLURM_JOB_ID:-}" ]; then
  # For Open MPI 4, Open MPI 5, MPICH's Hydra and Intel's.
  trimtab_default /usr/lib/trimtab-vc/agent 'OMPI_MCA_plm_rsh_agent PRTE_MCA_plm_ssh_agent HYDRA_LAUNCHER_EXEC I_MPI_HYDRA_BOOTSTRAP_EXEC'
  trimtab_default 1 'OMPI_MCA_plm_rsh_no_tree_spawn PRTE_MCA_plm_ssh_no_tree_spawn'
  trimtab_default rsh 'HYDRA_LAUNCHER I_MPI_HYDRA_BOOTSTRAP'
  trimtab_default /etc/openmpi/openmpi-default-hostfile 'OMPI_MCA_orte_default_hostfile PRTE_MCA_prte_default_hostfile'
  trimtab_default /run/mpi/hydra-hosts 'HYDRA_HOST_FILE I_MPI_HYDRA_HOST_FILE'
fi
unset -f trimtab_default; unset trimtab_file trimtab_name
