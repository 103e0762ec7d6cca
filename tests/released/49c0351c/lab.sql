-- The store that trimtab-lab of 49c0351c made of experiment.toml.
PRAGMA user_version = 1953655041;
BEGIN TRANSACTION;
CREATE TABLE batch (
    id          INTEGER PRIMARY KEY,
    name        TEXT NOT NULL,
    kind        TEXT NOT NULL,            -- run tune
    description TEXT,
    path        TEXT NOT NULL,            -- where the experiment file was
    spec        TEXT NOT NULL,            -- the file, verbatim
    spec_hash   TEXT NOT NULL,
    version     TEXT NOT NULL,            -- of trimtab-lab
    started_us  INTEGER,
    ended_us    INTEGER,
    state       TEXT NOT NULL             -- running done interrupted
) STRICT;
INSERT INTO "batch" VALUES(1,'x','run',NULL,'/mnt/experiment/x.toml','[nodes]
here = { local = true }
[factors]
n = [1]
[arms.a]
[arms.b]
# Fails, so that the report has a remark.
[arms.broken]
[profile.domstats]
every = "1s"
[[run]]
command = "{{ ''false'' if arm == ''broken'' else ''sleep 1.2'' }} && echo value 1$(date +%N)"
record = "value ([0-9]+)"
columns = ["value"]
[repeat]
times = 3
[measure]
value = { metric = "output.value", better = "higher" }
','1db3e41da61bbc32','0.3.0',1799460301976732,1799460309289707,'done');
CREATE TABLE clock (
    batch     INTEGER NOT NULL REFERENCES batch,
    node      TEXT NOT NULL,
    at_us     INTEGER NOT NULL,           -- on the node's own clock
    offset_us INTEGER NOT NULL,           -- what that clock is ahead of the head node's
    error_us  INTEGER NOT NULL,           -- half the fastest round trip
    PRIMARY KEY (batch, node, at_us)
) STRICT, WITHOUT ROWID;
INSERT INTO "clock" VALUES(1,'here',1799460301998915,1,14);
CREATE TABLE line (
    process INTEGER NOT NULL REFERENCES process,
    n       INTEGER NOT NULL,             -- from 1
    at_us   INTEGER NOT NULL,             -- on the node's own clock: see `clock`
    stream  INTEGER NOT NULL,             -- 1 output, 2 errors
    text    ANY NOT NULL,                 -- BLOB where it is not UTF-8
    PRIMARY KEY (process, n)
) STRICT, WITHOUT ROWID;
INSERT INTO "line" VALUES(1,1,1799460302002356,1,'kernel=Linux 7.3.0-fc-v892');
INSERT INTO "line" VALUES(1,2,1799460302003791,1,'machine=x86_64');
INSERT INTO "line" VALUES(1,3,1799460302005865,1,'cpus=2');
INSERT INTO "line" VALUES(1,4,1799460302008202,1,'cpu=AMD EPYC');
INSERT INTO "line" VALUES(1,5,1799460302010094,1,'memory_kib=24680144');
INSERT INTO "line" VALUES(1,6,1799460302011593,1,'virtual=yes');
INSERT INTO "line" VALUES(1,7,1799460302013961,1,'flags=fpu de pse tsc msr pae mce cx8 apic sep mtrr pge mca cmov pat pse36 clflush mmx fxsr sse sse2 ht syscall nx mmxext fxsr_opt pdpe1gb rdtscp lm constant_tsc rep_good nopl xtopology nonstop_tsc cpuid extd_apicid tsc_known_freq pni pclmulqdq ssse3 fma cx16 pcid sse4_1 sse4_2 x2apic movbe popcnt tsc_deadline_timer aes xsave avx f16c rdrand hypervisor lahf_lm cmp_legacy cr8_legacy abm sse4a misalignsse 3dnowprefetch osvw topoext ssbd ibrs ibpb stibp vmmcall fsgsbase tsc_adjust bmi1 avx2 smep bmi2 erms invpcid rdseed adx smap clflushopt clwb sha_ni xsaveopt xsavec xgetbv1 xsaves clzero xsaveerptr wbnoinvd arat umip pku ospke vaes vpclmulqdq rdpid fsrm');
INSERT INTO "line" VALUES(1,8,1799460302016495,1,'sockets=1');
INSERT INTO "line" VALUES(1,9,1799460302019219,1,'numa_nodes=1');
INSERT INTO "line" VALUES(1,10,1799460302021395,1,'thp=madvise');
INSERT INTO "line" VALUES(2,1,1799460303227407,1,'value 1227062106');
INSERT INTO "line" VALUES(3,1,1799460302025862,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,2,1799460302025862,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,3,1799460302025862,1,'');
INSERT INTO "line" VALUES(3,4,1799460303029893,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,5,1799460303029893,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,6,1799460303029893,1,'');
INSERT INTO "line" VALUES(3,7,1799460304034599,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,8,1799460304034599,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,9,1799460304034599,1,'');
INSERT INTO "line" VALUES(3,10,1799460305039551,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,11,1799460305039551,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,12,1799460305039551,1,'');
INSERT INTO "line" VALUES(3,13,1799460306044661,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,14,1799460306044661,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,15,1799460306044661,1,'');
INSERT INTO "line" VALUES(3,16,1799460307049508,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,17,1799460307049508,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,18,1799460307049508,1,'');
INSERT INTO "line" VALUES(3,19,1799460308054527,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,20,1799460308054527,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,21,1799460308054527,1,'');
INSERT INTO "line" VALUES(3,22,1799460309059241,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,23,1799460309059241,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,24,1799460309059241,1,'');
INSERT INTO "line" VALUES(4,1,1799460304434973,1,'value 1434596353');
INSERT INTO "line" VALUES(8,1,1799460305648991,1,'value 1648510492');
INSERT INTO "line" VALUES(9,1,1799460306856426,1,'value 1856071078');
INSERT INTO "line" VALUES(10,1,1799460308063642,1,'value 1063317865');
INSERT INTO "line" VALUES(11,1,1799460309270946,1,'value 1270609086');
CREATE TABLE node (
    batch  INTEGER NOT NULL REFERENCES batch,
    name   TEXT NOT NULL,
    host   TEXT,                          -- the node that it is a guest of
    domain TEXT,                          -- its name there
    facts  TEXT,                          -- JSON: kernel, CPU, memory, hypervisor
    PRIMARY KEY (batch, name)
) STRICT, WITHOUT ROWID;
INSERT INTO "node" VALUES(1,'here',NULL,NULL,'{"kernel":"Linux 7.3.0-fc-v892","machine":"x86_64","cpus":"2","cpu":"AMD EPYC","memory_kib":"24680144","virtual":"yes","flags":"fpu de pse tsc msr pae mce cx8 apic sep mtrr pge mca cmov pat pse36 clflush mmx fxsr sse sse2 ht syscall nx mmxext fxsr_opt pdpe1gb rdtscp lm constant_tsc rep_good nopl xtopology nonstop_tsc cpuid extd_apicid tsc_known_freq pni pclmulqdq ssse3 fma cx16 pcid sse4_1 sse4_2 x2apic movbe popcnt tsc_deadline_timer aes xsave avx f16c rdrand hypervisor lahf_lm cmp_legacy cr8_legacy abm sse4a misalignsse 3dnowprefetch osvw topoext ssbd ibrs ibpb stibp vmmcall fsgsbase tsc_adjust bmi1 avx2 smep bmi2 erms invpcid rdseed adx smap clflushopt clwb sha_ni xsaveopt xsavec xgetbv1 xsaves clzero xsaveerptr wbnoinvd arat umip pku ospke vaes vpclmulqdq rdpid fsrm","sockets":"1","numa_nodes":"1","thp":"madvise"}');
CREATE TABLE process (
    id         INTEGER PRIMARY KEY,
    batch      INTEGER NOT NULL REFERENCES batch,
    run        INTEGER REFERENCES run,    -- NULL: it spans runs
    node       TEXT NOT NULL,
    role       TEXT NOT NULL,             -- load profiler knob facts
    tool       TEXT,                      -- the table that its lines make
    command    TEXT NOT NULL,
    pid        INTEGER,
    started_us INTEGER,
    ended_us   INTEGER,
    exit       INTEGER,
    signal     INTEGER,
    lost_lines INTEGER NOT NULL DEFAULT 0 -- printed faster than they could be taken
) STRICT;
INSERT INTO "process" VALUES(1,1,NULL,'here','facts',NULL,'echo "kernel=$(uname -sr)"; echo "machine=$(uname -m)"; echo "cpus=$(grep -c ^processor /proc/cpuinfo)"
echo "cpu=$(sed -n ''s/^model name[^:]*: //p'' /proc/cpuinfo | head -n 1)"
echo "memory_kib=$(sed -n ''s/^MemTotal: *\([0-9]*\).*/\1/p'' /proc/meminfo)"
grep -q ''^flags.* hypervisor'' /proc/cpuinfo && echo "virtual=yes" || echo "virtual=no"
echo "flags=$(sed -n -E ''s/^(flags|Features)[^:]*: //p'' /proc/cpuinfo | head -n 1)"
echo "sockets=$(sort -u /sys/devices/system/cpu/cpu*/topology/physical_package_id 2>/dev/null | wc -l)"
echo "numa_nodes=$(ls /sys/devices/system/node 2>/dev/null | grep -c ''^node[0-9]'')"
echo "thp=$(sed ''s/.*\[\(.*\)\].*/\1/'' /sys/kernel/mm/transparent_hugepage/enabled 2>/dev/null)"
for tool in ''sleep'' ''false''; do command -v "$tool" >/dev/null || echo "missing=$tool"; done',11020,1799460301999886,1799460302021609,0,NULL,0);
INSERT INTO "process" VALUES(2,1,1,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11039,1799460302023369,1799460303227551,0,NULL,0);
INSERT INTO "process" VALUES(3,1,NULL,'here','profiler','domstats','# shellcheck shell=sh
while virsh -q domstats; do
    # What the threads of each guest ran and waited, since they began, which libvirt does not tell.
    for file in /run/libvirt/qemu/*.pid; do
        pid=$(cat "$file" 2>/dev/null) && [ -d "/proc/$pid/task" ] || continue
        name=${file##*/} name=${name%.pid}
        # qemu''s options double a comma.
        case $name in *,*) option=$(printf %s "$name" | sed ''s/,/,,/g'') ;; *) option=$name ;; esac
        # Others there are libvirt''s own and those of virtiofsd, swtpm and the like.
        case $(tr ''\0'' '' '' 2>/dev/null < "/proc/$pid/cmdline") in *" guest=$option,"* | *" guest=$option "*) ;; *) continue ;; esac
        echo "Domain: ''$name''"
        awk ''
            FILENAME ~ /comm$/ {
                split(FILENAME, path, "/")
                role[path[5]] = /^CPU [0-9]+\// ? "vcpu." ($2 + 0) : /^IO / ? "iothread" : "emulator"
            }
            FILENAME ~ /schedstat$/ { split(FILENAME, path, "/"); r = role[path[5]]; run[r] += $1; wait[r] += $2 }
            END { for (r in run) printf "  thread.%s.run=%.0f\n  thread.%s.wait=%.0f\n", r, run[r], r, wait[r] }
        '' "/proc/$pid"/task/*/comm "/proc/$pid"/task/*/schedstat 2>/dev/null
        echo
    done
    sleep 1
done
',11040,1799460302023722,NULL,NULL,NULL,0);
INSERT INTO "process" VALUES(4,1,2,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11053,1799460303229907,1799460304435136,0,NULL,0);
INSERT INTO "process" VALUES(5,1,3,'here','load','output','false && echo value 1$(date +%N)',11063,1799460304437390,1799460304438831,1,NULL,0);
INSERT INTO "process" VALUES(6,1,4,'here','load','output','false && echo value 1$(date +%N)',11064,1799460304439737,1799460304441036,1,NULL,0);
INSERT INTO "process" VALUES(7,1,5,'here','load','output','false && echo value 1$(date +%N)',11065,1799460304441806,1799460304443042,1,NULL,0);
INSERT INTO "process" VALUES(8,1,6,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11066,1799460304443832,1799460305649159,0,NULL,0);
INSERT INTO "process" VALUES(9,1,7,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11074,1799460305651329,1799460306856615,0,NULL,0);
INSERT INTO "process" VALUES(10,1,8,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11082,1799460306858899,1799460308063793,0,NULL,0);
INSERT INTO "process" VALUES(11,1,9,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',11093,1799460308066043,1799460309271082,0,NULL,0);
CREATE TABLE run (
    id         INTEGER PRIMARY KEY,
    batch      INTEGER NOT NULL REFERENCES batch,
    arm        TEXT NOT NULL DEFAULT '',
    params     TEXT NOT NULL,             -- JSON: a value for each factor
    repetition INTEGER NOT NULL,          -- from 1
    position   INTEGER NOT NULL,          -- in the order in which the runs were made, from 1
    attempt    INTEGER NOT NULL,          -- from 1
    state      TEXT NOT NULL,             -- running done failed lost
    why        TEXT,
    started_us INTEGER,
    ended_us   INTEGER,
    UNIQUE (batch, arm, params, repetition, attempt)
) STRICT;
INSERT INTO "run" VALUES(1,1,'a','{"n":1}',1,1,1,'done',NULL,1799460302023369,1799460303227551);
INSERT INTO "run" VALUES(2,1,'b','{"n":1}',1,2,1,'done',NULL,1799460303229907,1799460304435136);
INSERT INTO "run" VALUES(3,1,'broken','{"n":1}',1,3,1,'failed','`false && echo value` on here exited with 1',1799460304436981,1799460304439408);
INSERT INTO "run" VALUES(4,1,'broken','{"n":1}',1,4,2,'failed','`false && echo value` on here exited with 1',1799460304439481,1799460304441474);
INSERT INTO "run" VALUES(5,1,'broken','{"n":1}',1,5,3,'failed','`false && echo value` on here exited with 1',1799460304441545,1799460304443464);
INSERT INTO "run" VALUES(6,1,'b','{"n":1}',2,6,1,'done',NULL,1799460304443832,1799460305649159);
INSERT INTO "run" VALUES(7,1,'a','{"n":1}',2,7,1,'done',NULL,1799460305651329,1799460306856615);
INSERT INTO "run" VALUES(8,1,'a','{"n":1}',3,8,1,'done',NULL,1799460306858899,1799460308063793);
INSERT INTO "run" VALUES(9,1,'b','{"n":1}',3,9,1,'done',NULL,1799460308066043,1799460309271082);
CREATE TABLE summary (
    run     INTEGER NOT NULL REFERENCES run,
    measure TEXT NOT NULL,
    parser  TEXT NOT NULL,
    version INTEGER NOT NULL,
    value   REAL,
    why     TEXT,                         -- why there is no value
    PRIMARY KEY (run, measure, parser, version)
) STRICT, WITHOUT ROWID;
INSERT INTO "summary" VALUES(1,'value','output',4,1227062106.0,NULL);
INSERT INTO "summary" VALUES(2,'value','output',4,1434596353.0,NULL);
INSERT INTO "summary" VALUES(6,'value','output',4,1648510492.0,NULL);
INSERT INTO "summary" VALUES(7,'value','output',4,1856071078.0,NULL);
INSERT INTO "summary" VALUES(8,'value','output',4,1063317865.0,NULL);
INSERT INTO "summary" VALUES(9,'value','output',4,1270609086.0,NULL);
CREATE INDEX process_run ON process (run);
CREATE INDEX process_batch ON process (batch, tool);
COMMIT;
