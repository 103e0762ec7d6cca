# shellcheck shell=sh
# Arguments: ADDRESS KEY. Starts a Ceph cluster of one monitor and one OSD, whose data is in memory, with the pool rbd.
dir=/var/lib/libvirt/ceph-$1 fsid=$(cat /proc/sys/kernel/random/uuid)
mkdir -p "$dir/osd"
cd "$dir" || exit
ip address add "$1/24" dev br0
cat > ceph.conf <<END
[global]
fsid = $fsid
mon host = $1
public addr = $1
keyring = $dir/keyring
run dir = $dir
crash dir = $dir
log file = $dir/\$name.log
mon cluster log file = $dir/cluster.log
mon data = $dir/mon
mon data avail crit = 0
osd data = $dir/osd
# The default of Debian 13 is a relative path.
osd class dir = $(echo /usr/lib/*/rados-classes)
osd objectstore = memstore
osd op queue = wpq
osd pool default size = 1
osd crush chooseleaf type = 0
paxos propose interval = 0.1
END
for name in mon. osd.0 client.admin; do
  printf '[%s]\nkey = %s\ncaps mon = "allow *"\ncaps osd = "allow *"\n' "$name" "$2"
done > keyring
export CEPH_CONF="$dir/ceph.conf"
monmaptool --create --fsid "$fsid" --addv a "[v2:$1:3300,v1:$1:6789]" monmap
ceph-mon --mkfs -i a --monmap monmap --keyring keyring
ceph-mon -i a > mon.out 2>&1
timeout 120 ceph osd create "$fsid"
timeout 120 ceph-osd --mkfs -i 0 --osd-uuid "$fsid"
ceph-osd -i 0 > osd.out 2>&1
timeout 120 ceph osd pool create rbd 1
timeout 120 rbd pool init rbd
