# shellcheck shell=sh disable=SC2154 # $domain is set before
# Prints facts about a guest on its host.
virsh -q dumpxml --domain "$domain" | awk '
    function value(name) {
        return match($0, " " name "=\047[^\047]*") ? substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3) : "-"
    }
    /^<domain / { print "type=" value("type") }
    /^  <numatune>/ { print "memory_bound=yes" }
    /^    <controller type=.scsi./ { print "scsi=" value("model") }
    /^    <disk / { disk = 1; cache = thread = "-"; is_cd = value("device") == "cdrom" }
    disk && /^      <driver / { cache = value("cache"); thread = value("iothread") != "-" ? "yes" : "-" }
    disk && /^        <iothreads>/ { thread = "yes" }
    disk && /^      <target / { print "disks=" value("dev") "," (is_cd ? "cdrom" : value("bus")) "," cache "," thread; disk = 0 }
    /^    <memballoon / { print "returns_pages=" value("freePageReporting") }
    /^    <interface / { card = 1 }
    card && /^      <model / { print "cards=" value("type") }
    /^    <\/interface>/ { card = 0 }'
# No limit is 0, -1 or 2^44 - 1.
virsh -q schedinfo --domain "$domain" | awk -F ' *: *' '
    { value[$1] = $2 }
    END {
        for (name in value) {
            if (!sub(/_quota$/, "", name)) continue
            quota = value[name "_quota"] + 0; period = value[name "_period"] + 0
            if (quota > 0 && quota < 1e12) printf "%s_quota=%.0f\n", name, 100 * quota / (period > 0 ? period : 100000)
        }
    }'
awk '
    $1 ~ /^(AnonHugePages|ShmemPmdMapped):/ { huge += $2 }
    $1 ~ /_Hugetlb:/ { huge += $2; all += $2 }
    $1 ~ /^(Anonymous|Pss_Shmem):/ { all += $2 }
    END { if (all > 0) printf "huge_pages=%.0f\n", 100 * huge / all }' "/proc/$(cat "/run/libvirt/qemu/$domain.pid")/smaps_rollup" 2>/dev/null
