#!/bin/busybox sh
# shellcheck shell=dash
# init of a guest of the booted KVM host: a shell on port 7, the guest agent, and otherwise idle. The kernel's command line sets $number.
export PATH=/bin
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
while read -r module; do insmod "/$module.ko"; done < /modules
ip link set lo up
ip link set eth0 up
ip address add "192.168.122.${number:?}/24" dev eth0
for port in /dev/vport*; do qemu-ga --daemonize --path "$port" --statedir /run --pidfile /run/agent.pid; done
exec nc -ll -p 7 -e /bin/sh
