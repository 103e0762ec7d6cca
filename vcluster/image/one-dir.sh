#!/usr/bin/busybox sh
# shellcheck shell=dash
# Gives all nodes one directory, which the first node keeps and serves with NFS. Either step can be repeated.
#   one-dir serve DIR       on the first node
#   one-dir mount DIR       on every node. The first mounts it too, since MPI-IO takes locks only where it sees NFS
set -eu
load() { # a module and those that it needs
  while read -r name; do
    [ -d "/sys/module/$name" ] || insmod "/usr/lib/trimtab-vc/modules/$name.ko"
  done < "/usr/lib/trimtab-vc/modules/$1.order"
}
is_mounted() { grep -q " $1 " /proc/mounts; }
addresses=$(awk '$2 != "localhost" { print $1 }' /etc/hosts)
mkdir -p "$2"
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
    echo 10 > nfsv4gracetime; echo -3 +4 > versions; echo tcp 2049 > portlist; echo 16 > threads
  fi
  # Newer kernels refuse this if no grace period runs, or if nothing tracks clients.
  echo Y 2> /dev/null > v4_end_grace || :
  # The kernel's caches get their few entries once, so that no image needs mountd (nfsd(7)).
  cd /proc/net/rpc; until=$(($(date +%s) + 10 * 365 * 86400))
  for address in $addresses; do echo "nfsd $address $until nodes" > auth.unix.ip/channel; done
  flags=$((0x10 | 0x400 | 0x2000))                 # async, no_subtree_check, fsid=0 (linux/nfsd/export.h)
  echo "nodes $2 $until $flags 65534 65534 0" > nfsd.export/channel
  printf 'nodes 1 \\x00000000 %s %s\n' $until "$2" > nfsd.fh/channel;;
mount)
  load nfsv4; first=$(echo "$addresses" | head -n 1)
  # With noac, which ROMIO's manual asks for, each write reaches the server before it returns.
  is_mounted "$2" || mount -t nfs4 -o "vers=4.2,hard,noac,lookupcache=positive,addr=$first" "$first:/" "$2";;
esac
