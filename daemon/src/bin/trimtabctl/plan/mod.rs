//! `trimtabctl plan`: shows which guests should move and why the others stay. With `--from` it needs no daemon.

mod file;

use crate::exit::Failure;
use crate::output::Output;
use crate::table::{Align, Table};
use crate::text::number;
use clap::Args;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trimtab_client::Client;
use trimtab_client::bus::Bus;
use trimtab_client::records::{MoveRecord, PlanRecord};
use trimtab_cluster::plan::{self, Guest, Move, MovePlan, Rejected};

/// Fixed, so that the same file always gives the same plan.
const SEED: u64 = 0;
/// The most guests listed by name for one reason.
const MAX_NAMED: usize = 6;

/// Arguments of the command.
#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// Plan for all hosts of a TOML file instead of the guests of this host. It has tables `host` (name, cpus, mem, cordoned: being
    /// evacuated, closed: takes no guest and keeps its own), `guest` (name, host, cpu, mem, only, apart, together, stay, moved_back_by) and
    /// `cluster` (memory_factor); CPU in cores, memory in GiB
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Say where a new guest should start instead, all of whose virtual CPUs will be busy; memory in GiB
    #[arg(long, value_name = "vcpus=N,mem=GIB", value_parser = new_guest)]
    new: Option<Guest>,
}

/// Parses the value of `--new`, such as `vcpus=4,mem=8`.
fn new_guest(text: &str) -> Result<Guest, String> {
    let (mut cores, mut gib) = (None, None);
    for part in text.split(',') {
        let (key, value) = part.split_once('=').ok_or_else(|| format!("'{part}' is not KEY=NUMBER"))?;
        let place = match key.trim() {
            "vcpus" => &mut cores,
            "mem" => &mut gib,
            other => return Err(format!("'{other}' is not known: vcpus, mem")),
        };
        let number = value.trim().parse().ok().filter(|number| (1e-3..=1e6).contains(number));
        let number: f64 = number.ok_or_else(|| format!("{key}: '{value}' is not a number above 0"))?;
        if place.replace(number).is_some() {
            return Err(format!("{key} is given twice"));
        }
    }
    let cores = cores.ok_or("vcpus is missing")?;
    Ok(Guest::new("new", cores, (gib.ok_or("mem is missing")? * 1024.0).round() as u64))
}

/// Prints the plan.
pub(crate) async fn show(bus: &Bus, output: &Output, args: &PlanArgs) -> Result<(), Failure> {
    let plan = match &args.from {
        Some(file) => from_file(file, args.new.as_ref())?,
        None => from_daemon(bus, args.new.as_ref()).await?,
    };
    if args.new.is_some() && plan.moves.is_empty() {
        output.print(&plan, |_| String::new())?;
        return Err(Failure::failed(plan.why.unwrap_or_default()));
    }
    output.print(&plan, |output| text(&plan, output))
}

fn from_file(file: &Path, new: Option<&Guest>) -> Result<MovePlan, Failure> {
    let hosts = file::read(file)?;
    let mut plan = match new {
        Some(guest) => plan::start_after_evacuation(hosts, guest, SEED),
        None => plan::whole(hosts, SEED),
    };
    // A host that refuses guests is `closed` in a file, where `cordoned` means being evacuated.
    for why in plan.rejected.iter_mut().map(|it| &mut it.why).chain(&mut plan.why) {
        *why = why.replace(": cordoned", ": closed");
    }
    Ok(plan)
}

async fn from_daemon(bus: &Bus, new: Option<&Guest>) -> Result<MovePlan, Failure> {
    let client = Client::connect(bus).await?;
    let cluster = client.cluster().await?;
    let PlanRecord { moves, stays, why } = match new {
        Some(guest) => client.read(cluster.place(guest.cores, guest.memory_mib)).await?,
        None => client.read(cluster.plan()).await?,
    };
    let it = |it: MoveRecord| Move {
        guest: it.guest,
        from: it.from,
        to: it.to,
        why: it.why,
        gain_cores: it.gain_cores,
        predicted_s: it.predicted_s,
        predicted_downtime_ms: it.predicted_downtime_ms,
    };
    let rejected = stays.into_iter().map(|(guest, why)| Rejected { guest, why }).collect();
    Ok(MovePlan { moves: moves.into_iter().map(it).collect(), rejected, why })
}

fn text(plan: &MovePlan, output: &Output) -> String {
    let mut text = match &plan.why {
        Some(why) => format!("Nothing to move: {why}\n"),
        None => moves(plan, output),
    };
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for rejected in &plan.rejected {
        reasons.entry(&rejected.why).or_default().push(&rejected.guest);
    }
    if !reasons.is_empty() {
        let mut table = Table::new(&[("STAY", Align::Left), ("BECAUSE", Align::Left)]);
        for (why, guests) in reasons {
            let more = guests.len().saturating_sub(MAX_NAMED);
            let mut names = guests[..guests.len() - more].join(", ");
            if more > 0 {
                names += &format!(" and {more} more");
            }
            table.row(vec![names.into(), why.into()]);
        }
        text += &format!("\n{}", table.render(output));
    }
    text
}

fn moves(plan: &MovePlan, output: &Output) -> String {
    let mut table = Table::new(&[
        ("MOVE", Align::Left),
        ("FROM", Align::Left),
        ("TO", Align::Left),
        ("GAIN cores", Align::Right),
        ("COPY s", Align::Right),
        ("STOP ms", Align::Right),
        ("BECAUSE", Align::Left),
    ]);
    for it in &plan.moves {
        table.row(vec![
            it.guest.as_str().into(),
            it.from.as_deref().unwrap_or("-").into(),
            it.to.as_str().into(),
            number(it.gain_cores, 1).into(),
            number(it.predicted_s, 0).into(),
            number(it.predicted_downtime_ms, 0).into(),
            it.why.as_str().into(),
        ]);
    }
    table.render(output)
}
