#!/bin/sh
# nodes.sh NODES FAULT SLOW PROGRAM...: runs PROGRAM on one rank of each of NODES network namespaces, n0, n1 and so on, whose links carry
# 100 Mbit/s. FAULT makes node number SLOW 15 % slower: `link`, `cpu` (by thief.so beside this script) or `none`. Start it
# with `unshare --net --mount`.
set -eu
if [ "$1" = --enter ]; then
    # Open MPI's agent: its arguments are those of ssh.
    node=$2
    shift 2
    [ "$node" != "$THROTTLED" ] || export LD_PRELOAD="${0%/*}/thief.so"
    exec nsenter "--net=/run/netns/$node" unshare --uts sh -c "hostname $node; $*"
fi
nodes=$1 fault=$2 slow=$3
shift 3
mount -t tmpfs none /run
ip link set lo up
ip link add br0 up type bridge
ip address add 10.78.0.254/24 dev br0
echo 127.0.0.1 localhost "$(hostname)" > /run/hosts
for n in $(seq 0 $((nodes - 1))); do
    rate=100mbit
    [ "$fault $slow" != "link $n" ] || rate=85mbit
    ip netns add "n$n"
    ip link add "to$n" up master br0 type veth peer name eth0 netns "n$n"
    ip -n "n$n" -batch - <<END
link set lo up
link set eth0 up
address add 10.78.0.$((n + 1))/24 dev eth0
END
    tc -n "n$n" qdisc add dev eth0 root tbf rate $rate burst 4k latency 200ms
    tc qdisc add dev "to$n" root tbf rate $rate burst 4k latency 200ms
    echo "10.78.0.$((n + 1)) n$n" >> /run/hosts
done
mount --bind /run/hosts /etc/hosts
export THROTTLED=none
[ "$fault" != cpu ] || THROTTLED=n$slow
exec mpirun.openmpi --host "$(seq -s , -f n%g 0 $((nodes - 1)))" --bind-to none --mca plm_rsh_agent "sh $0 --enter" \
    --mca plm_rsh_no_tree_spawn 1 --mca btl tcp,self --mca mpi_yield_when_idle 1 "$@"
