BEGIN TRANSACTION;
CREATE TABLE batch (
    id          INTEGER PRIMARY KEY,
    name        TEXT NOT NULL,
    kind        TEXT NOT NULL,
    description TEXT,
    path        TEXT NOT NULL,
    spec        TEXT NOT NULL,
    spec_hash   TEXT NOT NULL,
    version     TEXT NOT NULL,
    started_us  INTEGER,
    ended_us    INTEGER,
    state       TEXT NOT NULL
) STRICT;
INSERT INTO "batch" VALUES(1,'x','run',NULL,'/tmp/experiment/x.toml','[nodes]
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
','1db3e41da61bbc32','0.1.0',1798366728446096,1798366735930569,'done');
CREATE TABLE clock (
    batch     INTEGER NOT NULL REFERENCES batch,
    node      TEXT NOT NULL,
    at_us     INTEGER NOT NULL,
    offset_us INTEGER NOT NULL,
    error_us  INTEGER NOT NULL,
    PRIMARY KEY (batch, node, at_us)
) STRICT, WITHOUT ROWID;
INSERT INTO "clock" VALUES(1,'here',1798366728555821,1,12);
CREATE TABLE line (
    process INTEGER NOT NULL REFERENCES process,
    n       INTEGER NOT NULL,
    at_us   INTEGER NOT NULL,
    stream  INTEGER NOT NULL,
    text    ANY NOT NULL,
    PRIMARY KEY (process, n)
) STRICT, WITHOUT ROWID;
INSERT INTO "line" VALUES(1,1,1798366728569272,1,'kernel=Linux 7.3.0-fc-v793');
INSERT INTO "line" VALUES(1,2,1798366728570525,1,'machine=x86_64');
INSERT INTO "line" VALUES(1,3,1798366728576296,1,'cpus=2');
INSERT INTO "line" VALUES(1,4,1798366728586647,1,'cpu=AMD EPYC');
INSERT INTO "line" VALUES(1,5,1798366728594454,1,'memory_kib=24681188');
INSERT INTO "line" VALUES(1,6,1798366728599496,1,'virtual=yes');
INSERT INTO "line" VALUES(2,1,1798366729820291,1,'value 1819749673');
INSERT INTO "line" VALUES(3,1,1798366728618902,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,2,1798366728618902,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,3,1798366728618902,1,'');
INSERT INTO "line" VALUES(3,4,1798366729642259,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,5,1798366729642259,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,6,1798366729642259,1,'');
INSERT INTO "line" VALUES(3,7,1798366730664225,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,8,1798366730664225,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,9,1798366730664225,1,'');
INSERT INTO "line" VALUES(3,10,1798366731671408,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,11,1798366731671408,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,12,1798366731671408,1,'');
INSERT INTO "line" VALUES(3,13,1798366732683430,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,14,1798366732683430,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,15,1798366732683430,1,'');
INSERT INTO "line" VALUES(3,16,1798366733693427,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,17,1798366733693427,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,18,1798366733693427,1,'');
INSERT INTO "line" VALUES(3,19,1798366734702257,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,20,1798366734702257,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,21,1798366734702257,1,'');
INSERT INTO "line" VALUES(3,22,1798366735707780,1,'Domain: ''g''');
INSERT INTO "line" VALUES(3,23,1798366735707780,1,'  cpu.time=5');
INSERT INTO "line" VALUES(3,24,1798366735707780,1,'');
INSERT INTO "line" VALUES(4,1,1798366731038538,1,'value 1035672993');
INSERT INTO "line" VALUES(8,1,1798366732256689,1,'value 1256047428');
INSERT INTO "line" VALUES(9,1,1798366733471220,1,'value 1470671736');
INSERT INTO "line" VALUES(10,1,1798366734689424,1,'value 1688004915');
INSERT INTO "line" VALUES(11,1,1798366735907308,1,'value 1906551788');
CREATE TABLE node (
    batch  INTEGER NOT NULL REFERENCES batch,
    name   TEXT NOT NULL,
    host   TEXT,
    domain TEXT,
    facts  TEXT,
    PRIMARY KEY (batch, name)
) STRICT, WITHOUT ROWID;
INSERT INTO "node" VALUES(1,'here',NULL,NULL,'{"kernel":"Linux 7.3.0-fc-v793","machine":"x86_64","cpus":"2","cpu":"AMD EPYC","memory_kib":"24681188","virtual":"yes"}');
CREATE TABLE process (
    id         INTEGER PRIMARY KEY,
    batch      INTEGER NOT NULL REFERENCES batch,
    run        INTEGER REFERENCES run,
    node       TEXT NOT NULL,
    role       TEXT NOT NULL,
    tool       TEXT,
    command    TEXT NOT NULL,
    pid        INTEGER,
    started_us INTEGER,
    ended_us   INTEGER,
    exit       INTEGER,
    signal     INTEGER,
    lost_lines INTEGER NOT NULL DEFAULT 0
) STRICT;
INSERT INTO "process" VALUES(1,1,NULL,'here','facts',NULL,'echo "kernel=$(uname -sr)"; echo "machine=$(uname -m)"; echo "cpus=$(grep -c ^processor /proc/cpuinfo)"
echo "cpu=$(sed -n ''s/^model name[^:]*: //p'' /proc/cpuinfo | head -n 1)"
echo "memory_kib=$(sed -n ''s/^MemTotal: *\([0-9]*\).*/\1/p'' /proc/meminfo)"
grep -q ''^flags.* hypervisor'' /proc/cpuinfo && echo "virtual=yes" || echo "virtual=no"
for tool in ''sleep'' ''false''; do command -v "$tool" >/dev/null || echo "missing=$tool"; done',24567,1798366728556995,1798366728599563,0,NULL,0);
INSERT INTO "process" VALUES(2,1,1,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24576,1798366728608268,1798366729820342,0,NULL,0);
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
',24578,1798366728611519,NULL,NULL,NULL,0);
INSERT INTO "process" VALUES(4,1,2,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24586,1798366729828006,1798366731038579,0,NULL,0);
INSERT INTO "process" VALUES(5,1,3,'here','load','output','false && echo value 1$(date +%N)',24592,1798366731040695,1798366731042475,1,NULL,0);
INSERT INTO "process" VALUES(6,1,4,'here','load','output','false && echo value 1$(date +%N)',24593,1798366731043337,1798366731046314,1,NULL,0);
INSERT INTO "process" VALUES(7,1,5,'here','load','output','false && echo value 1$(date +%N)',24594,1798366731047532,1798366731048734,1,NULL,0);
INSERT INTO "process" VALUES(8,1,6,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24595,1798366731049567,1798366732256743,0,NULL,0);
INSERT INTO "process" VALUES(9,1,7,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24603,1798366732260747,1798366733471263,0,NULL,0);
INSERT INTO "process" VALUES(10,1,8,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24609,1798366733477187,1798366734689469,0,NULL,0);
INSERT INTO "process" VALUES(11,1,9,'here','load','output','sleep 1.2 && echo value 1$(date +%N)',24645,1798366734697276,1798366735907352,0,NULL,0);
CREATE TABLE run (
    id         INTEGER PRIMARY KEY,
    batch      INTEGER NOT NULL REFERENCES batch,
    arm        TEXT NOT NULL DEFAULT '',
    params     TEXT NOT NULL,
    repetition INTEGER NOT NULL,
    position   INTEGER NOT NULL,
    attempt    INTEGER NOT NULL,
    state      TEXT NOT NULL,
    why        TEXT,
    started_us INTEGER,
    ended_us   INTEGER,
    UNIQUE (batch, arm, params, repetition, attempt)
) STRICT;
INSERT INTO "run" VALUES(1,1,'a','{"n":1}',1,1,1,'done',NULL,1798366728608268,1798366729820342);
INSERT INTO "run" VALUES(2,1,'b','{"n":1}',1,2,1,'done',NULL,1798366729828006,1798366731038579);
INSERT INTO "run" VALUES(3,1,'broken','{"n":1}',1,3,1,'failed','`false && echo value` on here exited with 1',1798366731040240,1798366731042897);
INSERT INTO "run" VALUES(4,1,'broken','{"n":1}',1,4,2,'failed','`false && echo value` on here exited with 1',1798366731042972,1798366731046944);
INSERT INTO "run" VALUES(5,1,'broken','{"n":1}',1,5,3,'failed','`false && echo value` on here exited with 1',1798366731047083,1798366731049168);
INSERT INTO "run" VALUES(6,1,'b','{"n":1}',2,6,1,'done',NULL,1798366731049567,1798366732256743);
INSERT INTO "run" VALUES(7,1,'a','{"n":1}',2,7,1,'done',NULL,1798366732260747,1798366733471263);
INSERT INTO "run" VALUES(8,1,'a','{"n":1}',3,8,1,'done',NULL,1798366733477187,1798366734689469);
INSERT INTO "run" VALUES(9,1,'b','{"n":1}',3,9,1,'done',NULL,1798366734697276,1798366735907352);
CREATE TABLE summary (
    run     INTEGER NOT NULL REFERENCES run,
    measure TEXT NOT NULL,
    parser  TEXT NOT NULL,
    version INTEGER NOT NULL,
    value   REAL,
    why     TEXT,
    PRIMARY KEY (run, measure, parser, version)
) STRICT, WITHOUT ROWID;
INSERT INTO "summary" VALUES(1,'value','output',4,1819749673.0,NULL);
INSERT INTO "summary" VALUES(2,'value','output',4,1035672993.0,NULL);
INSERT INTO "summary" VALUES(6,'value','output',4,1256047428.0,NULL);
INSERT INTO "summary" VALUES(7,'value','output',4,1470671736.0,NULL);
INSERT INTO "summary" VALUES(8,'value','output',4,1688004915.0,NULL);
INSERT INTO "summary" VALUES(9,'value','output',4,1906551788.0,NULL);
CREATE INDEX process_run ON process (run);
CREATE INDEX process_batch ON process (batch, tool);
COMMIT;
PRAGMA user_version = 1953655041;
