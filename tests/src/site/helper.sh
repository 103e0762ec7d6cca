#!/bin/sh
# Inside a plain host: does what trimtab-helper.socket and trimtab-helper.service do, with the same capabilities.
set -eu
socket=/run/trimtab/helper
(until [ -S $socket ]; do sleep .02; done; chmod 600 $socket; chown trimtab $socket) &
exec systemd-socket-activate --seqpacket --listen=$socket setpriv --bounding-set=-all,+sys_admin,+sys_nice,+sys_ptrace --no-new-privs sh -c '
  while :; do
    /run/programs/trimtabd --helper <&3 || sleep .2
    /run/programs/trimtabd --end-reservations
  done'
