//! `trimtabctl guests` and `trimtabctl guest`.

use crate::exit::Failure;
use crate::output::{Output, Style};
use crate::table::{Align, Cell, Table};
use crate::text::{figure, knob_value, mb_per_s, number, or_absent, percent};
use crate::{decisions, gains, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use trimtab_client::proxy::Error;
use trimtab_client::records::states::{Bottleneck, GuestState};
use trimtab_client::records::{DecisionRecord, GuestRecord, LostRecord, MemoryRecord};
use trimtab_client::{Client, ClientError, HistoryQuery};

/// How many decisions `guest` shows.
const RECENT: u32 = 5;

/// Prints the table of guests.
pub(crate) async fn list(client: &Client, output: &Output) -> Result<(), Failure> {
    let mut guests = client.guests().await?;
    let mut figures = match client.read(client.manager().figures()).await {
        Err(ClientError::Daemon(Error::NotAuthorized(_))) => BTreeMap::new(),
        figures => figures?,
    };
    guests.iter_mut().for_each(|guest| guest.figure = figures.remove(&guest.uuid));
    let json: Vec<_> = guests.iter().map(json::guest).collect();
    let status = client.status().await?;
    output.print(&json, |output| match guests.is_empty() {
        true if !status.lacks_libvirt() => "No guests.".to_owned(),
        true => format!("No guests are known yet (libvirt: {}).", status.libvirt),
        false => table(&guests).render(output),
    })
}

fn table(guests: &[GuestRecord]) -> Table {
    use Align::{Left, Right};
    let mut table = Table::new(&[
        ("NAME", Left),
        ("STATE", Left),
        ("VCPUS", Right),
        ("WEIGHT", Right),
        ("CPU", Right),
        ("RUN-DELAY %", Right),
        ("WAIT ms", Right),
        ("SPEED %", Right),
        ("~REMOTE %", Right),
        ("~SHARED %", Right),
        ("~USED MiB", Right),
        ("~COLD MiB", Right),
        ("SWAP MiB", Right),
        ("READ MB/s", Right),
        ("WRITE MB/s", Right),
        ("RECV MB/s", Right),
        ("SEND MB/s", Right),
        ("BOTTLENECK", Left),
        ("NOT TUNED", Left),
    ]);
    for g in guests {
        let mib = |of: fn(&MemoryRecord) -> Option<u64>| or_absent(g.memory.as_ref().and_then(of)).into();
        table.row(vec![
            g.name.as_str().into(),
            Cell::styled(g.state.as_str(), (g.state() != Some(GuestState::Running)).then_some(Style::Yellow)),
            or_absent(g.vcpus).into(),
            g.weight.to_string().into(),
            number(g.cpu_cores, 2).into(),
            percent(g.run_delay).into(),
            number(g.wait_per_slice_ms, 2).into(),
            percent(g.speed).into(),
            percent(g.remote_memory).into(),
            percent(g.shared_cores).into(),
            mib(|it| it.working_set_mib),
            mib(|it| it.cold_mib),
            mib(|it| it.swapped_mib),
            mb_per_s(g.read_bytes_per_s).into(),
            mb_per_s(g.write_bytes_per_s).into(),
            mb_per_s(g.received_bytes_per_s).into(),
            mb_per_s(g.sent_bytes_per_s).into(),
            Cell::styled(
                g.bottleneck.as_str(),
                (g.bottleneck() != Some(Bottleneck::None)).then_some(Style::Yellow),
            ),
            or_absent(g.not_tuned.as_deref()).into(),
        ]);
    }
    table
}

/// Prints everything about one guest.
pub(crate) async fn show(client: &Client, output: &Output, name: &str) -> Result<(), Failure> {
    let guest = client.guest(name).await?;
    let counters = client.read(client.manager().counters(&guest.uuid)).await?;
    if output.json {
        let details = serde_json::json!({ "why_nothing": guest.why_nothing, "counters": counters });
        return output.print(&json::merge(json::guest(&guest), details), |_| String::new());
    }
    let query = HistoryQuery { guest: Some(&guest.uuid), since: None, limit: RECENT };
    let recent = client.decisions(query).await?;
    output.print(&(), |output| render(&guest, &counters, &recent, output))
}

/// Who owns the guest, and what cannot be tuned there.
fn platform(g: &GuestRecord) -> String {
    let mut text = or_absent(g.platform.clone());
    text.extend(g.alias.iter().map(|alias| format!(" ({alias})")));
    text.extend(
        g.untunable.iter().map(|families| format!("; tuned on the host, without {}", families.join(", "))),
    );
    text
}

/// The lines at the top of `guest`, each with its label.
fn summary(g: &GuestRecord, counters: &BTreeMap<String, f64>) -> Vec<(&'static str, String)> {
    let gain = g.gain.as_ref().map(|it| gains::describe(it).join(&format!("\n{:14}", "")));
    vec![
        ("UUID", g.uuid.clone()),
        ("Platform", platform(g)),
        ("State", g.state.clone()),
        ("Process", or_absent(g.pid)),
        ("vCPUs", or_absent(g.vcpus)),
        ("Weight", g.weight.to_string()),
        (
            "Job",
            or_absent(
                [&g.job, &g.job_state]
                    .into_iter()
                    .flatten()
                    .cloned()
                    .reduce(|job, state| format!("{job}: {state}")),
            ),
        ),
        ("CPU", format!("{} CPUs", number(g.cpu_cores, 2))),
        ("CPU time", cpu_time(counters)),
        ("Run delay", format!("{} % of the CPU time it wanted", percent(g.run_delay))),
        (
            "Wait",
            or_absent(g.wait_per_slice_ms.map(|ms| format!("{ms:.2} ms for a CPU before each time slice"))),
        ),
        ("Wait p99", tail(g)),
        ("Target", or_absent(g.latency_target_ms.map(|ms| target(ms, g.wait_p99_ms)))),
        (
            "Disks",
            format!(
                "{} MB/s read, {} MB/s written",
                mb_per_s(g.read_bytes_per_s),
                mb_per_s(g.write_bytes_per_s)
            ),
        ),
        (
            "Network",
            format!(
                "{} MB/s received, {} MB/s sent",
                mb_per_s(g.received_bytes_per_s),
                mb_per_s(g.sent_bytes_per_s)
            ),
        ),
        ("Memory", or_absent(g.memory.as_ref().map(memory))),
        ("Speed", speed(g)),
        ("Figure", or_absent(g.figure.as_ref().map(crate::figure::describe))),
        ("Loses", or_absent(g.lost.as_ref().map(|lost| losses(lost, g.speed.is_some())))),
        ("Locality", locality(g, counters)),
        ("Bottleneck", g.bottleneck.clone()),
        ("Gain", gain.unwrap_or_else(|| "no trial has measured it".to_owned())),
        ("Profile", g.profile.clone()),
        ("Unusual", g.anomaly.clone().unwrap_or_else(|| "nothing".to_owned())),
        ("Not tuned", g.not_tuned.clone().unwrap_or_else(|| "-".to_owned())),
    ]
}

fn render(
    g: &GuestRecord,
    counters: &BTreeMap<String, f64>,
    recent: &[DecisionRecord],
    output: &Output,
) -> String {
    let heading = |text: &str| output.paint(Style::Bold, text);
    let mut text = format!("{}\n", heading(&g.name));
    // If there is a reason why Trimtab is doing nothing for this guest, put it first, where it cannot be missed.
    text.extend(g.why_nothing.iter().map(|why| format!("{why}\n")));
    for (name, value) in summary(g, counters) {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{name:>12}: {value}");
    }
    if !g.knobs.is_empty() {
        text.push('\n');
        let mut knobs =
            Table::new(&[("KNOB", Align::Left), ("VALUE", Align::Left), ("ORIGINAL", Align::Left)]);
        for (knob, value) in g.knobs.iter() {
            let original = g.originals.iter().find(|o| &o.knob == knob);
            let restore_to = g.going_back.get(knob);
            let text = |value: &str| knob_value(knob, value);
            let (style, original) = match (original, restore_to) {
                (Some(o), Some(to)) if *to == o.original => {
                    (Some(Style::Yellow), format!("{}, going back", text(&o.original)))
                }
                (Some(o), Some(to)) => {
                    (Some(Style::Yellow), format!("{}, going back to {}", text(&o.original), text(to)))
                }
                (Some(o), None) => (Some(Style::Yellow), text(&o.original)),
                (None, _) => (None, "untouched".to_owned()),
            };
            knobs.row(vec![knob.as_str().into(), Cell::styled(text(value), style), original.into()]);
        }
        text.push_str(&knobs.render(output));
    }
    if !counters.is_empty() {
        text.push('\n');
        text.push_str(&table_of(counters).render(output));
    }
    if !recent.is_empty() {
        text.push('\n');
        text.push_str(&decisions::table(recent).render(output));
    }
    text
}

/// The p99 of its waiting, and the guest that is most to blame.
fn tail(g: &GuestRecord) -> String {
    let Some(ms) = g.wait_p99_ms else { return "not measured".to_owned() };
    let cause = g
        .wait_cause
        .as_ref()
        .map(|it| format!("; {} causes {:.0} % of its waiting", it.guest_name, 100.0 * it.part));
    format!("{ms:.2} ms{}", cause.unwrap_or_default())
}

fn target(target_ms: f64, p99_ms: Option<f64>) -> String {
    let state = match p99_ms {
        None => "not checked, since the wait is not measured",
        Some(ms) if ms > target_ms => "missed",
        Some(_) => "met",
    };
    format!("a p99 of at most {target_ms} ms: {state}")
}

fn memory(it: &MemoryRecord) -> String {
    let parts = [
        (Some(it.resident_mib), "resident"),
        (it.working_set_mib, "in its working set"),
        (it.cold_mib, "cold"),
        (it.swapped_mib.filter(|mib| *mib > 0), "in the host's swap"),
    ];
    Vec::from_iter(parts.into_iter().filter_map(|(mib, what)| Some(format!("{} MiB {what}", mib?))))
        .join(", ")
}

fn speed(g: &GuestRecord) -> String {
    if g.is_speed_unknown() {
        return "not known: it may be spinning while it waits".to_owned();
    }
    or_absent(g.speed.map(|_| format!("{} % of running alone (estimated)", percent(g.speed))))
}

/// What the guest loses to each resource, the most first. Without its speed, these are lower bounds.
fn losses(lost: &LostRecord, has_speed: bool) -> String {
    let mut parts = vec![
        (lost.cpu, "CPUs"),
        (lost.quota, "its quota"),
        (lost.disk, "disks"),
        (lost.memory, "memory"),
        (lost.cache, "shared cores and caches"),
        (lost.network.unwrap_or_default(), "the network"),
    ];
    parts.retain(|(part, _)| *part > 0.0);
    parts.sort_by(|a, b| b.0.total_cmp(&a.0));
    let parts: Vec<String> =
        parts.iter().map(|(part, to)| format!("{} % to {to}", percent(Some(*part)))).collect();
    match (parts.is_empty(), has_speed) {
        (true, true) => "nothing".to_owned(),
        (true, false) => "nothing that this host can see".to_owned(),
        (false, true) => parts.join(", "),
        (false, false) => format!("at least {}", parts.join(", ")),
    }
}

/// What can be observed of the guest's place on the host, one fact in a line.
fn locality(g: &GuestRecord, counters: &BTreeMap<String, f64>) -> String {
    let parts = [
        (g.remote_memory, "of its memory is on other NUMA nodes (estimated; not part of Speed)"),
        (g.shared_cores, "of its CPU time is on shared cores (estimated)"),
        (counters.get("huge_pages").copied(), "of its memory is in huge pages"),
    ];
    let known = parts
        .iter()
        .filter(|(part, _)| part.is_some())
        .map(|(part, of)| format!("{} % {of}", percent(*part)));
    or_absent(known.reduce(|all, line| format!("{all}\n{:14}{line}", "")))
}

/// Where the guest's CPU time goes. Only KVM tells the guest's own code from the hypervisor's.
fn cpu_time(counters: &BTreeMap<String, f64>) -> String {
    let cpus = |name: &str| counters.get(name).copied();
    let (all, io) = (cpus("cpu_cores"), cpus("cpu_io_threads_cores"));
    let vcpus =
        all.zip(io).filter(|_| cpus("cpu_guest_cores").is_none()).map(|(all, io)| (all - io).max(0.0));
    let parts = [
        (cpus("cpu_guest_cores"), "in the guest"),
        (cpus("cpu_hypervisor_cores"), "in the hypervisor"),
        (vcpus, "in its vCPUs"),
        (io, "in I/O threads"),
        (cpus("cpu_waiting_cores"), "waiting"),
        (cpus("throttled"), "throttled"),
        (cpus("cpu_polling_cores"), "polling while halted"),
    ];
    let known: Vec<String> =
        parts.iter().filter_map(|(cpus, what)| Some(format!("{:.2} {what}", (*cpus)?))).collect();
    or_absent((!known.is_empty()).then(|| known.join(", ")))
}

/// A table of the counters, sorted by name.
fn table_of(counters: &BTreeMap<String, f64>) -> Table {
    let mut table = Table::new(&[("COUNTER", Align::Left), ("VALUE", Align::Right)]);
    for (name, &value) in counters {
        table.row(vec![name.as_str().into(), figure(value).into()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_guest_without_a_speed_has_only_lower_bounds() {
        let lost = Some(LostRecord { cpu: 0.55, ..LostRecord::default() });
        let lines: BTreeMap<_, _> =
            summary(&GuestRecord { lost, ..GuestRecord::default() }, &BTreeMap::new()).into_iter().collect();
        assert!(lines["Speed"].starts_with("not known"), "{lines:?}");
        assert_eq!(lines["Loses"], "at least 55.0 % to CPUs");
    }

    #[test]
    fn a_target_is_met_only_by_a_measured_wait() {
        let states = [Some(5.0), Some(5.01), None].map(|p99_ms| target(5.0, p99_ms));
        assert!(
            states[0].ends_with("5 ms: met")
                && states[1].ends_with("missed")
                && states[2].contains("not checked")
        );
    }

    #[test]
    fn cpu_time_is_split_as_far_as_it_is_known() {
        let text = |all: &[(&str, f64)]| {
            cpu_time(&all.iter().map(|(name, cpus)| ((*name).to_owned(), *cpus)).collect())
        };
        let any = [("cpu_cores", 1.5), ("cpu_io_threads_cores", 0.25), ("cpu_waiting_cores", 0.5)];
        assert_eq!(text(&any), "1.25 in its vCPUs, 0.25 in I/O threads, 0.50 waiting");
        let kvm = [("cpu_guest_cores", 1.0), ("cpu_hypervisor_cores", 0.25), ("cpu_polling_cores", 0.4)];
        assert_eq!(
            text(&[any, kvm].concat()),
            "1.00 in the guest, 0.25 in the hypervisor, 0.25 in I/O threads, 0.50 waiting, 0.40 polling while halted"
        );
        assert_eq!(text(&[]), "-");
    }
}
