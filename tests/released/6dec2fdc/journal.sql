-- A journal with gains, as the code of 6dec2fdc wrote it. Its decisions come from replays of that commit's recordings.
PRAGMA application_id = 1416784237;
PRAGMA user_version = 6;
BEGIN TRANSACTION;
CREATE TABLE "decisions"(
    id INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL, guest TEXT NOT NULL, verdict TEXT NOT NULL, body TEXT NOT NULL) STRICT;
INSERT INTO "decisions" VALUES(1,8000,'e1e1e1e1-e1e1-e1e1-e1e1-e1e1e1e1e1e1','reverted','{"id":1,"time":8000,"guest":"e1e1e1e1-e1e1-e1e1-e1e1-e1e1e1e1e1e1","guest_name":"secret-guest-1","knob":"priority","changes":[{"guest":"e1e1e1e1-e1e1-e1e1-e1e1-e1e1e1e1e1e1","guest_name":"secret-guest-1","knob":"cpu.shares","from":{"number":1024},"to":{"number":4096}}],"why":"secret-guest-1 waits 50 % of its time for CPUs that secret-guest-2 fills: CPU shares in proportion to the weights.","guests":[{"guest":"e1e1e1e1-e1e1-e1e1-e1e1-e1e1e1e1e1e1","name":"secret-guest-1","before":0.5,"expected":0.8,"after":0.5},{"guest":"e2e2e2e2-e2e2-e2e2-e2e2-e2e2e2e2e2e2","name":"secret-guest-2","before":0.5,"expected":0.2,"after":0.5}],"profile":"1cpu cpu:1v:w1024*1 cpu:1v:w4096*1","recipe":"shares-by-weight","expected":0.3600000000000001,"before":0.5,"after":0.5,"verdict":"reverted","outcome":"reverted: no gain beyond the noise: objective 0.500 -> 0.500 (+0.0 %, between -2.1 and +2.1 %) over 6 s; secret-guest-1 0.50 -> 0.50 CPU, secret-guest-2 0.50 -> 0.50 CPU","closed":16000}');
INSERT INTO "decisions" VALUES(2,1798351362932,'a83869db-a1da-4f26-b199-31677068edab','advised','{"id":2,"time":1798351362932,"guest":"a83869db-a1da-4f26-b199-31677068edab","guest_name":"burner","knob":"placement","changes":[{"guest":"a83869db-a1da-4f26-b199-31677068edab","guest_name":"burner","knob":"vcpu0.affinity","from":{"cpus":"0-1"},"to":{"cpus":"0"}},{"guest":"a83869db-a1da-4f26-b199-31677068edab","guest_name":"burner","knob":"vcpu1.affinity","from":{"cpus":"0-1"},"to":{"cpus":"1"}}],"why":"burner waits 27 % of its time for CPUs that other processes fill: one core for every busy vCPU, those of a guest in one cache or node where they fit.","guests":[{"guest":"a83869db-a1da-4f26-b199-31677068edab","name":"burner","before":0.7276803299486088,"expected":0.9308886600685626,"after":null}],"profile":"2cpu cpu:2v:w1024*1","recipe":"pin-all","expected":0.27925494445384436,"before":null,"after":null,"verdict":"advised","outcome":"","closed":null}');
INSERT INTO "decisions" VALUES(3,1798354076437,'fdf86831-6860-4bec-9bc3-7bd802a9f56d','advised','{"id":3,"time":1798354076437,"guest":"fdf86831-6860-4bec-9bc3-7bd802a9f56d","guest_name":"job","knob":"gang","changes":[{"guest":"fdf86831-6860-4bec-9bc3-7bd802a9f56d","guest_name":"job","knob":"cpu.quota","from":{"number":-1},"to":{"number":95000}},{"guest":"fdf86831-6860-4bec-9bc3-7bd802a9f56d","guest_name":"job","knob":"cpu.shares","from":{"number":100},"to":{"number":800}}],"why":"job has all its vCPUs running during 14 % of the time, because it shares the CPUs with burner: job and the others take turns, so that the vCPUs of each job run at the same time.","guests":[{"guest":"c8c275ab-71a8-4b1f-b2e6-f25775b800a3","name":"burner","before":0.4181070392487325,"expected":0.3837663094353854,"after":null},{"guest":"fdf86831-6860-4bec-9bc3-7bd802a9f56d","name":"job","before":0.14237603955992154,"expected":0.43285352944552336,"after":null}],"profile":"2cpu cpu:2v:w1024*2","recipe":"take-turns","expected":0.456992850911202,"before":null,"after":null,"verdict":"advised","outcome":"","closed":null}');
CREATE TABLE guests(n INTEGER PRIMARY KEY, uuid TEXT NOT NULL UNIQUE, name TEXT NOT NULL, last_ms INTEGER NOT NULL) STRICT;
CREATE TABLE legacy(guest TEXT NOT NULL, kind TEXT NOT NULL, body TEXT NOT NULL) STRICT;
CREATE TABLE "lessons"(
    id INTEGER PRIMARY KEY, profile TEXT NOT NULL, recipe TEXT NOT NULL, body TEXT NOT NULL, UNIQUE(profile, recipe)) STRICT;
INSERT INTO "lessons" VALUES(1,'','gains','{"03030303-0303-0303-0303-030303030303":{"mean":0.25,"low":0.125,"high":0.5,"since":1766000000000,"seconds":60.0}}');
CREATE TABLE meta(key TEXT PRIMARY KEY, value INTEGER NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO "meta" VALUES('aged_to',1798874255967);
INSERT INTO "meta" VALUES('last_decision',0);
CREATE TABLE moves(
    id INTEGER PRIMARY KEY, move TEXT NOT NULL UNIQUE, time_ms INTEGER NOT NULL, guest TEXT NOT NULL, body TEXT NOT NULL) STRICT;
CREATE TABLE notes(id INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL, guest TEXT, text TEXT NOT NULL) STRICT;
CREATE TABLE samples(
    time_ms INTEGER NOT NULL, guest INTEGER NOT NULL, cpu_milli INTEGER, delay_permille INTEGER,
    read_kib INTEGER, write_kib INTEGER, speed_permille INTEGER,
    PRIMARY KEY(time_ms, guest)) STRICT, WITHOUT ROWID;
CREATE VIEW sample_values AS
    SELECT time_ms, uuid AS guest, name AS guest_name, cpu_milli / 1e3 AS cpu_cores, delay_permille / 1e3 AS run_delay,
           read_kib * 1024.0 AS read_bps, write_kib * 1024.0 AS write_bps, speed_permille / 1e3 AS speed
    FROM samples JOIN guests ON guests.n = samples.guest;
CREATE VIEW decision_values AS
    SELECT id, time_ms, guest, json_extract(body, '$.guest_name') AS guest_name, json_extract(body, '$.knob') AS knob,
           json_extract(body, '$.changes') AS changes, json_extract(body, '$.why') AS why,
           json_extract(body, '$.profile') AS profile, json_extract(body, '$.recipe') AS recipe,
           json_extract(body, '$.expected') AS expected, json_extract(body, '$.before') AS before,
           json_extract(body, '$.after') AS after, verdict, json_extract(body, '$.outcome') AS outcome,
           json_extract(body, '$.closed') AS closed_ms
    FROM decisions WHERE json_valid(body);
CREATE VIEW move_values AS
    SELECT move, time_ms, guest, json_extract(body, '$.guest') AS guest_name, json_extract(body, '$.from') AS from_host,
           json_extract(body, '$.to') AS to_host, json_extract(body, '$.why') AS why, json_extract(body, '$.state') AS state,
           json_extract(body, '$.expected_s') AS expected_s, json_extract(body, '$.seconds') AS seconds,
           json_extract(body, '$.expected_downtime_s') AS expected_downtime_s, json_extract(body, '$.downtime_s') AS downtime_s
    FROM moves WHERE json_valid(body);
COMMIT;
