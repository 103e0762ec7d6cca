//! Real output of the tools, and the rows that it is.

use super::*;
use rusqlite::types::Value;

mod domstats;
mod hpc;
mod json;
mod perf;
mod tables;

/// Rows of a text, as `column=value` of what is not null.
fn rows(parser: &mut dyn Parser, text: &str) -> Vec<String> {
    let mut row = RowBuilder::open();
    for line in text.lines() {
        assert!(parser.line(line, &mut row), "not understood: {line}");
    }
    parser.end(&mut row);
    let columns = row.columns().to_vec();
    let shown = |record: Row| {
        let cell = |(name, value): (&String, &Value)| match value {
            Value::Null => None,
            Value::Integer(value) => Some(format!("{name}={value}")),
            Value::Real(value) => Some(format!("{name}={value}")),
            Value::Text(value) => Some(format!("{name}={value}")),
            Value::Blob(_) => unreachable!("no parser makes one"),
        };
        columns.iter().zip(&record.cells).filter_map(cell).collect::<Vec<_>>().join(" ")
    };
    std::iter::from_fn(|| row.take()).map(shown).collect()
}

fn rows_of(tool: &str, text: &str) -> Vec<String> {
    rows_by(tool, tool, text)
}

#[test]
fn names_are_unique() {
    let mut names: Vec<&str> = TOOLS.iter().map(|tool| tool.name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), TOOLS.len());
}

/// Rows of what a command has printed.
fn rows_by(tool: &str, command: &str, text: &str) -> Vec<String> {
    rows(&mut *find(tool).unwrap().parser(command), text)
}

#[test]
fn perf_has_a_row_for_each_interval() {
    let text = "\
     0.200270709,148,,context-switches,400960576,100.00,,
     0.200270709,<not supported>,,cycles,0,100.00,,
     0.400786497,153,,context-switches,401023665,100.00,,
     0.400786497,2.50,msec,cpu-clock,2500000,100.00,0.012,CPUs utilized
";
    assert_eq!(rows_of("perf", text), ["context-switches=148", "context-switches=153 cpu-clock=2.5"]);
}

#[test]
fn perf_names_events_as_they_are() {
    let text = "\
1.000112233,111,,cpu/event=0xd1,umask=0x1/,1000,100.00,,
1.000112233,222,,cpu/event=0xd1,umask=0x2/u,1000,100.00,,
1.000112233,333,,cpu_atom/cycles/,1000,100.00,,
";
    let expected = "cpu/event=0xd1,umask=0x1/=111 cpu/event=0xd1,umask=0x2/u=222 cpu_atom/cycles/=333";
    assert_eq!(rows_of("perf", text), [expected]);
}

#[test]
fn perf_without_intervals_and_with_cpus() {
    // Two commands, one after the other.
    let text = "\
162009,,branch-misses,20024835,100.00,,
12.34,msec,task-clock,12340000,100.00,0.998,CPUs utilized
,,,,,1.20,stalled cycles per insn
162010,,branch-misses,20024835,100.00,,
";
    assert_eq!(rows_of("perf", text), ["branch-misses=162009 task-clock=12.34", "branch-misses=162010"]);
    let text = "\
     1.000112233,CPU0,7,,migrations,1000,100.00,,
     1.000112233,CPU1,8,,migrations,1000,100.00,,
     1.000112233,S0-D0-C0,2,9,,migrations,1000,100.00,,
";
    assert_eq!(rows_of("perf", text), ["migrations=7", "migrations=8", "migrations=9"]);
}

#[test]
fn perf_with_semicolons_groups_and_as_json() {
    let text = "     0.250112233 ;CPU0 ;312 ; ;migrations ;250166318 ;100,00 ; ;\n";
    assert_eq!(rows_of("perf", text), ["migrations=312"]);
    let text = "637,,cycles,my.slice,2011,100,00,3,GHz\n5,,cycles,other.slice,2011,100,00,3,GHz\n";
    assert_eq!(rows_of("perf", text), ["cycles=637", "cycles=5"]);
    let text = r#"{"interval" : 1.000112233, "counter-value" : "1.500000", "unit" : "msec", "event" : "task-clock", "pcnt-running" : 100.00}
{"interval" : 1.000112233, "counter-value" : "<not counted>", "unit" : "", "event" : "cycles", "pcnt-running" : 0.00}
"#;
    assert_eq!(rows_of("perf", text), ["task-clock=1.5"]);
    // With `-x /` nobody knows where an event ends.
    assert!(
        !find("perf")
            .unwrap()
            .parser("")
            .line("0,31/msec/task-clock/306721/100,00/0/CPUs utilized", &mut RowBuilder::open())
    );
}

#[test]
fn perf_in_german_and_for_people() {
    let text = "\
     1,000112233,12,34,msec,task-clock,12340000,100,00,0,998,CPUs utilized
     1,000112233,56,,faults,12340000,100,00,4,2,K/sec
";
    assert_eq!(rows_of("perf", text), ["task-clock=12.34 faults=56"]);
    let text = "
 Performance counter stats for 'sleep 1':

          1,234.56 msec task-clock                #    0.998 CPUs utilized
         1,234,567      cycles:u                  #    3.120 GHz                      (49.87%)
             1,900      faults
   <not supported>      instructions

       1.002345678 seconds time elapsed

       0.000000000 seconds user
";
    assert_eq!(rows_of("perf", text), ["task-clock=1234.56 cycles:u=1234567 faults=1900"]);
    let german = text.replace(',', ";").replace('.', ",").replace(';', ".");
    assert_eq!(rows_of("perf", &german), ["task-clock=1234.56 cycles:u=1234567 faults=1900"]);
}

#[test]
fn domstats_has_a_row_for_each_guest() {
    let text = "Domain: 'g1'\n  state.state=1\n  cpu.time=5\n\nDomain: 'g2'\n  cpu.time=7\n  dirtyrate.megabytes_per_second=-1\n\n\n";
    assert_eq!(rows_of("domstats", text), ["domain=g1 state.state=1 cpu.time=5", "domain=g2 cpu.time=7"]);
}

#[test]
fn iozone_finds_its_columns_by_their_place() {
    let text = "\
	Iozone: Performance Test of File I/O
                                                              random    random     bkwd    record    stride
              kB  reclen    write  rewrite    read    reread    read     write     read   rewrite      read   fwrite frewrite    fread  freread
          524288      64   812345   923456                     51234     61234
iozone test complete.
";
    let expected = "kB=524288 reclen=64 write=812345 rewrite=923456 random_read=51234 random_write=61234";
    assert_eq!(rows_of("iozone", text), [expected]);
    let text = "\tChildren see throughput for  2 initial writers \t=  123.45 kB/sec\n\
                \tParent sees throughput for  2 initial writers \t=  100.00 kB/sec\n\
                \tChildren see throughput for  2 readers \t\t=  456.00 kB/sec\n";
    assert_eq!(rows_of("iozone", text), ["write=123.45 read=456"]);
}

#[test]
fn iozone_tells_all_of_its_tests_apart() {
    let line = |who: &str, rate: &str| format!("\tChildren see throughput for  2 {who} \t=  {rate}\n");
    let text = line("readers", "900.00 kB/sec") + &line("pread readers", "50.00 kB/sec");
    assert_eq!(
        rows_of("iozone", &(text + &line("mixed workload", "70.00 KB/sec"))),
        ["read=900 pread=50 mixed=70"]
    );
    assert_eq!(rows_of("iozone", &line("readers", "900.00 ops/sec")), ["read=900.00 ops/sec"]);
    let text = "\
\tOPS Mode. Output is in operations per second.
              KB  reclen   write rewrite    read    reread
            1024       4   81234   92345
";
    assert_eq!(rows_of("iozone", text), ["kB=1024 reclen=4 write=81234 ops/sec rewrite=92345 ops/sec"]);
}

#[test]
fn iozone_neither_loses_nor_shifts_a_figure() {
    let line = |rate: &str| format!("\tChildren see throughput for  2 readers \t=  {rate} kB/sec\n");
    assert_eq!(rows_of("iozone", &(line("900.00") + &line("500.00"))), ["read=900", "read=500"]);
    let headings = "      kB  reclen   write rewrite    read    reread\n";
    let of = |headings: &str, row: &str| rows_of("iozone", &format!("{headings}{row}")).concat();
    assert_eq!(
        of(headings, "    1024       4  81,234   92345"),
        "kB=1024 reclen=4 write=81,234 rewrite=92345"
    );
    assert!(
        of(headings, "    1024       4 812345612345678").contains(" write=1024       4 812345612345678 ")
    );
    let pasted = "kB reclen write rewrite read reread\n";
    assert_eq!(
        of(pasted, "1048576 16384 1 2 3 4"),
        "kB=1048576 reclen=16384 write=1 rewrite=2 read=3 reread=4"
    );
    assert!(of(pasted, "64 4 81234567 92345678").contains(" write=64 4 81234567 92345678 "));
}

#[test]
fn fio_has_a_row_for_each_job_and_nothing_for_what_it_did_not_do() {
    let text = r#"fio: this line is not JSON
{
  "fio version" : "fio-3.33",
  "jobs" : [
    {
      "jobname" : "one",
      "error" : 0,
      "read" : {"total_ios" : 0, "iops" : 0.0, "bw" : 0},
      "write" : {"total_ios" : 9, "iops" : 1900.5, "bw" : 7602, "clat_ns" : {"mean" : 5.5, "bins" : {"1" : 9}}},
      "usr_cpu" : 1.5
    }
  ]
}
"#;
    let expected = "jobname=one error=0 write.total_ios=9 write.iops=1900.5 write.bw=7602 write.clat_ns.mean=5.5 usr_cpu=1.5";
    let mut row = RowBuilder::open();
    let mut parser = find("fio").unwrap().parser("");
    assert!(!parser.line("fio: this line is not JSON", &mut row));
    assert_eq!(rows_of("fio", text.split_once('\n').unwrap().1), [expected]);
    assert_eq!(find("fio").unwrap().unit("write.clat_ns.mean"), Some("ns"));
    assert_eq!(find("fio").unwrap().unit("read.clat_ns.percentile.99.000000"), Some("ns"));
}

#[test]
fn fio_counts_bytes_in_every_version() {
    for read in [r#""io_bytes": 2"#, r#""io_bytes": 2048, "io_kbytes": 2"#] {
        let rows = rows_of("fio", &format!(r#"{{"jobs": [{{"read": {{{read}}}}}]}}"#));
        assert!(rows[0].split(' ').any(|cell| cell == "read.io_bytes=2048"), "{rows:?}");
    }
}

#[test]
fn reports_that_include_each_other_count_once() {
    let fio = "{\"jobs\": [{\"ctx\": 1}]}\n{\"jobs\": [{\"ctx\": 3}]}";
    assert_eq!(rows_by("fio", "fio --status-interval=1", fio), ["ctx=3"]);
    let perf = "1.000123456,5,,cycles,9,100.00,,\n summary,5,,cycles,9,100.00,,";
    assert_eq!(rows_of("perf", perf), ["cycles=5"]);
}

#[test]
fn documents_may_take_many_lines() {
    let text = "[\n  {\n    \"name\": \"g1\",\n    \"speed\": 0.5,\n    \"knobs\": {\n      \"a\": \"1\"\n    }\n  }\n]\n{\"mode\": \"enforce\"}\n";
    assert_eq!(rows_of("trimtabd", text), ["name=g1 speed=0.5 knobs.a=1", "mode=enforce"]);
    let text = r#"{"results": [
        {"name": "hpl", "variant": "mpi", "metric": "gflops", "value": 9.5, "params": {}},
        {"name": "stream", "variant": "single", "metric": "triad", "value": 1.0, "params": {}},
        {"name": "stream", "variant": "star", "metric": "triad", "value": 2.0, "params": {}},
        {"name": "latency", "variant": "mpi", "metric": "time", "value": 3.0, "params": {"size": 8}},
        {"name": "latency", "variant": "mpi", "metric": "time", "value": null, "params": {"size": 16}}]
}"#;
    let expected = "hpl.gflops=9.5 stream.single.triad=1 stream.star.triad=2 latency.mpi.time.size=8=3";
    assert_eq!(rows_of("trimtab-bench", text), [expected]);
}

#[test]
fn a_pattern_of_the_users() {
    let record = regex::Regex::new(r"([0-9.]+) (MB)/s").unwrap();
    let mut parser = Pattern::new(record, vec!["rate".to_owned(), "unit".to_owned()], None);
    assert_eq!(rows(&mut parser, "10 bytes, 1.5 MB/s\n"), ["rate=1.5 unit=MB"]);
    assert!(!parser.line("no rate", &mut RowBuilder::open()));
}

#[test]
fn a_pattern_finds_whole_numbers() {
    for (record, line, expected) in [
        ("rate ([0-9.]+)", "rate 1.5e+06", "v=1500000"),
        ("rate ([0-9]+)", "rate 13.4k", "v=13.4k"),
        ("rate ([0-9]+).*", "rate 1,900,000 ops", "v=1,900,000"),
        ("([0-9]+)$", "off by -5", "v=-5"),
        ("([0-9]+)$", "node-5", "v=5"),
        ("([0-9]+)$", "half .5", "v=0.5"),
        ("([0-9]+)M .*", "5M 7", "v=5"),
        ("([0-9.]+)", "1:02.5 elapsed", "v=1:02.5"),
        ("(?:^|,)([0-9]+)", "5,6", "v=5"),
        ("([0-9]+)$", "a,5,7", "v=7"),
        ("([0-9.]+)$", "1.5,2.5", "v=2.5"),
        ("cpus ([0-9]+)", "cpus 0,1", "v=0,1"),
        ("size ([0-9]+)", "size 0x1f", "v=0x1f"),
        ("([0-9]+)", "1920x1080", "v=1920"),
        // No record but for how the number is written.
        ("rate ([0-9.]+)$", "rate -5", "v=-5"),
        ("rate ([0-9.]+) MB", "rate 0,5 MB", "v=0,5"),
        ("^([0-9]+) ([a-z]+)$", "12:00:01 begun", ""),
    ] {
        let mut parser = Pattern::new(regex::Regex::new(record).unwrap(), vec!["v".to_owned()], None);
        let mut row = RowBuilder::open();
        parser.line(line, &mut row);
        let cell = row.take().map(|record| match &record.cells[0] {
            Value::Integer(value) => format!("v={value}"),
            Value::Real(value) => format!("v={value}"),
            Value::Text(value) => format!("v={value}"),
            other => format!("{other:?}"),
        });
        assert_eq!(cell.unwrap_or_default(), expected, "{record} of {line}");
    }
}

#[test]
fn what_a_tool_does_not_print_is_not_understood() {
    let mut row = RowBuilder::open();
    for tool in ["vmstat", "mpstat", "perf", "domstats"] {
        assert!(!find(tool).unwrap().parser("").line("segmentation fault", &mut row), "{tool}");
    }
}
