# Package for RHEL 9 and derivatives, built from the files staged by systemd/package.sh. libvirt-dbus finds their
# modular libvirt daemons automatically. SELinux can stay enforcing: trimtabd needs no policy module.

# The files are final: nothing is stripped or compressed.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# For reproducible builds.
%global source_date_epoch_from_changelog 0
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _buildhost trimtab

Name: trimtab
Version: %{version}
Release: 1
Summary: Keeps virtualised HPC hosts in trim
License: MIT OR Apache-2.0
# rpmbuild adds the versioned dependency on glibc.
Requires: dbus, polkit, systemd >= 252
Recommends: (libvirt-dbus if libvirt-daemon-driver-qemu), udisks2

%description
On a KVM/libvirt host trimtabd senses where guests lose time, turns one small knob, measures whether that helped, and keeps the change or
takes it back. It starts in the mode observe, in which it changes nothing.

%install
cp -a %{stage}/. %{buildroot}

%post
systemd-sysusers trimtab.conf || :
systemd-tmpfiles --create trimtab.conf || :
# An unchanged copy of an earlier release's permission to move guests lacks calls that moves need today.
moves=/etc/dbus-1/system.d/trimtab-moves.conf
if [ -f $moves ] && sha256sum $moves | grep -qE '^(365d9ed53fb0246a|50a399f4674c0729|50691f0e0a59a50d|ba265efd8ab51192)'; then
    cp /usr/share/trimtab/trimtab-moves.conf $moves || :
fi
if [ -d /run/systemd/system ]; then
    [ "$1" -gt 1 ] || busctl --quiet --timeout=10 call org.freedesktop.DBus /org/freedesktop/DBus org.freedesktop.DBus ReloadConfig || :
    systemctl daemon-reload || :
    # Follow the distribution's presets: RHEL leaves services disabled until an admin enables them.
    [ "$1" -gt 1 ] || systemctl --no-reload preset trimtabd.service || :
fi

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl --no-reload disable --now trimtab-exporter.socket trimtab-link.socket trimtab-probe.socket trimtab-wake.socket trimtabd.service || :
    # A stop that has left a knob has just started it.
    systemctl stop trimtab-restore.service trimtab-helper.socket || :
    TRIMTAB_LOG=error timeout 10 trimtabd --restore ||
        echo "trimtab: some knobs may stay turned until their guests are shut down; virsh metadata GUEST urn:trimtab:held:1 has what they were" >&2
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    [ "$1" -eq 0 ] || systemctl try-restart trimtabd.service || :
fi

%files -f %{list}
%dir /etc/trimtab
%dir /etc/trimtab/config.d
%dir /etc/trimtab/health.d
%dir /etc/trimtab/rules.d
%config(noreplace) /etc/trimtab/trimtab.toml
%dir /usr/share/trimtab
%doc /usr/share/doc/trimtab
