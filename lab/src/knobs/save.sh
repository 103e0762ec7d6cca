# shellcheck shell=sh disable=SC2043,SC2154,SC2174 # what the lab puts before it, and in it
mkdir -p -m 700 "$d"
cpus=$(grep -c ^processor /proc/cpuinfo)
next=0

# Names of a guest's disks.
disks() { virsh -q domblklist "$1" | awk '$2 != "-" { print $1 }'; }

# What a knob of a guest is now: commands that make it so again, with $uuid for the guest.
present() {
    case $2 in
        vcpus) virsh -q vcpupin "$1" --live | awk '{ sub(":", "", $1); print "virsh -q vcpupin $uuid", $1, $2, "--live" }' ;;
        emulator) virsh -q emulatorpin "$1" --live | awk '{ print "virsh -q emulatorpin $uuid", $NF, "--live" }' ;;
        iothreads) virsh -q iothreadinfo "$1" --live | awk '{ print "virsh -q iothreadpin $uuid", $1, $2, "--live" }' ;;
        cpu_shares) virsh -q schedinfo "$1" --live | awk '$1 == "cpu_shares" { print "virsh -q schedinfo $uuid --live cpu_shares=" $3 }' ;;
        online_vcpus) echo "virsh -q setvcpus \$uuid $(virsh -q vcpucount "$1" --live) --live" ;;
        memory_mib) virsh -q dommemstat "$1" | awk '$1 == "actual" { print "virsh -q setmem $uuid", $2, "--live" }' ;;
        disk_mb_per_s) for disk in $(disks "$1"); do
            # libvirt drops the limits for reading and writing when it gets a total one.
            virsh -q blkdeviotune "$1" "$disk" --live | awk -v disk="$disk" '
                $1 ~ /^(total|read|write)_bytes_sec:?$/ { sub(":", "", $1); gsub("_", "-", $1); limits = limits " --" $1 " " $NF }
                END { if (limits) print "virsh -q blkdeviotune $uuid", disk limits, "--live" }'
        done ;;
    esac
}

# Writes down what a knob is now, unless that was done before: only the first value is the original.
save() {
    uuid=$(virsh -q domuuid "$1")
    file=$d/guest-$uuid-$2
    [ ! -e "$d/left-guest-$uuid-$2" ] || mv "$d/left-guest-$uuid-$2" "$file"
    [ -e "$file" ] && return
    back=$(present "$1" "$2" | grep .) || { echo "$1 has no $2"; exit 1; }
    {
        # A guest that is off has lost its live settings; if libvirt does not answer, nobody knows.
        echo "uuid=$uuid; all=\$(virsh -q list --uuid) || exit 1"
        echo "case \$all in *$uuid*) ;; *) exit 0 ;; esac"
        printf 'set -e\n%s\n' "$back"
    } > "$file.new"
    mv "$file.new" "$file"
}

# vcpus DOMAIN CPUS: `one-to-one` puts vCPU n on CPU n, `spread` one vCPU after the other on the next CPU, guest by guest.
vcpus() {
    for vcpu in $(virsh -q vcpupin "$1" --live | sed -n 's/^ *\([0-9][0-9]*\).*/\1/p'); do
        case $2 in
            free) list=r ;;
            one-to-one) list=$((vcpu % cpus)) ;;
            spread) list=$((next % cpus)); next=$((next + 1)) ;;
            *) list=$2 ;;
        esac
        virsh -q vcpupin "$1" "$vcpu" "$list" --live
    done
}
