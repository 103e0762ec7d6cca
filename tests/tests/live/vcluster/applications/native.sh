#!/bin/bash
# native.sh STORE DIR COMMAND: runs a command in DIR with the programs of the store's only image, but on this machine's kernel and CPUs.
# It needs namespaces of its own for mounts, network and host name.
set -eu
root=$2.root; mkdir "$root"; ip link set lo up; hostname localhost
mount -t squashfs -o loop,ro "$(find "$1/blobs" -type f -size +50M)" "$root"
for dir in dev proc sys; do mount --rbind /$dir "$root/$dir"; done
mount -t tmpfs none "$root/tmp"; mkdir "$root"/tmp/{job,etc}; mount --bind "$2" "$root/tmp/job"
cp -a "$root/etc/." "$root/tmp/etc"; mount --bind "$root/tmp/etc" "$root/etc"; echo 127.0.0.1 localhost > "$root/etc/hosts"
export PATH=/opt/conda/bin:/usr/sbin:/usr/bin:/bin TMPDIR=/tmp OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1
exec chroot "$root" sh -c "cd /tmp/job && $3"
