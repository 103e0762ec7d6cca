#!/bin/bash
# package.sh BINARIES OUT VERSION: packs programs that are already built and prints the packages' paths. `cargo xtask dist` runs it.
# debhelper makes the .deb files from systemd/debian/; rpmbuild packs the daemon's files again for RHEL 9. The Ansible role goes with them.
# QUICK=1, for tests, skips compression.
set -euo pipefail
binaries=$1 out=$2 version=$3
src=$(realpath "$(dirname "$0")/..")
umask 022
# The same sources, toolchain and path give the same bytes.
: "${SOURCE_DATE_EPOCH:=$(git -C "$src" log -1 --format=%ct 2>/dev/null || echo 1)}"
export SOURCE_DATE_EPOCH LC_ALL=C.UTF-8 DEB_RULES_REQUIRES_ROOT=no

mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
ln -s "$src" src
ln -s "$binaries" bin
cp -r src/systemd/debian .
printf 'trimtab (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md in the manual.\n\n -- %s  %s\n' \
    "$version" "$(sed -n 's/^Maintainer: //p' debian/control)" "$(date -uRd "@$SOURCE_DATE_EPOCH")" >debian/changelog
for file in debian/*copyright; do
    sed 's/^$/./; s/^/ /' src/LICENSE-MIT >>"$file"
    printf '\nLicense: Apache-2.0\n The full text is in /usr/share/common-licenses/Apache-2.0.\n' >>"$file"
done

# manuals PACKAGE PROGRAM: each program writes its own man pages and completions.
manuals() {
    local share=debian/$1/usr/share
    mkdir -p "$share"/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    "bin/$2" man "$share/man/man1" >/dev/null
    "bin/$2" completions bash >"$share/bash-completion/completions/$2"
    "bin/$2" completions zsh >"$share/zsh/vendor-completions/_$2"
    "bin/$2" completions fish >"$share/fish/vendor_completions.d/$2.fish"
}
manuals trimtab trimtabctl
manuals trimtab-lab trimtab-lab
manuals trimtab-vc trimtab-vc

# dh_install cannot rename files.
install -Dm644 src/systemd/sysusers.conf debian/trimtab/usr/lib/sysusers.d/trimtab.conf
install -Dm644 src/systemd/tmpfiles.conf debian/trimtab/usr/lib/tmpfiles.d/trimtab.conf
install -Dm644 src/systemd/trimtab-vc.sysusers debian/trimtab-vc/usr/lib/sysusers.d/trimtab-vc.conf
install -Dm644 src/systemd/trimtab-vc.apparmor debian/trimtab-vc/etc/apparmor.d/abstractions/libvirt-qemu.d/trimtab-vc
for unit in session-.scope user@.service; do
    install -Dm644 src/systemd/trimtab-vc-sessions.conf "debian/trimtab-vc/usr/lib/systemd/system/$unit.d/trimtab-vc.conf"
done
for unit in libvirtd.service virtqemud.service; do
    install -Dm644 src/systemd/trimtab-vc-libvirt.conf "debian/trimtab-vc/usr/lib/systemd/system/$unit.d/trimtab-vc.conf"
done
for package in trimtab trimtab-vc; do
    install -Dm644 "src/systemd/$package.rules" "debian/$package/usr/share/polkit-1/rules.d/60-$package.rules"
done
mkdir -p debian/trimtab/etc/trimtab/{config.d,health.d,rules.d}
# A package that can be installed alone has the whole manual, laid out as in the source, so that its links work.
dh_install
dh_installdocs
dh_link
# Documents link to each other, and examples are used where they are.
dh_compress --exclude=share/doc
dh_fixperms
dh_shlibdeps
dh_installdeb
dh_gencontrol
dh_md5sums
# xz: the one good compression that the dpkg of every supported system reads.
dh_builddeb --destdir="$out" -- -Zxz ${QUICK:+-Znone} >/dev/null
for package in $(dh_listpackages); do
    echo "$out/$(grep -o "^${package}_[^ ]*" debian/files)"
done

# With only its one directory at the top, ansible-galaxy can install it.
tar --create --gzip --file="$out/ansible-role-trimtab.tar.gz" --directory=src/systemd/ansible \
    --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=go=rX trimtab
echo "$out/ansible-role-trimtab.tar.gz"

glibc=$(grep -oP 'libc6 \(>= \K[0-9.]+' debian/trimtab.substvars)
if dpkg --compare-versions "$glibc" gt 2.34; then
    echo "no .rpm: these programs need glibc $glibc and RHEL 9 has 2.34; build them on Debian 12" >&2
    exit
fi
stage=$work/debian/trimtab
rm -r "$stage/DEBIAN"
sed -i 's/^User=libvirt-qemu$/User=qemu/' "$stage/usr/lib/systemd/system/trimtab-probe@.service"
mv "$stage"/usr/share/zsh/{vendor-completions,site-functions}
find "$stage/usr" -path '*/share/doc' -prune -o ! -type d -printf '/usr/%P\n' | sort >files
rpm=trimtab-$version.el9.$(uname -m).rpm
rpmbuild -bb --quiet -D "version $version" -D "stage $stage" -D "list $work/files" -D "_topdir $work/rpm" -D "_dbpath $work/rpm/db" \
    -D "_rpmdir $out" -D "_rpmfilename $rpm" ${QUICK:+-D "_binary_payload w.ufdio"} src/systemd/rpm/trimtab.spec >&2
echo "$out/$rpm"
