//! 200 clients of a user without any right repeat the calls that are open to her, beside a job of one user and the starts of another.

use super::{SOON, Shared, hosts, said};
use std::process::Stdio;
use std::time::Instant;
use trimtab_tests::{live, promise_eq};

/// Two ranks that write a line each second, until they are told to stop.
const JOB: &str = "trimtab-vc run -n 2 --mem 128M --name job -- sh -c 'touch /tmp/runs; until [ -e /tmp/stop ]; do echo step; sleep 1; done'";

/// The most memory that each service on the first host has ever had.
fn peaks_mib(shared: &Shared) -> Vec<f64> {
    let peak = |pid| shared.root(0, &format!("awk '/^VmHWM/ {{ print $2 / 1024 }}' /proc/{pid}/status"));
    shared.pids().split_whitespace().map(|pid| peak(pid).trim().parse().unwrap()).collect()
}

/// The seconds until `up` has succeeded. A host whose guests have had to wait for CPUs declines for a while.
fn up_s(shared: &Shared) -> f64 {
    let begin = Instant::now();
    shared.until("a cluster", "second", "trimtab-vc up other -n 1 --mem 128M", "Log in");
    let seconds = begin.elapsed().as_secs_f64();
    shared.ok("second", "trimtab-vc down other");
    seconds
}

#[test]
fn long_a_flood_of_calls_harms_no_job_and_hardly_delays_a_start() {
    let shared = Shared::set_up(live!(hosts()), "");
    let job = shared.command(0, "first", JOB).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    shared.until("the job", "first", "trimtab-vc ssh job -- ls /tmp", "runs");
    assert_eq!(shared.site.guests(), [1, 1]);
    // Until the boot of the job's nodes no longer counts.
    up_s(&shared);
    let calm_s = (up_s(&shared) + up_s(&shared)) / 2.0;
    let (pids, before_mib) = (shared.pids(), peaks_mib(&shared));
    // Ten times the larger of the two limits.
    let refusal_s = shared.refusal_s(10 * (64 << 10));
    shared.refusal_s(31_000_000);

    // In the slice of a login.
    let mut flood = shared.site.host(0).command("systemd-run");
    flood.args(["--quiet", "--pipe", "--slice=user.slice", "--uid=guest"]).arg(shared.scenario());
    flood.args(["calls", "repeat", "200", &SOON.as_secs().to_string(), "job"]);
    let (begin, flood) = (Instant::now(), flood.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let mut times_s = Vec::new();
    while begin.elapsed() < SOON * 2 / 3 {
        times_s.push(up_s(&shared));
    }
    let counts = said(&flood.wait_with_output().unwrap());
    let growth_mib =
        peaks_mib(&shared).iter().zip(before_mib).map(|(now, then)| now - then).fold(0.0, f64::max);
    let ratio = times_s.iter().fold(0.0, |most: f64, it| most.max(*it)) / calm_s;
    println!("calls answered and refused: {counts}up: {calm_s:.1} s, then {times_s:.1?}, ratio {ratio:.2}");
    println!("memory grew by {growth_mib:.1} MiB; a large request was refused in {refusal_s} s");

    promise_eq!(shared.pids(), pids);
    // The job's cluster may be gone before the second command has ended.
    shared.run(
        0,
        "first",
        "for node in job-2 job-1; do trimtab-vc ssh job --node $node -- touch /tmp/stop; done",
    );
    let ended = job.wait_with_output().unwrap();
    promise_eq!(ended.status.success(), true, "{}", said(&ended));
    assert!(said(&ended).matches("step").count() as u64 > SOON.as_secs());
    assert!(!counts.trim().ends_with(" 0") && ratio <= 2.0 && growth_mib <= 64.0 && refusal_s <= 0.1);
}
