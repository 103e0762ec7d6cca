-- The journal of a trimtabd of 49c0351c that has moved one guest and tuned three.
PRAGMA application_id = 1416784237;
PRAGMA user_version = 6;
BEGIN TRANSACTION;
CREATE TABLE "decisions"(
    id INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL, guest TEXT NOT NULL, verdict TEXT NOT NULL, body TEXT NOT NULL) STRICT;
INSERT INTO "decisions" VALUES(1,1799460373053,'813c5eab-dbff-47db-80e3-08763fdf5cda','reverted','{"id":1,"time":1799460373053,"guest":"813c5eab-dbff-47db-80e3-08763fdf5cda","guest_name":"writer","knob":"priority","changes":[{"guest":"813c5eab-dbff-47db-80e3-08763fdf5cda","guest_name":"writer","knob":"cpu.shares","from":{"number":1024},"to":{"number":2048}}],"why":"writer waits 67 % of its time while 1.0 CPUs that it may not use are idle: CPU shares in proportion to the weights.","guests":[{"guest":"047c934f-352d-4299-84f0-9b4ccb256a96","name":"burner1","before":0.16666666650074669,"expected":0.12499999987556001,"after":0.12437628984430364},{"guest":"813c5eab-dbff-47db-80e3-08763fdf5cda","name":"writer","before":0.3333333335000377,"expected":0.5000000002500565,"after":0.49749549976201857},{"guest":"e4a81326-9c74-48de-85a8-d1d00fabf42f","name":"burner2","before":0.1666666669993428,"expected":0.12500000024950708,"after":0.12437472512872197}],"profile":"2cpu cpu:1v:w2048*1 cpu:2v:w1024*2","recipe":"shares-by-weight","expected":0.24999999999997424,"before":0.2513127410963266,"after":0.3125678307050741,"verdict":"reverted","outcome":"reverted: restored by command; before that, kept: +49.2 % (between +48.9 and +49.6 %) for those it is for in 3 pairs of blocks; writer 0.33 -> 0.50 CPU, burner2 0.33 -> 0.25 CPU, burner1 0.33 -> 0.25 CPU","closed":1799460385416}');
CREATE TABLE guests(n INTEGER PRIMARY KEY, uuid TEXT NOT NULL UNIQUE, name TEXT NOT NULL, last_ms INTEGER NOT NULL) STRICT;
INSERT INTO "guests" VALUES(1,'8dfd2cab-51a7-473e-8147-60915274484d','g',1799460362592);
INSERT INTO "guests" VALUES(2,'047c934f-352d-4299-84f0-9b4ccb256a96','burner1',1799460384551);
INSERT INTO "guests" VALUES(3,'813c5eab-dbff-47db-80e3-08763fdf5cda','writer',1799460384551);
INSERT INTO "guests" VALUES(4,'e4a81326-9c74-48de-85a8-d1d00fabf42f','burner2',1799460384551);
CREATE TABLE legacy(guest TEXT NOT NULL, kind TEXT NOT NULL, body TEXT NOT NULL) STRICT;
CREATE TABLE "lessons"(
    id INTEGER PRIMARY KEY, profile TEXT NOT NULL, recipe TEXT NOT NULL, body TEXT NOT NULL, UNIQUE(profile, recipe)) STRICT;
INSERT INTO "lessons" VALUES(3,'2cpu cpu:1v:w2048*1 cpu:2v:w1024*2','shares-by-weight','{"profile":"2cpu cpu:1v:w2048*1 cpu:2v:w1024*2","recipe":"shares-by-weight","tried":1,"kept":1,"mean_gain":0.36561185172222316,"error":0.016230235278702966,"failures":4,"last":1799460385386}');
INSERT INTO "lessons" VALUES(4,'','gains','{"047c934f-352d-4299-84f0-9b4ccb256a96":{"mean":-0.1478565159361784,"low":-0.15646620109704562,"high":-0.13907313973179875,"since":1799460373551,"seconds":11.997696276999998},"813c5eab-dbff-47db-80e3-08763fdf5cda":{"mean":0.28989625399357205,"low":0.26068830524406095,"high":0.3201150764071855,"since":1799460373551,"seconds":11.997696276999998},"e4a81326-9c74-48de-85a8-d1d00fabf42f":{"mean":-0.14666784091598933,"low":-0.1628759971197793,"high":-0.12983473891766054,"since":1799460373551,"seconds":11.997696276999998}}');
INSERT INTO "lessons" VALUES(5,'','habits','[{"centre":[0.18993497917704244,0.0,0.0,0.0,0.22987480354652612],"windows":1.0,"usual":[[0.0807174570537017,0.006515307873216179],[0.0,0.0],[0.0,0.0],[0.0,0.0],[0.0,0.0]]},{"centre":[1.9739495792287014,0.0,0.0,0.0,0.09498471795218424],"windows":18.0,"usual":[[0.7636986329499829,0.6021096141209026],[0.0,0.0],[0.0,0.0],[0.0,0.0],[0.0,0.0]]}]');
CREATE TABLE meta(key TEXT PRIMARY KEY, value INTEGER NOT NULL) STRICT, WITHOUT ROWID;
INSERT INTO "meta" VALUES('aged_to',1799460348597);
INSERT INTO "meta" VALUES('last_decision',0);
CREATE TABLE moves(
    id INTEGER PRIMARY KEY, move TEXT NOT NULL UNIQUE, time_ms INTEGER NOT NULL, guest TEXT NOT NULL, body TEXT NOT NULL) STRICT;
INSERT INTO "moves" VALUES(1,'5c16d17fb391b75b-1-3',1799460362608,'8dfd2cab-51a7-473e-8147-60915274484d','{"id":"5c16d17fb391b75b-1-3","uuid":"8dfd2cab-51a7-473e-8147-60915274484d","guest":"g","from":"hosta","to":"hostb","why":"hosta is being evacuated","state":"moved","began":1799460362608,"seconds":2.402761014,"expected_s":1.0454545454545454,"downtime_s":0.460085761,"expected_downtime_s":0.045454545454545456,"mark":"5c16d17fb391b75b-1-3 79e96e5f414ce868","memory_mib":50,"disks_mib":0,"cores":0.037161519143470635}');
CREATE TABLE notes(id INTEGER PRIMARY KEY, time_ms INTEGER NOT NULL, guest TEXT, text TEXT NOT NULL) STRICT;
INSERT INTO "notes" VALUES(1,1799460365011,'8dfd2cab-51a7-473e-8147-60915274484d','g from hosta to hostb: moved, 2.4 s, 1.0 s expected (move 5c16d17fb391b75b-1-3)');
CREATE TABLE samples(
    time_ms INTEGER NOT NULL, guest INTEGER NOT NULL, cpu_milli INTEGER, delay_permille INTEGER,
    read_kib INTEGER, write_kib INTEGER, speed_permille INTEGER,
    PRIMARY KEY(time_ms, guest)) STRICT, WITHOUT ROWID;
INSERT INTO "samples" VALUES(1799460352592,1,196,184,0,0,NULL);
INSERT INTO "samples" VALUES(1799460357591,1,17,61,0,0,NULL);
INSERT INTO "samples" VALUES(1799460362592,1,15,58,0,0,NULL);
INSERT INTO "samples" VALUES(1799460370551,2,342,830,0,0,NULL);
INSERT INTO "samples" VALUES(1799460370551,3,342,666,0,0,NULL);
INSERT INTO "samples" VALUES(1799460370551,4,340,831,0,0,NULL);
INSERT INTO "samples" VALUES(1799460371551,2,346,828,0,0,167);
INSERT INTO "samples" VALUES(1799460371551,3,346,657,0,0,333);
INSERT INTO "samples" VALUES(1799460371551,4,354,827,0,0,167);
INSERT INTO "samples" VALUES(1799460372551,2,346,828,0,0,167);
INSERT INTO "samples" VALUES(1799460372551,3,353,657,0,0,333);
INSERT INTO "samples" VALUES(1799460372551,4,353,827,0,0,167);
INSERT INTO "samples" VALUES(1799460373551,2,282,862,0,0,167);
INSERT INTO "samples" VALUES(1799460373551,3,496,521,0,0,333);
INSERT INTO "samples" VALUES(1799460373551,4,282,861,0,0,167);
INSERT INTO "samples" VALUES(1799460374552,2,265,868,0,0,167);
INSERT INTO "samples" VALUES(1799460374552,3,514,494,0,0,333);
INSERT INTO "samples" VALUES(1799460374552,4,265,868,0,0,167);
INSERT INTO "samples" VALUES(1799460375551,2,266,868,0,0,125);
INSERT INTO "samples" VALUES(1799460375551,3,525,493,0,0,500);
INSERT INTO "samples" VALUES(1799460375551,4,266,868,0,0,126);
INSERT INTO "samples" VALUES(1799460376551,2,263,868,0,0,125);
INSERT INTO "samples" VALUES(1799460376551,3,511,492,0,0,500);
INSERT INTO "samples" VALUES(1799460376551,4,264,868,0,0,125);
INSERT INTO "samples" VALUES(1799460377552,2,349,827,0,0,125);
INSERT INTO "samples" VALUES(1799460377552,3,349,658,0,0,500);
INSERT INTO "samples" VALUES(1799460377552,4,349,827,0,0,125);
INSERT INTO "samples" VALUES(1799460378551,2,352,827,0,0,125);
INSERT INTO "samples" VALUES(1799460378551,3,351,658,0,0,500);
INSERT INTO "samples" VALUES(1799460378551,4,351,828,0,0,125);
INSERT INTO "samples" VALUES(1799460379551,2,270,864,0,0,168);
INSERT INTO "samples" VALUES(1799460379551,3,501,511,0,0,333);
INSERT INTO "samples" VALUES(1799460379551,4,276,864,0,0,168);
INSERT INTO "samples" VALUES(1799460380551,2,268,869,0,0,168);
INSERT INTO "samples" VALUES(1799460380551,3,520,493,0,0,333);
INSERT INTO "samples" VALUES(1799460380551,4,268,869,0,0,168);
INSERT INTO "samples" VALUES(1799460381551,2,264,869,0,0,125);
INSERT INTO "samples" VALUES(1799460381551,3,513,493,0,0,500);
INSERT INTO "samples" VALUES(1799460381551,4,264,869,0,0,125);
INSERT INTO "samples" VALUES(1799460382551,2,346,828,0,0,125);
INSERT INTO "samples" VALUES(1799460382551,3,346,657,0,0,500);
INSERT INTO "samples" VALUES(1799460382551,4,346,827,0,0,125);
INSERT INTO "samples" VALUES(1799460383551,2,349,828,0,0,125);
INSERT INTO "samples" VALUES(1799460383551,3,348,658,0,0,500);
INSERT INTO "samples" VALUES(1799460383551,4,349,827,0,0,125);
INSERT INTO "samples" VALUES(1799460384551,2,275,864,0,0,168);
INSERT INTO "samples" VALUES(1799460384551,3,499,513,0,0,333);
INSERT INTO "samples" VALUES(1799460384551,4,275,864,0,0,168);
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
