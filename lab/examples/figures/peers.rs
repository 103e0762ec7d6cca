//! 100 small jobs, one after the other: trimtab-lab over ssh, ReFrame and JUBE on this machine, in turns.

use crate::rig::Rig;
use crate::sshd::sshd;
use std::path::Path;
use std::process::Command;
use trimtab_stats::row::Bound::{AtMost, Reported};
use trimtab_stats::row::Row;

const PAIRS: usize = 3;

const OURS: &str = r#"
[nodes]
far = { command = "ssh -F config node env TRIMTAB_LAB_LOCK_DIR=$PWD XDG_CACHE_HOME=$PWD/remote sh" }
[factors]
n = [NUMBERS]
[[run]]
command = "echo {{ n }}"
record = "([0-9]+)"
columns = ["n"]
[repeat]
times = 1
[measure]
n = "output.n"
"#;

const REFRAME: &str = r"
import reframe as rfm
import reframe.utility.sanity as sn

@rfm.simple_test
class Small(rfm.RunOnlyRegressionTest):
    n = parameter(range(100))
    valid_systems = ['*']
    valid_prog_environs = ['*']
    executable = 'echo'

    @run_before('run')
    def say(self):
        self.executable_opts = [str(self.n)]

    @sanity_function
    def said(self):
        return sn.assert_found(str(self.n), self.stdout)
";

const JUBE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<jube>
  <benchmark name="small" outpath="small">
    <parameterset name="numbers"><parameter name="n" type="int">NUMBERS</parameter></parameterset>
    <step name="say"><use>numbers</use><do>echo $n</do></step>
  </benchmark>
</jube>
"#;

pub(crate) fn small_jobs(reframe: Option<&Path>, jube: Option<&Path>) -> Vec<Row> {
    let numbers = (0..100).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
    let rig = Rig::new(&OURS.replace("NUMBERS", &numbers));
    std::fs::write(rig.path("small.py"), REFRAME).expect("written");
    std::fs::write(rig.path("small.xml"), JUBE.replace("NUMBERS", &numbers)).expect("written");
    let _sshd = sshd(&rig.path(""));
    let other = |program: &Path, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments);
        rig.in_here(&mut command);
        rig.time(command).seconds
    };
    let (mut labs, mut frames, mut jubes) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..PAIRS {
        labs.push(rig.time(rig.lab(&["run", "x.toml"])).seconds);
        frames
            .extend(reframe.map(|program| other(program, &["-c", "small.py", "--exec-policy=serial", "-r"])));
        jubes.extend(jube.map(|program| other(program, &["run", "small.xml"])));
    }
    let median = |values: &[f64]| trimtab_stats::sample::median(values);
    let mine = median(&labs).unwrap_or(f64::NAN);
    let mut rows = vec![Row::new("100 small jobs over ssh, stored", mine, Reported, "s")];
    let peers = [("ReFrame", &frames, 1.0 / 25.0), ("JUBE", &jubes, 1.0 / 5.0)];
    for (name, seconds, bound) in peers {
        let Some(theirs) = median(seconds) else {
            println!("{name} was not given: not compared");
            continue;
        };
        rows.push(Row::new(format!("the same by {name}, on this machine"), theirs, Reported, "s"));
        rows.push(Row::new(
            format!("100 small jobs, time to that of {name}"),
            mine / theirs,
            AtMost(bound),
            "1",
        ));
    }
    rows
}
