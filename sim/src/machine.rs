//! The physical machine as its daemon's jobs reach it: the state file, logind and the signals that wake it.

use crate::agenda::{Life, What};
use crate::invariants;
use crate::state::Site;
use trimtab_cluster::controller::Event;
use trimtab_cluster::machine::{Job, MachineEvent};

pub(crate) fn work(site: &mut Site, life: Life, job: Job) {
    let host = &mut site.hosts[life.host];
    let result = match job {
        Job::Save(saved) => return host.disk.saved = *saved,
        Job::RunChecks(_) => MachineEvent::Checks(Vec::new(), Vec::new()),
        Job::AskLogind => MachineEvent::Inhibitor(host.inhibitor.clone()),
        Job::PowerOff => {
            invariants::before_switching_off(site, life.host);
            return site.agenda.after_ms(50, What::Shutdown(life.host));
        }
        Job::Wake(name) => {
            if let Some(to) = site.hosts.iter().position(|host| host.name == name) {
                signal(site, to);
            }
            MachineEvent::Woke(None)
        }
    };
    site.agenda.tell(10, life, Event::Machine(result));
}

/// Why the machine stays on although its daemon asks to switch it off.
pub(crate) fn refusal(site: &Site, at: usize) -> Option<String> {
    let host = &site.hosts[at];
    let has_guests = !host.has_libvirt() || !host.domains.is_empty();
    host.inhibitor.clone().or_else(|| has_guests.then(|| "a guest has started".to_owned()))
}

/// A magic packet or a wake command reaches a host. One that is still shutting down misses it.
pub(crate) fn signal(site: &mut Site, at: usize) {
    let host = &mut site.hosts[at];
    if let Some(ms) = host.wake_ms.filter(|_| !host.is_on && !host.is_booting) {
        host.is_booting = true;
        site.agenda.after_ms(ms, What::Boot(at));
    }
}
