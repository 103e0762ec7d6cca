# shellcheck shell=dash
# Keeps a job on a cluster's first node, so that it does not depend on any connection. Runs in busybox's shell, in its own directory.
#   start DIR FETCH WAIT CMD...  runs CMD in DIR. FETCH is 1 if its files are to be fetched; its input ends unless `input` comes within WAIT s
#   input                        passes standard input to the job
#   follow                       sends its output, as `STREAM CHUNK OFFSET LENGTH` and these bytes; each must be answered with a line.
#                                Ends with `exit STATUS FETCH`, or with `replaced` if another follower has come
# Output waits in the files STREAM.CHUNK until it has been received. If they fill an eighth of the node's memory, the job waits.
cd "${0%/*}" || exit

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
  read -r n at < "$1.sent"; is_full=
  [ ! -e "$1.$((n + 1))" ] || is_full=1
  [ -s "$1.$n" ] && size=$(stat -c %s "$1.$n") || return
  if [ "$size" -gt "$at" ]; then
    echo "$1 $n $at $((size - at))"; tail -c "+$((at + 1))" "$1.$n" | head -c "$((size - at))"
    read -r _ || exit
    is_follower; echo "$n $size" > "$1.sent"
  else
    [ "$is_full" ] && echo "$((n + 1)) 0" > "$1.sent" && rm "$1.$n"
  fi
}

is_follower() { read -r pid < follower; [ "$pid" = $$ ] || { echo replaced; exit; }; }

case $1 in
  start)
    # The order is repeated if the cluster was parked meanwhile.
    mkdir started 2>/dev/null || exit 0
    shift; echo "$2" > fetch; mkfifo in.pipe out.pipe err.pipe
    for stream in out err; do echo 0 0 > $stream.sent; done
    # Holds the job's input open until `input` takes over.
    setsid sleep "$3" < /dev/null > in.pipe 2>/dev/null & echo $! > holder
    setsid busybox sh "$0" run "$@" < /dev/null > /dev/null 2>&1 &;;
  run)
    dir=$2; shift 4
    spool out < out.pipe & spool err < err.pipe &
    (cd "$dir" && exec "$@") < in.pipe > out.pipe 2> err.pipe
    status=$?; wait; [ $status -ne 0 ] || [ ! -L lost ] || status=1
    ln -s $status status;;                                 # works on a full file system
  input)
    exec > in.pipe; kill "$(cat holder)" 2>/dev/null; exec cat;;
  follow)
    echo $$ > follower; idle=0
    while is_follower; do
      status=; [ ! -L status ] || status=$(readlink status)
      if send out; then send err; idle=0; elif send err; then idle=0; elif [ "$status" ]; then break
      # Looking often would take CPU time from the job.
      elif [ $((idle += 1)) -le 20 ]; then sleep .1; else sleep 1; fi
    done
    echo "exit $status $(cat fetch)";;
esac
