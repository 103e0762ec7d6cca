# shellcheck shell=dash disable=SC1090,SC1091,SC2154,SC2030,SC2031 # launch.rs writes the files that this reads, and plan.sh sets job_*
# launch.sh DIR: runs on the first node, and runs the job's mpirun or its script. Its variables must not collide with the job's.
job_files=${0%/*}; . "$job_files/plan.sh"; cd "$1" || exit
fail() { echo "trimtab-vc: $*" >&2; exit 125; }
needs_profile() { [ -e "$job_profile" ] || fail "this image is too old for $1; the admin has to build it again"; }
# The agent fills an unnamed pipe, since opening /dev/stdin would block on a named one whose writer has gone. It must not be a script's
# child: its SIGCHLD would make the script's exec fail while that waits for the NFS server (nfs4_delay_interruptible).
with_input() { { (exec "$job_agent" input <&3 2> /dev/null &) | "$@" 3<&-; } 3<&0; }

# The variables of the image. Apptainer's are a script, which may need the image's own shell.
if [ -e "$job_profile" ]; then
  # shellcheck disable=SC2016 # that shell expands it
  job_exports=$("$(head -n 1 /etc/shells)" -c '. "$0" >&2; exec /usr/bin/busybox sh -c "export -p"' "$job_profile" < /dev/null) ||
    fail "the image's environment cannot be set"
  eval "$job_exports"
fi
awk '$2 != "localhost" { print $2 }' /etc/hosts > "$job_files/nodes"
export TRIMTAB_NODEFILE="$job_files/nodes" TRIMTAB_NTASKS_PER_NODE="${job_ranks:-$(nproc)}" TRIMTAB_CPUS_PER_TASK="${job_cpus:-1}"
export TRIMTAB_NTASKS=$(($(wc -l < "$TRIMTAB_NODEFILE") * TRIMTAB_NTASKS_PER_NODE))
if [ "$job_ranks" ]; then
  needs_profile '--ntasks-per-node and --cpus-per-task'
  awk '{ print $1 ":" $2 }' "$job_files/allocation" > "$job_files/hydra-hosts"
  awk '{ print $1 " slots=" $2 }' "$job_files/allocation" > "$job_files/slots"
  TRIMTAB_NTASKS=$(awk '{ all += $2 } END { print all }' "$job_files/allocation")
  export OMPI_MCA_orte_default_hostfile="$job_files/slots" PRTE_MCA_prte_default_hostfile="$job_files/slots"
  export HYDRA_HOST_FILE="$job_files/hydra-hosts" I_MPI_HYDRA_HOST_FILE="$job_files/hydra-hosts"
  export HYDRA_BINDING="core:$job_cpus" I_MPI_PIN_DOMAIN="$job_cpus"
  "$job_is_batch" || export OMP_NUM_THREADS="$job_cpus"
fi
if "$job_is_script"; then
  needs_profile --script
  # Open MPI 5 takes several cores for a rank only on its command line, and would otherwise put all threads on one.
  [ "$TRIMTAB_CPUS_PER_TASK" = 1 ] || export OMPI_MCA_hwloc_base_binding_policy=none PRTE_MCA_hwloc_default_binding_policy=none
  # A program of the other MPI family must fail, instead of running as many jobs of one rank. No agent starts the ranks of the first
  # node, so each mpirun is told in its own way to give its ranks a value that only the other family reads: Hydra, Open MPI 4 and 5.
  export HYDRA_CONFIG_FILE="${HYDRA_CONFIG_FILE:-$job_files/hydra.conf}" OMPI_MCA_mca_base_envar_file_prefix="$job_files/openmpi.conf"
  export PRTE_MCA_odls_base_exec_agent="/usr/bin/busybox sh $job_files/job.sh exec"
  # Open MPI 5's daemons stay attached to their agents, which see how they end. It would wait for some to detach after starting 128.
  export PRTE_MCA_plm_ssh_num_concurrent=65536
  export PRTE_MCA_plm_ssh_agent="/usr/bin/busybox sh $job_files/job.sh agent $PRTE_MCA_plm_ssh_agent"
  with_input setsid /usr/bin/busybox sh "$job_files/job.sh" script
  exit
fi
export HYDRA_BINDING="${HYDRA_BINDING:-core}"

find_mpirun() {
  job_path=$PATH; . "$job_files/variables.sh"; PATH=$PATH:$job_path
  if [ "$job_mpirun" ]; then which "$job_mpirun"; else /usr/bin/busybox sh "$job_files/find-mpirun.sh" "$job_program"; fi
}
job_found=$(find_mpirun 2> /dev/null) || { echo "trimtab-vc: the nodes have no ${job_mpirun:-mpirun}" >&2; exit 127; }
# Without the profile, only the image's own Open MPI knows the other nodes. It can start the programs of another Open MPI, too.
[ -e "$job_profile" ] || [ "$job_mpirun" ] || job_found=$(which mpirun || echo "$job_found")
case $(readlink -f "$job_found") in *hydra*) needs_profile MPICH;; esac
case $job_found in /bin/*|/usr/bin/*) . "$job_files/mpirun.sh";; *) . "$job_files/variables.sh";; esac
# Open MPI takes a full path as a prefix, and puts that first in the ranks' PATH and LD_LIBRARY_PATH.
[ "$(which "${job_found##*/}")" != "$job_found" ] || job_found=${job_found##*/}
set --
if [ "$job_ranks" ] && "$job_found" --version < /dev/null 2>&1 | grep -qE 'Open MPI|OpenRTE'; then set -- --map-by "ppr:$job_ranks:node:pe=$job_cpus"; fi
with_input "$job_found" "$@" /usr/bin/busybox sh "$job_files/job.sh" rank
