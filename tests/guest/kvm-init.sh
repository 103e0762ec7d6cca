#!/bin/busybox sh
# shellcheck shell=dash
# init of a guest of the booted KVM host: a shell on port 7, the guest agent, and otherwise idle. The kernel's command line sets $number.
export PATH=/bin
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
while read -r module; do insmod "/$module.ko"; done < /modules
# The second disk, where there is one, has the applications.
if [ -e /dev/vdb ]; then
  hostname guest
  mkdir /image /dev/shm
  mount -t ext4 -o ro /dev/vdb /image
  for directory in dev proc sys; do mount -o bind "/$directory" "/image/$directory"; done
  for directory in tmp dev/shm; do mount -t tmpfs tmp "/image/$directory"; done
fi
ip link set lo up
ip link set eth0 up
ip address add "192.168.122.${number:?}/24" dev eth0
for port in /dev/vport*; do qemu-ga --daemonize --path "$port" --statedir /run --pidfile /run/agent.pid; done
exec nc -ll -p 7 -e /bin/sh
