#!/bin/sh
# Arguments: FILES PROGRAMS USERS. Inside a plain host: does what installing the packages and allowing moves would do, from the files in
# systemd/. USERS are further lines for systemd-sysusers. Only the host's private mounts change.
set -eu
cd "$1"
mkdir -p /run/users/etc /run/polkit/actions /run/polkit/rules.d /run/programs /run/trimtab
cp /etc/passwd /etc/group /run/users/etc
printf '%s\n' "$3" | cat sysusers.conf trimtab-vc.sysusers - | systemd-sysusers --root=/run/users -
cp org.trimtab1.policy org.trimtab1.vcluster.policy /run/polkit/actions
cp trimtab.rules trimtab-vc.rules /run/polkit/rules.d
cp org.trimtab1.conf org.trimtab1.vcluster.conf trimtab-moves.conf /etc/dbus-1/system.d
cp trimtab-vc-libvirt.conf /run/libvirtd-drop-in.conf
for file in passwd group; do mount --bind "/run/users/etc/$file" "/etc/$file"; done
for dir in actions rules.d; do [ ! -d "/usr/share/polkit-1/$dir" ] || mount --bind "/run/polkit/$dir" "/usr/share/polkit-1/$dir"; done
install -d -m 750 -o trimtab -g trimtab /run/trimtab/held
# The services' users may not be allowed to reach the build directory.
mount --bind "$2" /run/programs
busctl call org.freedesktop.DBus /org/freedesktop/DBus org.freedesktop.DBus ReloadConfig
