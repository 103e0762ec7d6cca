//! The [`Host`] as one process of Trimtab sees it through libvirt, and through the host backend if a manager owns the guests.

use super::host::{Failure, Guest, Host, Shared, Target, id, index};
use crate::libvirt::fake::FakeHypervisor;
use crate::libvirt::held::Change;
use crate::libvirt::lookups::{Definitions, DiskSize, Listed, Lookups, Network, Volume};
use crate::libvirt::moving::{Act, DomainStatus, Migration};
use crate::libvirt::{
    Backend, Found, GuestRef, GuestStats, Hypervisor, LibvirtError, LibvirtEvent, Metadata,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{DiskCopy, Need, Pool};
use trimtab_tuner::control::gang::RESERVATION;
use trimtab_tuner::knob::{Knob, KnobValue};

type Result<T> = std::result::Result<T, LibvirtError>;

/// How long a call waits for an answer that never comes.
const TIMEOUT_MS: u64 = 1_500;

pub(super) struct Connection {
    host: Shared,
    process: u32,
    /// Its calls are those of writes, and not the loop's own queries.
    is_writer: bool,
    /// Answers the calls that have nothing to do with knobs.
    empty: FakeHypervisor,
}

fn timeout(call: &'static str, guest: &Guest) -> LibvirtError {
    LibvirtError::Timeout { call, subject: guest.name.clone(), timeout_ms: TIMEOUT_MS }
}

impl Connection {
    pub(super) fn new(host: &Shared, is_writer: bool) -> Self {
        let process = host.lock().process;
        Self { host: host.clone(), process, is_writer, empty: FakeHypervisor::default() }
    }

    /// Waits for libvirt's next event; `None` once the process has been killed.
    pub(super) async fn event_or_death(&self) -> Option<LibvirtEvent> {
        loop {
            let wake = {
                let mut host = self.host.lock();
                if host.process != self.process {
                    return None;
                }
                if let Some(event) = host.events.pop_first() {
                    return Some(event);
                }
                host.wake.clone()
            };
            wake.notified().await;
        }
    }

    /// A call takes effect at once, and its answer comes after the latency.
    async fn call<T>(&self, answer: impl FnOnce(&mut Host) -> Result<T>) -> Result<T> {
        let answered = {
            let mut host = self.host.lock();
            if self.is_writer && host.process == self.process {
                match host.armed.take() {
                    Some((0, event)) => host.happen(event),
                    other => host.armed = other.map(|(calls, event)| (calls - 1, event)),
                }
            }
            (host.process == self.process).then(|| match host.is_away {
                true => (Err(LibvirtError::Away("cut".to_owned())), Duration::ZERO),
                false => (answer(&mut host), host.latency),
            })
        };
        let Some((answer, mut delay)) = answered else { return std::future::pending().await };
        if matches!(answer, Err(LibvirtError::Timeout { .. })) {
            delay = Duration::from_millis(TIMEOUT_MS);
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        answer
    }

    async fn about<T>(
        &self,
        call: &'static str,
        id: GuestId,
        answer: impl FnOnce(&mut Host, usize) -> Result<T>,
    ) -> Result<T> {
        self.call(|host| {
            let guest = &mut host.guests[index(id)];
            guest.watch.retry_due.take_if(|_| self.is_writer);
            let answer = match (guest.is_running, guest.is_hung) {
                (false, _) => Err(LibvirtError::Gone(guest.name.clone())),
                (true, true) => Err(timeout(call, guest)),
                (true, false) => answer(host, index(id)),
            };
            if matches!(answer, Err(LibvirtError::Timeout { .. })) {
                host.guests[index(id)].watch.unanswered = Some(Instant::now());
            }
            answer
        })
        .await
    }
}

/// Makes a write, unless a fault keeps it from taking effect.
fn write(
    host: &mut Host,
    n: usize,
    target: Target,
    text: &dyn Fn() -> String,
    land: impl FnOnce(&mut Host),
) -> Result<()> {
    host.note_faults();
    let guest = &mut host.guests[n];
    let fault = guest.fault.filter(|it| it.target == target || it.target == Target::Any);
    guest.fault.take_if(|it| it.is_once && fault.is_some());
    let is_missing =
        matches!(target, Target::Knob(knob) if guest.knobs.get(&knob).is_none_or(|it| !it.is_plugged));
    let failure = if (guest.has_job && !guest.is_managed) || is_missing {
        Some(Failure::Refused)
    } else {
        fault.map(|it| it.failure)
    };
    let answer = match failure {
        None => Ok(()),
        Some(Failure::Refused) => {
            Err(LibvirtError::Refused { call: "Set", subject: guest.name.clone(), text: "no".to_owned() })
        }
        Some(_) => Err(timeout("Set", guest)),
    };
    host.findings.log(|| {
        format!("    g{n} <- {}{}", text(), failure.map(|it| format!(": {it:?}")).unwrap_or_default())
    });
    if failure.is_some() {
        host.findings.reach("a write fails");
    }
    if matches!(failure, None | Some(Failure::Landed)) {
        land(host);
    }
    answer
}

impl Hypervisor for Connection {
    async fn guests(&self) -> Result<Vec<GuestRef>> {
        self.call(|host| {
            let running = host.guests.iter().enumerate().filter(|(_, guest)| guest.is_running);
            Ok(running
                .map(|(n, guest)| GuestRef { id: id(n), name: guest.name.clone(), pid: None })
                .collect())
        })
        .await
    }

    async fn bulk_stats(&self) -> Result<Vec<GuestStats>> {
        let stats = |(n, guest): (usize, &Guest)| GuestStats {
            name: guest.name.clone(),
            id: Some(id(n)),
            blocks: (!guest.is_hung).then(Vec::new),
            nets: Some(Vec::new()),
            ..GuestStats::default()
        };
        self.call(|host| {
            Ok(host.guests.iter().enumerate().filter(|(_, it)| it.is_running).map(stats).collect())
        })
        .await
    }

    async fn knobs(&self, id: GuestId) -> Result<BTreeMap<Knob, KnobValue>> {
        self.about("GetVcpuPinInfo", id, |host, n| {
            let guest = &mut host.guests[n];
            if self.is_writer {
                guest.set_checked(true);
            }
            Ok(guest.plugged().map(|(knob, it)| (knob, it.value.clone())).collect())
        })
        .await
    }

    async fn set_knob(&self, change: &Change, _found: &Found) -> Result<()> {
        let step = change.step();
        self.about("Set", step.guest, |host, n| {
            write(host, n, Target::Knob(step.knob), &|| format!("{} = {}", step.knob, step.to), |host| {
                host.trimtab_sets(n, step.knob, &step.to);
                // libvirt does not hear of what the helper does.
                if step.knob != RESERVATION {
                    host.send(LibvirtEvent::Tunable(step.guest));
                }
            })
        })
        .await
    }

    async fn metadata(&self, id: GuestId) -> Result<Metadata> {
        self.about("GetXMLDesc", id, |host, n| {
            let Guest { settings, record, is_managed, is_job_known, .. } = &host.guests[n];
            let settings = (!settings.is_empty()).then(|| format!("<guest>{settings}</guest>"));
            Ok(Metadata {
                settings,
                held: record.clone(),
                manager: is_managed.then_some("OpenStack Nova"),
                backend: if *is_managed { Backend::Host } else { Backend::Libvirt },
                hands_off: is_job_known.then_some("its manager is migrating or saving it"),
                ..Metadata::default()
            })
        })
        .await
    }

    async fn set_held(&self, id: GuestId, xml: &str) -> Result<()> {
        self.about("SetMetadata", id, |host, n| {
            write(host, n, Target::Record, &|| xml.to_owned(), |host| {
                host.trimtab_records(n, xml);
                if !host.guests[n].is_managed {
                    host.send(LibvirtEvent::Metadata(id));
                }
            })
        })
        .await
    }

    async fn job_active(&self, id: GuestId) -> Result<bool> {
        self.about("GetJobStats", id, |host, n| {
            let Guest { has_job, is_managed, .. } = host.guests[n];
            if is_managed && std::mem::replace(&mut host.guests[n].is_job_known, has_job) != has_job {
                host.send(LibvirtEvent::Metadata(id));
            }
            Ok(has_job && !is_managed)
        })
        .await
    }

    async fn polled_ns(&self, id: GuestId) -> Result<Option<u64>> {
        self.about("GetStats", id, |_, _| Ok(None)).await
    }

    async fn shift_period(&self, id: GuestId, _ms: i64) -> Result<()> {
        self.about("SetSchedulerParameters", id, |_, _| Ok(())).await
    }

    async fn domain_status(&self, id: GuestId) -> Result<Option<DomainStatus>> {
        self.empty.domain_status(id).await
    }

    async fn migrate(&self, id: GuestId, migration: &Migration) -> Result<()> {
        self.empty.migrate(id, migration).await
    }

    async fn act(&self, id: GuestId, act: Act) -> Result<()> {
        self.empty.act(id, act).await
    }

    async fn may_act(&self) -> bool {
        false
    }

    async fn next_event(&self) -> LibvirtEvent {
        match self.event_or_death().await {
            Some(event) => event,
            None => std::future::pending().await,
        }
    }
}

macro_rules! from_the_empty_host {
    ($($call:ident($($argument:ident: $kind:ty),*) -> $answer:ty;)+) => {$(
        async fn $call(&self, $($argument: $kind),*) -> Result<$answer> {
            self.empty.$call($($argument),*).await
        }
    )+};
}

impl Lookups for Connection {
    from_the_empty_host! {
        versions() -> (u64, u64);
        list(which: Listed) -> Vec<GuestId>;
        named(name: &str) -> Option<GuestId>;
        definitions(id: GuestId) -> Option<Definitions>;
        export(id: GuestId) -> String;
        disk_sizes(id: GuestId) -> BTreeMap<String, DiskSize>;
        networks() -> Vec<Network>;
        has(need: &Need) -> bool;
        pools() -> Vec<Pool>;
        refresh(pool: &str) -> ();
        volume_path(pool: &str, name: &str) -> Option<String>;
        volume(path: &str) -> Option<Volume>;
        volumes(pool: &str) -> Vec<Volume>;
        create_volume(copy: &DiskCopy) -> ();
        delete_volume(path: &str) -> ();
    }
}
