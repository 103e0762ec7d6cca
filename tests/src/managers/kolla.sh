#!/bin/bash
# Arguments: the directories with the guests' files. Inside a plain host: runs libvirtd in a container, waits until it answers, and hides libvirt-dbus.
set -eu
volumes=()
for dir in "$@" /dev /etc/libvirt /etc/pki /run/{libvirt,guests,ram} /sys/fs/cgroup /var/{lib,cache,log}/libvirt; do
  volumes+=(--volume "$dir:$dir")
done
mkdir -p /run/ram/image
mount --bind / /run/ram/image
rm -f /run/libvirt/libvirt-sock
podman --root /run/ram/podman --runroot /run/podman --storage-driver vfs --cgroup-manager cgroupfs --events-backend none \
  run --detach --name nova_libvirt --privileged --pid host --cgroupns host --network host --uts host --ulimit host --no-hosts \
  --log-driver k8s-file "${volumes[@]}" --volume /etc/hosts:/etc/hosts --rootfs /run/ram/image:O libvirtd --listen >/dev/null
for _ in $(seq 100); do [ -S /run/libvirt/libvirt-sock ] || sleep .2; done
virsh uri
mkdir /run/ram/{upper,work}
mount -t overlay overlay -o lowerdir=/usr/sbin,upperdir=/run/ram/upper,workdir=/run/ram/work /usr/sbin
rm /usr/sbin/libvirt-dbus
