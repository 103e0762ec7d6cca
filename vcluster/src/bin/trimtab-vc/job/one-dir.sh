# shellcheck shell=dash
# Gives all nodes one directory, which the first node keeps and serves with NFS. Each step can be repeated.
#   serve STORE             on the first node
#   connect STORE           on the others, which need not wait for that
#   mount STORE DIR         on every node. The first mounts it too, since MPI-IO takes locks only where it sees NFS
# The other nodes reach the server through ssh, so that the job's files do not cross the network in clear text.
set -eu
modules=/usr/lib/trimtab-vc/modules
load() { # a module and those that it needs
  while read -r name; do [ -d "/sys/module/$name" ] || insmod "$modules/$name.ko"; done < "$modules/$1.order"
}
is_mounted() { grep -q " $1 " /proc/mounts; }
[ -e $modules/nfsd.order ] || { echo 'its image is too old for one directory; have it built again, or give --dir-per-node' >&2; exit 1; }
mkdir -p "${3:-$2}"
# A container has no kernel of its own, so its host gives all nodes the same STORE.
[ -b /dev/vda ] || { [ "$1" != mount ] || is_mounted "$3" || mount -o bind "$2" "$3"; exit; }
case $1 in
serve)
  # The root is an overlay, which cannot be exported. A scratch disk can.
  is_mounted /tmp || is_mounted "$2" || mount -t tmpfs -o size=50%,mode=755 job "$2"
  load nfsd; is_mounted /proc/fs/nfsd || mount -t nfsd nfsd /proc/fs/nfsd
  cd /proc/fs/nfsd
  if [ "$(cat threads)" = 0 ]; then
    # Without leases there are no delegations, with which a lost node would block the fetch of its files.
    echo 0 > /proc/sys/fs/leases-enable
    # A server that has few connections for each thread drops the others (svc_check_conn_limits, up to Linux 6.13).
    [ ! -e max_connections ] || echo 4096 > max_connections
    # The grace period can be ended only if something tracks clients (nfsd4_force_end_grace), which this directory does.
    mkdir -p /var/lib/nfs/v4recovery
    echo 10 > nfsv4gracetime; echo -3 +4 > versions; echo tcp 2049 > portlist; echo 16 > threads
  fi
  echo Y 2> /dev/null > v4_end_grace || :
  # The kernel's caches get their few entries once, so that no image needs mountd (nfsd(7)).
  cd /proc/net/rpc; until=$(($(date +%s) + 10 * 365 * 86400))
  echo "nfsd 127.0.0.1 $until nodes" > auth.unix.ip/channel
  flags=$((0x2 | 0x10 | 0x400 | 0x2000))           # insecure, async, no_subtree_check, fsid=0 (linux/nfsd/export.h)
  echo "nodes $2 $until $flags 65534 65534 0" > nfsd.export/channel
  printf 'nodes 1 \\x00000000 %s %s\n' $until "$2" > nfsd.fh/channel;;
connect)
  first=$(awk '$2 != "localhost" { print $2; exit }' /etc/hosts)
  if mkdir "${0%/*}/tunnel" 2> /dev/null; then
    # shellcheck disable=SC2016 # that shell expands it
    setsid busybox sh -c 'echo -1000 > /proc/self/oom_score_adj; while :; do node-ssh -N -W 1048576 -L 127.0.0.1:2049:127.0.0.1:2049 "$0"; sleep 1; done' \
      "$first" < /dev/null > /dev/null 2>&1 &
  fi
  load nfsv4
  # The tunnel listens once it has logged in, and the first node lets in only some at a time.
  n=0; until grep -q ':0801 0*:0000 0A' /proc/net/tcp; do
    [ $((n += 1)) -le 3000 ] || { echo "it cannot log in to $first" >&2; exit 1; }; sleep .1; done;;
mount)
  load nfsv4
  # With noac, which ROMIO's manual asks for, each write reaches the server before it returns.
  # A client that sends more than has changed undoes other nodes' writes. write(2) sends whole pages, unless the kernel has noalignwrite,
  # as 6.12 does. Such a kernel sends whole folios after mmap, and makes them of many pages if it reads four ahead (page_cache_ra_order).
  is_mounted "$3" || mount -t nfs4 -o sloppy,noalignwrite,vers=4.2,hard,noac,lookupcache=positive,addr=127.0.0.1 127.0.0.1:/ "$3"
  awk -v dir="$3" '$5 == dir && /noalignwrite/ { print 12 > ("/sys/class/bdi/" $3 "/read_ahead_kb") }' /proc/self/mountinfo;;
esac
