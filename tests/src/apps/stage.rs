//! A running mix on a host of its own, with a daemon in its default configuration. It is measured in phases.

use super::alone;
use super::app::App;
use super::gains::{Figures, Measured, Speed};
use super::image::Image;
use super::log::{Log, Moment, unix_s};
use super::mix::{Member, Mix};
use super::qemu::{Knobs, Sample};
use super::tenant::Tenant;
use crate::managers::{Manager, Platform};
use crate::scenario::others::{BUSY_CPUS, Others};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, nbd, report, rig};
use crate::testbed::util::mkdir;
use crate::trimtab::{HeldBack, PROGRAMS, Start, Trimtab};
use crate::{Error, Process, Site};
use serde::Deserialize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use trimtab_stats::sample::mean;
use trimtab_stats::text::short;

/// What the disk of the guests with fio delivers.
pub(super) const DISK_BYTES_PER_S: u64 = 20 << 20;
/// Time for caches to fill, qemu's translations among them.
const WARM_UP: Duration = Duration::from_secs(6);
/// The daemon is asked for a job's speed this seldom, since asking takes CPU time from the guests.
const ASK_S: u32 = 5;
/// The phase in the log of time that is not measured.
const BETWEEN: &str = "-";

/// A running mix.
pub(super) struct Stage<'a> {
    pub(super) mix: Mix,
    pub(super) progress: &'a Progress,
    /// The directory of its logs.
    pub(super) out: PathBuf,
    /// Each guest's knobs at the start.
    pub(super) untouched: Vec<Knobs>,
    /// Each [measurement](alone::measure) of the first guest alone.
    pub(super) alone: Vec<f64>,
    tenants: Vec<Tenant>,
    log: Log,
    /// The figures of each phase so far, and what `trimtabctl guests` has shown after it.
    guests: String,
    recorder: Process,
    pub(super) trimtab: Trimtab,
    disk: Option<Process>,
    pub(super) site: Site,
}

impl<'a> Stage<'a> {
    /// Returns once every application works. The daemon starts last, in `observe`, and so has never seen a guest run alone.
    pub(super) fn start(
        mix: Mix,
        image: &Image,
        programs: Option<&Path>,
        platform: Platform,
        out: &Path,
        progress: &'a Progress,
    ) -> Result<Self> {
        let out = std::path::absolute(out).map_err(Error::io(out.display().to_string()))?;
        mkdir(&out)?;
        let log = Log::create(&out.join("seconds.tsv"))?;
        progress.step(format!("{}: starting a private libvirt host and its guests", mix.name()));
        let site = platform.site().cpus(&rig::cpus()?).programs(programs).start()?;
        let (host, members) = (site.host(0), mix.members());
        let serve = || nbd::serve(host, "rate", &[&format!("rate={}", 8 * DISK_BYTES_PER_S)]);
        let disk = members.iter().any(|member| member.app.is_disk_bound()).then(serve).transpose()?;
        let mut manager = Manager::start(platform, host)?;
        let tenants = members.iter().map(|member| Tenant::boot(host, &mut manager, *member, image, &out));
        let mut tenants = tenants.collect::<crate::Result<Vec<_>>>()?;
        progress.step(format!("{}: starting the applications", mix.name()));
        // Guests that take any CPU time would slow down the start of the others.
        for is_late in [false, true] {
            let is_due = |it: &Tenant| (it.member.app.is_batch() || it.member.app.is_busy()) == is_late;
            let now = Instant::now();
            tenants.iter_mut().filter(|it| is_due(it)).try_for_each(Tenant::launch)?;
            tenants.iter().filter(|it| is_due(it)).try_for_each(|tenant| tenant.wait_past(now))?;
        }
        let untouched = knobs(&tenants)?;
        let alone =
            Vec::from_iter(mix.alone_s().map(|seconds| alone::measure(&tenants, seconds)).transpose()?);
        let mut start = Start::mode("observe");
        start.log = std::env::var("TRIMTAB_LOG").unwrap_or(start.log);
        let trimtab = Trimtab::start(host, &start)?;
        let mut record = host.command(format!("{PROGRAMS}/trimtabctl"));
        record.args(["record", "--force", "--for", "24h"]).arg(out.join("host.rec"));
        let recorder = host.spawn(record, &host.dir().join("log/record.out"))?;
        std::thread::sleep(WARM_UP);
        progress.step(format!("{}: running, with logs in {}", mix.name(), out.display()));
        Ok(Self {
            mix,
            progress,
            out,
            untouched,
            alone,
            tenants,
            log,
            guests: String::new(),
            recorder,
            trimtab,
            disk,
            site,
        })
    }

    /// Measures from now on for some seconds, and prints the figures.
    pub(super) fn measure(&mut self, name: &str, seconds: u32) -> Result<Figures> {
        self.measure_until(name, |_, second| Ok(second >= seconds))
    }

    /// The same until `is_over`, which is asked after each second.
    pub(super) fn measure_until(
        &mut self,
        name: &str,
        mut is_over: impl FnMut(&Self, u32) -> Result<bool>,
    ) -> Result<Figures> {
        let first = self.log.sample(&self.tenants, BETWEEN)?;
        let others = Others::watch(self.site.host(0))?;
        let (mut second, mut turned) = (0, 0);
        let (mut shown, mut asked) = (Vec::new(), first.at);
        let last = loop {
            second += 1;
            std::thread::sleep(Duration::from_secs(second.into()).saturating_sub(first.at.elapsed()));
            let now = self.log.sample(&self.tenants, name)?;
            turned += u32::from(now.guests.iter().map(|guest| &guest.knobs).ne(&self.untouched));
            let is_last = is_over(self, second)?;
            if self.tenants[0].member.app.is_job() && (is_last || second % ASK_S == 0) {
                shown.extend(self.shown_speed()?.map(|speed| (asked..now.at, speed)));
                asked = now.at;
            }
            if is_last {
                break now;
            }
        };
        let busy = others.taken().filter(|cpus| *cpus > BUSY_CPUS);
        let guests = self.trimtab.ctl(&["guests"])?;
        self.tenants.iter().try_for_each(|tenant| tenant.wait_past(last.at))?;
        let mut phase = self.figures(&first, &last);
        phase[0].speed = speed(&self.tenants[0], &shown);
        let each =
            self.tenants.iter().zip(&phase).map(|(tenant, it)| describe(tenant, it, &(first.at..last.at)));
        let mut line = format!("{} {name:<12}{}", self.mix.name(), each.collect::<String>());
        line += &format!(" CPU knobs turned in {turned} of {second} s");
        line.extend(busy.map(|cpus| format!("; other programs took {cpus:.1} CPUs")));
        self.progress.say(&line);
        self.guests += &format!("{line}\n{guests}\n");
        Ok(phase)
    }

    fn figures(&self, first: &Moment, last: &Moment) -> Figures {
        let (span, seconds) = (first.at..last.at, (last.at - first.at).as_secs_f64());
        let each = self.tenants.iter().zip(first.guests.iter().zip(&last.guests));
        let measured = |(tenant, (was, is)): (&Tenant, (&Sample, &Sample))| {
            // In whole rounds, each stage of a workflow has had half of the time.
            let in_stage =
                |figure: f64| if tenant.member.app == App::Workflow { 2.0 * figure } else { figure };
            Measured {
                figure: tenant.figure(&span).map(in_stage),
                second: tenant.second(&span).map(in_stage),
                cpus: (is.cpu_s - was.cpu_s) / seconds,
                speed: None,
            }
        };
        each.map(measured).collect()
    }

    /// The first guest's speed as `trimtabctl guests` has it.
    fn shown_speed(&self) -> Result<Option<f64>> {
        #[derive(Deserialize)]
        struct Listed {
            name: String,
            speed: Option<f64>,
        }
        let all: Vec<Listed> = self.trimtab.json(&["guests"])?;
        Ok(all
            .into_iter()
            .find(|it| it.name.rsplit('/').next() == Some(self.tenants[0].member.name))
            .and_then(|it| it.speed))
    }

    /// Measures the first guest alone once more, if the mix needs that. No phase under `enforce` may follow.
    pub(super) fn measure_alone(&mut self) -> Result<()> {
        let Some(seconds) = self.mix.alone_s() else { return Ok(()) };
        self.alone.push(alone::measure(&self.tenants, seconds)?);
        let (first, all) = (self.tenants[0].member, self.alone.iter().map(|figure| short(*figure)));
        let unit = if first.app.is_service() { "ms p99" } else { first.app.unit() };
        let all = all.collect::<Vec<_>>().join(" and ");
        let line = format!("{} {:<12} {} {all} {unit}", self.mix.name(), "alone", first.name);
        self.progress.say(&line);
        self.guests += &format!("{line}\n\n");
        Ok(())
    }

    /// What the daemon says holds each guest back.
    pub(super) fn held_back(&self) -> crate::Result<Vec<HeldBack>> {
        self.tenants.iter().map(|tenant| self.trimtab.held_back(tenant.guest.uuid())).collect()
    }

    /// Each guest's knobs.
    pub(super) fn knobs(&self) -> Result<Vec<Knobs>> {
        knobs(&self.tenants)
    }

    /// Sets each guest's knobs as an admin would.
    pub(super) fn set(&self, wanted: &[Knobs]) -> Result<()> {
        for (tenant, wanted) in self.tenants.iter().zip(wanted) {
            if tenant.sample()?.knobs != *wanted {
                // A thread with a reservation cannot be pinned.
                tenant.reserve(None)?;
                self.site.host(0).virsh(&[&wanted.commands(tenant.guest.uuid()).join("; ")])?;
                tenant.reserve(wanted.reservation)?;
            }
        }
        // virsh reports only on the last of its commands.
        match self.knobs()? {
            found if found == wanted => Ok(()),
            found => Err(Error::Guest(format!("the knobs are {found:?}, not {wanted:?}")).into()),
        }
    }

    /// Does some work, then saves the logs and takes the host down, even if the work has failed.
    pub(super) fn play<T>(mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = work(&mut self);
        let saved = self.save();
        drop((self.tenants, self.recorder, self.trimtab, self.disk));
        let (result, ()) = (result?, saved?);
        self.site.down()?;
        Ok(result)
    }

    fn save(&mut self) -> Result<()> {
        let write = |name: &str, text: &str| report::write(&self.out.join(name), text);
        write("trimtabd.log", &self.trimtab.log())?;
        write("guests.txt", &self.guests)?;
        for tenant in &self.tenants {
            let line = |(at, value): &(Instant, f64)| format!("{:.3}\t{value:.2}\n", unix_s(*at));
            let lines: String = tenant.reports.all().iter().map(line).collect();
            write(&format!("{}.tsv", tenant.member.name), &lines)?;
        }
        let ask = |words: &[&str]| self.trimtab.ctl(words).map(|answer| answer + "\n");
        write("decisions.txt", &ask(&["decisions", "-n", "1000"])?)?;
        write("notes.txt", &ask(&["notes", "-n", "1000"])?)?;
        let decisions = self.trimtab.decisions()?;
        let explained = decisions.iter().rev().map(|decision| ask(&["explain", &decision.id.to_string()]));
        write("explain.txt", &explained.collect::<crate::Result<String>>()?)?;
        let each = self.tenants.iter().map(|tenant| ask(&["guest", tenant.guest.uuid()]));
        write("guest.txt", &each.collect::<crate::Result<String>>()?)?;
        if !self.recorder.stop().is_ok_and(|status| status.success()) {
            self.progress.say(&format!("The recording is not complete: {}", self.recorder.output()));
        }
        self.log.sample(&self.tenants, BETWEEN)?;
        Ok(())
    }
}

/// Compares the speeds that were shown with the job's work in the spans before them. A workflow counts only in its spinning stage.
fn speed(job: &Tenant, shown: &[(Range<Instant>, f64)]) -> Option<Speed> {
    let steady = shown.iter().filter(|(span, _)| !job.has_packed(span));
    let (shown, rates): (Vec<f64>, Vec<f64>) =
        steady.filter_map(|(span, speed)| Some((*speed, job.reports.rate(span)?))).unzip();
    Some(Speed { shown: mean(&shown)?, rate: mean(&rates)? })
}

/// A guest's part of the line that is printed after a phase.
fn describe(tenant: &Tenant, measured: &Measured, span: &Range<Instant>) -> String {
    let Member { name, app, .. } = tenant.member;
    let number = |figure: Option<f64>| figure.map_or_else(|| "no".to_owned(), short);
    let mut text = format!(" {name} {} {}", number(measured.figure), app.unit());
    text.extend(app.second().map(|(_, unit)| format!(", {} {unit}", number(measured.second))));
    text += &format!(" ({:.2} CPUs", measured.cpus);
    text.extend(tenant.logged.rate(span).map(|rate| format!(", {rate:.1} log lines/s")));
    text.extend(measured.speed.map(|speed| format!(", shown speed {:.2}", speed.shown)));
    text + ");"
}

fn knobs(tenants: &[Tenant]) -> Result<Vec<Knobs>> {
    tenants.iter().map(|tenant| Ok(tenant.sample()?.knobs)).collect()
}
