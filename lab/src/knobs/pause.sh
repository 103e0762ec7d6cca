# shellcheck shell=sh disable=SC2043,SC2154,SC2174 # what the lab puts before it, and in it
command -v trimtabctl >/dev/null || exit 0
# Only the exit status 3 says that no daemon answers. After any other failure, one may go on tuning.
status=$(trimtabctl --json status 2>&1) || { [ $? = 3 ] && exit 0; echo "cannot pause trimtabd: $status" >&2; exit 1; }
set -e
mkdir -p -m 700 "$d"
if [ ! -e "$d/trimtabd" ]; then
    mode=$(printf '%s\n' "$status" | sed -n 's/^ *"mode": "\(.*\)",*$/\1/p')
    echo "trimtabctl mode $mode" > "$d/trimtabd.new"
    case $status in *'"paused": false'*) echo "trimtabctl resume" >> "$d/trimtabd.new" ;; esac
    mv "$d/trimtabd.new" "$d/trimtabd"
fi
trimtabctl pause --restore
