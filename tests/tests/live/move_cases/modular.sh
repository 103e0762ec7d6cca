# shellcheck shell=bash
# Arguments: DIR DAEMON... Builds these modular daemons, which Debian does not package, from the source of its installed libvirt.
# They use the installed library and drivers. Prints the directory under DIR that holds them.
set -euo pipefail
version=$(dpkg-query -W -f '${source:Version}' libvirt0)
out=$1/libvirt-$version
shift
echo "$out"
[ ! -d "$out" ] || exit 0
exec >&2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial
# shellcheck disable=SC2016 # apt's own placeholders
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)' 'Created-By: Packages' | sort -u > sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists"
  -o "Dir::Cache=$work" -o APT::Sandbox::User=root -o Acquire::Check-Valid-Until=false)
"${apt[@]}" update
"${apt[@]}" source "libvirt=$version"
meson setup build libvirt-*/ --prefix=/usr --buildtype=plain --auto-features=disabled -Drunstatedir=/run -Dinit_script=none \
  -D{driver_{remote,libvirtd,qemu,network,secrets},storage_dir,json_c,libnl}=enabled
ninja -C build "${@/#/src/}"
install -D -t "$out.partial" "${@/#/build/src/}"
mv "$out.partial" "$out"
