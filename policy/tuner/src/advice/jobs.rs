//! Hints on guests that may be nodes of an MPI job.

use crate::host::Guest;
use crate::sample::{GuestMeta, Origin};
use crate::spin::Coupling;

/// What the samples say about the guest's busy vCPUs, if they say anything.
pub fn spinning(guest: &Guest) -> Option<String> {
    match guest.spin.verdict {
        _ if guest.finding.features.busy_vcpus() < 2 => None,
        Coupling::Unknown => None,
        Coupling::Independent => Some("its busy vCPUs were measured not to spin".to_owned()),
        spins @ Coupling::Spinning(_) => Some(format!(
            "its vCPUs were measured to spin for about {:.0} % of the time in which one of them has no CPU",
            10.0 * (10.0 * spins.loss_apart()).round()
        )),
    }
}

/// Says so if a guest without a mark may be a node of an MPI job, and how to mark it. Worded to follow the guest's name.
pub fn may_be_job(guest: &Guest) -> Option<String> {
    let is_denied = guest.is_marked_independent() || guest.meta.excluded;
    if guest.is_mpi() || is_denied || !guest.finding.role.is_active() {
        return None;
    }
    if !guest.is_always_busy() || !guest.traffic.talks() {
        return None;
    }
    let sign = "never sleeps, and exchanges messages. A job within one guest needs no mark. If this is one of several \
        nodes of an MPI job, give them all one name";
    // A manager's guest has no metadata, or loses it when the manager writes the definition anew.
    if guest.definition.as_ref().is_some_and(|definition| definition.origin != Origin::Libvirt) {
        return Some(format!("{sign} with job = \"NAME\" in a rule on each of their hosts"));
    }
    let job = "<job>NAME</job>";
    let command =
        format!("virsh metadata {} --uri urn:trimtab:guest:1 --key trimtab --live --config", guest.id);
    // `--set` would replace its other settings.
    Some(if *guest.meta == GuestMeta::default() {
        format!("{sign}: {command} --set '<guest>{job}</guest>'")
    } else {
        format!("{sign} by adding {job}: {command} --edit")
    })
}
