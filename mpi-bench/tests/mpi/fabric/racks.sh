#!/bin/sh
# racks.sh FAULT PROGRAM...: runs PROGRAM on the network namespaces n1 to n8, in two racks, with cards of 20 Mbit/s. FAULT is a shell
# command that may use the functions below, or set BROKEN for node.c. Start it in an empty directory, with `unshare --net --mount`.
set -eu
if [ "$1" = --enter ]; then
    # Open MPI's agent: its arguments are those of ssh.
    node=$2
    shift 2
    exec nsenter "--net=/run/netns/$node" unshare --uts sh -c "hostname $node; $*"
fi
limit() { tc ${3:+-n "$3"} qdisc replace dev "$1" root tbf rate "$2mbit" burst 4k latency 1s; }
# uplink MBIT, card NODE MBIT
uplink() { limit up0 "$1"; limit up1 "$1"; }
card() { limit eth0 "$2" "n$1"; limit "port$1" "$2"; }
# drop FROM TO BIT: loses the packets of 2^BIT bytes or more.
drop() {
    for bit in $(seq "$3" 15); do
        mask=$(printf %#x $((1 << bit)))
        tc filter add dev "port$1" ingress protocol ip u32 match ip dst "10.79.0.$2" match u16 "$mask" "$mask" at 2 \
            action mirred egress redirect dev nowhere
    done
}
mount -t tmpfs none /run
ip -batch - <<END
link set lo up
link add nowhere up type bridge
link add rack0 up type bridge
link add rack1 up type bridge
link add up0 up master rack0 type veth peer name up1
link set up1 up master rack1
address add 10.79.0.254/24 dev rack0
END
echo 127.0.0.1 localhost "$(hostname)" > /run/hosts
for n in $(seq 8); do
    ip netns add "n$n"
    ip link add "port$n" up master "rack$((n > 4))" type veth peer name eth0 netns "n$n"
    printf 'link set lo up\nlink set eth0 up\naddress add 10.79.0.%s/24 dev eth0\n' "$n" | ip -n "n$n" -batch -
    tc qdisc add dev "port$n" ingress
    card "$n" 20
    echo "10.79.0.$n n$n" >> /run/hosts
done
mount --bind /run/hosts /etc/hosts
mpicc.openmpi -shared -fPIC -o node.so "${0%/*}/node.c"
export BROKEN=nothing TMPDIR=/run
eval "$1"
shift
exec timeout 280 mpirun.openmpi --allow-run-as-root --host "$(seq -s , -f n%g 8)" --bind-to none --mca plm_rsh_agent "sh $0 --enter" \
    --mca plm_rsh_no_tree_spawn 1 --mca routed direct --mca pml ob1 --mca btl tcp,self --mca mpi_yield_when_idle 1 \
    --mca odls_base_sigkill_timeout 0 -x BROKEN -x "LD_PRELOAD=$PWD/node.so" "$@" < /dev/null
