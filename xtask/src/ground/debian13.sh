# shellcheck shell=bash
# Arguments: ROOT TARGET SHARED... -- COMMAND...
# Runs COMMAND in ROOT, with the SHARED directories mounted at their usual paths. Needs a private mount namespace.
set -eu
root=$1 target=$2 work=$PWD
shift 2
mount --make-rprivate /
mount --rbind "$root" "$root"
cd "$root"
for dir in dev proc; do mount --rbind "/$dir" "$dir"; done
mount -t sysfs sysfs sys
if [ "${TRIMTAB_KEEP_CGROUPS:-}" = 1 ]; then
  echo "TRIMTAB_KEEP_CGROUPS=1: Debian 13 gets this system's cgroups, including those of v1" >&2
  mount --rbind /sys/fs/cgroup sys/fs/cgroup
else
  mount -t cgroup2 cgroup2 sys/fs/cgroup
fi
mount -t tmpfs -o mode=1777 tmp tmp
mount -t tmpfs -o mode=755 run run
while [ "$1" != -- ]; do
  mkdir -p ".$1"
  mount --bind "$1" ".$1"
  shift
done
shift
# Binaries linked here need Debian 13's glibc. A temporary overlay keeps them out of the host's build directory.
layer=$target/ground/layer
if [ -d "$target/debug" ]; then
  rm -rf "$layer"
  mkdir -p "$layer/upper" "$layer/work"
  mount -t overlay overlay -o "lowerdir=$target/debug,upperdir=$layer/upper,workdir=$layer/work" ".$target/debug"
fi
# Use the host's name resolution and certificates, so that package sources work behind a proxy.
cat /etc/resolv.conf > etc/resolv.conf
cat /etc/hosts > etc/hosts
cat /etc/ssl/certs/ca-certificates.crt > etc/ssl/certs/ca-certificates.crt
mkdir -p run/old
# Not chroot: test hosts enter mount namespaces, which would put them back in the outer root.
pivot_root . run/old
umount -l /run/old
cd "$work"
exec "$@"
