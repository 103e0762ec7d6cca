#!/bin/sh
# Run inside a host. If its kernel lacks the policer of libvirt's limits on what a guest sends, puts a tc in front of the real one that
# sends those packets through a token bucket with a short queue instead, and says so.
set -eu
tc=$(readlink -f "$(command -v tc)")
ip link add tc-probe type veth
tc qdisc add dev tc-probe ingress
has=yes
tc filter add dev tc-probe parent ffff: protocol all u32 match u32 0 0 police rate 1mbit burst 64kb drop 2>/dev/null || has=no
ip link del tc-probe
[ $has = no ] || exit 0
cp "$tc" /run/tc.real
cat > /run/tc <<'END'
#!/bin/sh
case "$*" in *' police '*) ;; *) exec /run/tc.real "$@" ;; esac
dev=$4
while [ "$1" != police ]; do shift; done
ip link add "ifb-$dev" up type ifb 2>/dev/null
/run/tc.real qdisc replace dev "ifb-$dev" root tbf rate "$3" burst "$5" limit 128kb &&
    /run/tc.real filter add dev "$dev" parent ffff: protocol all u32 match u32 0 0 action mirred egress redirect dev "ifb-$dev"
END
chmod 755 /run/tc
mount --bind /run/tc "$tc"
echo "a token bucket stands in for the policer"
