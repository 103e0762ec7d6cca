# shellcheck shell=dash
# Keeps a job on its nodes, so that it does not depend on any connection. Runs in busybox's shell, in its own directory. On the first node:
#   start DIR FETCH WAIT   runs mpirun in DIR. FETCH is 1 if the job's files are to be fetched; its input ends unless `input` comes within WAIT s
#   input                  passes standard input to the job
#   follow [marks]         sends its output, as `STREAM CHUNK OFFSET LENGTH` and these bytes; each must be answered with a line. With `marks`,
#                          the last answer follows LENGTH, so that the follower sees when the node has gone back to a checkpoint. Ends with
#                          `exit STATUS FETCH`, and `late` if the time limit has ended it, or with `replaced` if another follower has come
# On every node:
#   stop MOST              signals the ranks as the file `ending` says (SIGNAL GRACE), and kills them after GRACE or MOST seconds
#   alarm UPTIME           does that by itself when the node has been up for so many seconds
# Output waits in the files STREAM.CHUNK until it has been received. If they fill an eighth of the node's memory, the job waits.
here=${0%/*}

# Sets a soft limit of a rank. Only root can raise the hard one; like srun, others go on with as much as they may have.
limit() {
  { ulimit -S "$1" "$2" || ulimit "$1" "$2"; } 2>/dev/null && return
  ulimit -S "$1" "$(ulimit -H "$1")"
  [ "${PMIX_RANK:-${PMI_RANK:-0}}" != 0 ] || echo "trimtab-vc: the nodes allow 'ulimit $1' of $(ulimit -H "$1"), not $2" >&2
}

if [ "$1" = rank ]; then
  : > "$here/pid.$$"; [ ! -e "$here/stopped" ] || exit 143
  # shellcheck disable=SC1091 # settings.rs writes it
  . "$here/rank.sh"
fi
cd "$here" || exit

# When a node's daemon dies, mpirun of Open MPI 5.0 kills the job and exits with 0: PRRTE's errmgr_dvm.c sets no exit status. Only this
# message of help-errmgr-base.txt tells.
LOST='PRTE has lost communication with a remote daemon'

spool() {
  n=0 limit=$(awk '/^MemTotal/ { print int($2 / 8) }' /proc/meminfo)
  while dd bs=16384 count=128 >> "$1.$n" 2>/dev/null; [ -s "$1.$n" ]; do
    [ "$1" = out ] || ! grep -q "^$LOST" "$1.$n" || ln -sf 1 lost
    n=$((n + 1)); : > "$1.$n"
    while [ "$(du -sk . | cut -f1)" -gt "$limit" ]; do sleep 1; done
  done
}

# Sends the next part of a stream, or fails if there is none.
send() {
  read -r n at mark < "$1.sent"; is_full=
  [ ! -e "$1.$((n + 1))" ] || is_full=1
  [ -s "$1.$n" ] && size=$(stat -c %s "$1.$n") || return
  if [ "$size" -gt "$at" ]; then
    echo "$1 $n $at $((size - at))${marks:+${mark:+ $mark}}"; tail -c "+$((at + 1))" "$1.$n" | head -c "$((size - at))"
    read -r mark || exit
    is_follower; echo "$n $size $mark" > "$1.sent"
  else
    [ "$is_full" ] && echo "$((n + 1)) 0 $mark" > "$1.sent" && rm "$1.$n"
  fi
}

is_follower() { read -r pid < follower; [ "$pid" = $$ ] || { echo replaced; exit; }; }

# Signals each rank with what it has started, for mpirun makes it the leader of a process group. Fails if none is left.
signal_ranks() {
  is_left=
  for f in pid.*; do kill "-$1" "-${f#pid.}" || kill "-$1" "${f#pid.}" && is_left=1; done 2>/dev/null
  [ "$is_left" ]
}

now() { read -r seconds _ < /proc/uptime; echo "${seconds%.*}"; }

case $1 in
  alarm)
    mkdir armed 2>/dev/null || exit 0
    echo "${2%.*}" > due
    setsid busybox sh "$0" wait "$2" < /dev/null > /dev/null 2>&1 &;;
  wait)
    sleep "$(awk -v due="$2" '{ printf "%.2f", (due > $1 ? due - $1 : 0) }' /proc/uptime)"; : > rang; exec busybox sh "$0" stop;;
  stop)
    read -r signal grace < ending; [ "${2:-$grace}" -ge "$grace" ] || grace=$2
    end=$(($(now) + grace)); ! mkdir stopped 2>/dev/null || signal_ranks "$signal"
    while [ "$(now)" -lt "$end" ] && signal_ranks 0; do sleep .2; done
    signal_ranks KILL; :;;
  start)
    # The order is repeated if the cluster was parked meanwhile.
    mkdir started 2>/dev/null || exit 0
    shift; echo "$2" > fetch; mkfifo in.pipe out.pipe err.pipe
    for stream in out err; do echo 0 0 0:0:0 > $stream.sent; done
    # Holds the job's input open until `input` takes over.
    setsid sleep "$3" < /dev/null > in.pipe 2>/dev/null & echo $! > holder
    setsid busybox sh "$0" run "$1" < /dev/null > /dev/null 2>&1 &;;
  run)
    spool out < out.pipe & spool err < err.pipe &
    # shellcheck disable=SC1091 # settings.rs writes it
    (. ./mpirun.sh && cd "$2" && exec mpirun /usr/bin/busybox sh "$0" rank) < in.pipe > out.pipe 2> err.pipe
    status=$?; wait; [ $status -ne 0 ] || [ ! -L lost ] || status=1
    # The alarm of another node may ring a little earlier.
    if [ -e rang ] || { [ $status -ne 0 ] && [ -e due ] && [ $(($(cat due) - $(now))) -le 5 ]; }; then ln -s 1 late; fi
    ln -s $status status;;                                 # works on a full file system
  input)
    exec > in.pipe; kill "$(cat holder)" 2>/dev/null; exec cat;;
  follow)
    echo $$ > follower; idle=0 marks=${2:-}
    while is_follower; do
      status=; [ ! -L status ] || status=$(readlink status)
      if send out; then send err; idle=0; elif send err; then idle=0; elif [ "$status" ]; then break
      # Looking often would take CPU time from the job.
      elif [ $((idle += 1)) -le 20 ]; then sleep .1; else sleep 1; fi
    done
    echo "exit $status $(cat fetch)$([ ! -L late ] || echo ' late')";;
esac
