//! Jobs outlive Trimtab's services and an upgrade. What does end them lets their files be fetched first.

use super::{SOON, Shared, hosts, packages};
use std::fs;
use std::process::Child;
use std::thread::sleep;
use std::time::Duration;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::{Daemon, live, promise_eq};

const OUTAGE: Duration = Duration::from_secs(305);
/// Its last words come too late for any periodic copy.
const JOB: &str = r#"sh -c 'last() { hostname > result.$(hostname); echo done; exit 0; }; trap last TERM
    echo begun | tee /tmp/begun; until [ -e /tmp/finish ]; do sleep 3 & wait; done; last'"#;
const LINK: &str = "trimtab-link.socket trimtab-link@*";

/// An attached job on two hosts, without `--for`.
struct Job<'a> {
    shared: &'a Shared,
    host: usize,
    run: Child,
}

impl<'a> Job<'a> {
    fn start(shared: &'a Shared, host: usize) -> Self {
        let work = shared.site.work().display();
        shared.root(host, &format!("install -d -o first {work}/out"));
        let line =
            format!("cd {work}/out; exec trimtab-vc run -n 2 --mem 128M --name job{host} --out . -- {JOB}");
        let run = shared.command(host, "first", &format!("{line} > said{host} 2>&1")).spawn().unwrap();
        Self { shared, host, run }
    }

    fn begun(self) -> Self {
        let has_begun =
            || Some(self.said()).filter(|it| it.matches("begun").count() == 2).ok_or_else(|| self.said());
        wait_for("both ranks", 10 * SOON, has_begun).unwrap();
        self
    }

    fn said(&self) -> String {
        read(self.shared, &format!("said{}", self.host))
    }

    #[track_caller]
    fn ends_with(mut self, status: i32) {
        let ended = wait_for("its end", 3 * SOON, || self.run.try_wait().unwrap().ok_or_else(String::new));
        assert_eq!(ended.ok().and_then(|it| it.code()), Some(status), "{}", self.said());
        for node in (1..=2).map(|node| format!("job{}-{node}", self.host)) {
            promise_eq!(
                read(self.shared, &format!("job{}-1/result.{node}", self.host)).trim(),
                node,
                "{}",
                self.said()
            );
        }
    }
}

fn read(shared: &Shared, file: &str) -> String {
    fs::read_to_string(shared.site.work().join("out").join(file)).unwrap_or_default()
}

/// Each host coordinates one job and has a node of the other, so that each outage is tried in both roles.
#[test]
fn long_jobs_outlive_an_upgrade_and_five_minutes_without_each_service() {
    let shared = Shared::set_up(live!(hosts()), "");
    let [daemon, _, _, package] = packages(&shared.site).map(|it| it.display().to_string());
    // At the same time, since a host whose guests wait for CPUs takes no more.
    let mut jobs = [0, 1].map(|host| Job::start(&shared, host)).map(Job::begun);
    let mut go_on = |after: &str| {
        sleep(SOON / 4);
        for job in &mut jobs {
            assert_eq!(job.run.try_wait().unwrap(), None, "after {after}: {}", job.said());
            let listed = shared.root(job.host, "trimtab-vc ls");
            assert!(listed.contains("ready"), "after {after}: {listed}");
        }
        promise_eq!(shared.site.guests(), [2, 2], "after {after}");
        println!("the jobs run after {after}");
    };
    go_on("their start");

    // As when dbus-daemon and systemd-machined wait for each other.
    shared.root(
        1,
        &format!(
            "bus=$(systemctl show --value -p MainPID dbus); kill -STOP $bus; (sleep 90; kill -CONT $bus) &
         dpkg --force-unsafe-io --no-triggers --install {package} {daemon}; wait"
        ),
    );
    go_on("an upgrade with a bus that hangs");

    let without = |services: [String; 2], libvirt_host: usize| {
        let all = || services.iter().enumerate().filter(|(_, units)| !units.is_empty());
        all().for_each(|(host, units)| _ = shared.root(host, &format!("set -f; systemctl stop {units}")));
        shared.site.host(libvirt_host).stop(Daemon::LibvirtDbus).unwrap();
        sleep(OUTAGE);
        shared.site.host(libvirt_host).start_daemon(Daemon::LibvirtDbus).unwrap();
        all().for_each(|(host, _)| {
            _ = shared.root(host, "systemctl start trimtab-link.socket trimtabd trimtab-vcd");
        });
    };
    without([format!("trimtabd trimtab-libvirt-dbus {LINK}"), LINK.to_owned()], 0);
    go_on("trimtabd and trimtab-link");
    without([String::new(), "trimtab-vcd trimtab-libvirt-dbus".to_owned()], 1);
    go_on("trimtab-vcd");

    for job in jobs {
        for node in 1..=2 {
            let finish = format!("trimtab-vc ssh job{0} --node job{0}-{node} -- touch /tmp/finish", job.host);
            // The job may end, and its cluster with it, before this command does.
            shared.run(job.host, "first", &finish);
        }
        job.ends_with(0);
    }
    wait_for("no node", SOON, || (shared.site.guests() == [0, 0]).then_some(()).ok_or_else(String::new))
        .unwrap();
}

#[test]
fn live_files_are_fetched_before_the_package_is_removed_or_the_host_shuts_down() {
    let shared = Shared::set_up(live!(hosts()), "");
    let job = Job::start(&shared, 0).begun();
    shared.root(1, "systemctl stop trimtab-vcd");
    assert_eq!(shared.site.guests(), [1, 1]);
    shared.root(1, "dpkg --force-unsafe-io --no-triggers --remove trimtab-vc");
    job.ends_with(125);
    assert_eq!(shared.site.guests(), [0, 0]);

    // Its keeper is in a login session, which systemd ends at a shutdown.
    let (work, session) =
        (shared.site.work().display(), "systemd-run --scope --unit session-7 runuser -u first --");
    shared.root(0, &format!(
        "cd {work}/out; {session} trimtab-vc run -n 1 --mem 128M --name last --detach --out . -- {JOB} < /dev/null"
    ));
    shared.until("its rank", "first", "trimtab-vc ssh last -- test -e /tmp/begun && echo found", "found\n");
    // As poweroff.target, but systemd stays.
    shared.root(0, "printf '%s\\n' [Unit] DefaultDependencies=no Requires=shutdown.target After=shutdown.target > /run/systemd/system/off.target
        systemctl start --job-mode=replace-irreversibly off.target");
    promise_eq!(read(&shared, "last-1/result.last-1"), "last-1\n", "{}", read(&shared, "last.err"));
}
