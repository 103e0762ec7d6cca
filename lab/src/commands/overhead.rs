//! `overhead`: what guests deliver of their hosts, where the rest is lost, and what would cure it; as text, as data and for the page.

use crate::cli::OutputFormat;
use crate::compare::{MIN_PAIRS, Verdict};
use crate::failure::Failure;
use crate::output::{cells, say};
use crate::overhead::{self, Cause, Overhead, Part};
use crate::spec::file::Area;
use crate::{output, samples, store};
use serde_json::{Value, json};
use std::path::Path;
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};
use trimtab_stats::page::{Block, Table};
use trimtab_stats::sample::median;
use trimtab_stats::text::short;

const NO_CAUSE: &str = "no cause is known";
const SHORT_RUNS: &str =
    "The runs took only seconds, in which caches and chance decide: raise the sizes under [factors].";
const METHOD: &str = "A job that is limited by one measure gets only what the guest delivers of that measure. A cause is something \
                      that was recorded and is known to cost speed in that area. How much of the loss it explains is not measured: cure it, \
                      and run the study again.";

pub(super) fn overhead(path: &Path, batch: Option<i64>, format: OutputFormat) -> Result<(), Failure> {
    let store = store::open(path)?;
    let batch = samples::batch(&store, batch)?;
    let experiment = batch.experiment()?;
    let guests =
        overhead::of(&store, batch.id, &experiment, &samples::samples(&store, batch.id, &experiment)?)?;
    if guests.is_empty() {
        return Err(Failure::usage(format!(
            "batch {} has no [overhead]: `trimtab-lab study overhead` makes one",
            batch.id
        )));
    }
    if format.json {
        return output::document(
            &json!({"delivers": typical(&guests), "guests": guests.iter().map(object).collect::<Vec<_>>()}),
        );
    }
    if format.csv {
        let head = [
            "guest", "host", "area", "measure", "delivers", "from", "to", "verdict", "causes", "cures",
            "kinds",
        ]
        .map(str::to_owned);
        let rows =
            guests.iter().flat_map(|guest| guest.parts.iter().map(move |part| Ok(csv_row(guest, part))));
        return output::table(format, &head, rows);
    }
    say!("{}", headline(&guests));
    if guests.iter().any(Overhead::has_short_runs) {
        say!("{SHORT_RUNS}");
    }
    for guest in &guests {
        let Table { head, rows } = losses(guest);
        say!("\n{}", title(guest));
        output::table(
            format,
            &head,
            rows.into_iter().map(|row| Ok(row.into_iter().map(Value::from).collect())),
        )?;
        notes(guest).for_each(|note| say!("{note}"));
        for (number, cause) in (1..).zip(causes(guest)) {
            say!("({number}) {}: {}", named(cause), cause.cure);
            let lines = checkup_adds(cause).into_iter().chain(steps(cause));
            lines.for_each(|line| say!("      {line}"));
        }
    }
    Ok(())
}

/// The top of the page.
pub(super) fn blocks(guests: &[Overhead<'_>]) -> Vec<Block> {
    let mut blocks = vec![Block::Heading(headline(guests)), Block::Text(METHOD.to_owned())];
    blocks.extend(guests.iter().any(Overhead::has_short_runs).then(|| Block::Text(SHORT_RUNS.to_owned())));
    let worst = guests.iter().filter_map(|guest| {
        let (part, value) = guest.worst()?;
        Some((guest.guest.name.clone(), Some(Bar { value, ci95: part.delivers.and_then(|it| it.ci95) })))
    });
    let what = "What each guest delivers where it loses most";
    blocks.extend((worst.clone().count() > 1).then(|| chart("guests".to_owned(), what.to_owned(), worst)));
    for (number, guest) in guests.iter().enumerate() {
        let bar =
            |part: &Part| (part.name.clone(), part.delivers.map(|it| Bar { value: it.value, ci95: it.ci95 }));
        blocks.push(Block::Heading(title(guest)));
        blocks.push(chart(
            format!("guest-{number}"),
            format!("What {} delivers, by measure", guest.guest.name),
            guest.parts.iter().map(bar),
        ));
        blocks.push(Block::Table(losses(guest)));
        blocks.extend(notes(guest).map(Block::Text));
        for (number, cause) in (1..).zip(causes(guest)) {
            let more = checkup_adds(cause).map(|text| format!(" {text}")).unwrap_or_default();
            blocks.push(Block::Text(format!("({number}) {}. Cure: {}.{more}", named(cause), cause.cure)));
            blocks.extend(Some(steps(cause).join("\n")).filter(|code| !code.is_empty()).map(Block::Code));
        }
        let rows =
            guest.recorded.table().into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
        let table = Table { head: vec!["fact".to_owned(), "value".to_owned()], rows };
        blocks.push(Block::Details(
            format!("All that was recorded of {}", guest.guest.name),
            vec![Block::Table(table)],
        ));
    }
    blocks
}

/// The cause, after the checkup's name for it.
fn named(cause: &Cause) -> String {
    cause.kind.as_ref().map(|kind| format!("[{kind}] ")).unwrap_or_default() + &cause.cause
}

/// The checkup's words, with their warnings, unless the cause is in those words already.
fn checkup_adds(cause: &Cause) -> Option<String> {
    let advice = cause.advice.as_ref().filter(|advice| !advice.reason.starts_with(&cause.cause))?;
    Some(format!("The checkup says: {} {}", advice.reason, advice.cure).trim_end().to_owned())
}

/// The checkup's commands, and the XML that they change.
fn steps(cause: &Cause) -> Vec<String> {
    let Some(advice) = &cause.advice else { return Vec::new() };
    advice.commands.iter().cloned().chain(advice.xml.lines().map(str::to_owned)).collect()
}

fn chart(name: String, title: String, bars: impl Iterator<Item = (String, Option<Bar>)>) -> Block {
    let in_percent =
        |bar: Bar| Bar { value: 100.0 * bar.value, ci95: bar.ci95.map(|ends| ends.map(|end| 100.0 * end)) };
    let groups = bars.map(|(name, bar)| Group { name, bars: vec![bar.map(in_percent)] }).collect();
    Block::Chart(Chart {
        name,
        title,
        plot: Plot::Bars { value: Axis::linear("% of its host"), series: vec![String::new()], groups },
    })
}

fn percent(part: f64) -> String {
    format!("{} %", short(100.0 * part))
}

/// The median of the guests that have a figure.
fn typical(guests: &[Overhead<'_>]) -> Option<f64> {
    median(&guests.iter().filter_map(Overhead::delivers).collect::<Vec<_>>())
}

/// A mean would hide the loss that decides a job's speed.
fn headline(guests: &[Overhead<'_>]) -> String {
    let losses = guests.iter().filter_map(|guest| Some((guest, guest.worst()?.1)));
    match losses.min_by(|a, b| a.1.total_cmp(&b.1)) {
        Some((guest, _)) => format!("The worst loss: {}", title(guest)),
        None if guests.iter().all(is_judged) => {
            format!("No guest is shown to lose more than 5 %{}", exception(guests))
        }
        None => "What your guests deliver is not known: figures are missing".to_owned(),
    }
}

/// Guests without a worst loss may still have a loss that does not count as one.
fn exception<'a>(guests: impl IntoIterator<Item = &'a Overhead<'a>>) -> &'static str {
    let has_loss = guests.into_iter().flat_map(|guest| &guest.parts).any(Part::is_loss);
    if has_loss { ", except on the network within a host" } else { "" }
}

fn is_judged(guest: &Overhead<'_>) -> bool {
    let has_verdict =
        |part: &Part| matches!(part.verdict, Verdict::Better | Verdict::Worse | Verdict::NoDifference);
    guest.delivers().is_some() && guest.parts.iter().all(has_verdict)
}

fn title(guest: &Overhead<'_>) -> String {
    let (name, host) = (&guest.guest.name, guest.host);
    match guest.worst() {
        Some((part, value)) => format!("{name} delivers {} of {host} ({})", percent(value), part.name),
        None if is_judged(guest) => {
            format!("{name} on {host}: no loss of more than 5 % is shown{}", exception([guest]))
        }
        None => format!("{name} on {host}: figures are missing"),
    }
}

/// What a reader of the guest's table has to know.
fn notes(guest: &Overhead<'_>) -> impl Iterator<Item = String> {
    let network = guest.parts.iter().find(|part| part.area == Area::Network).map(|part| {
        let compared = match guest.counts(part) {
            true => "that between their hosts",
            false => "messages within their host, and so never counts as the worst loss",
        };
        format!("Its network to {} is compared with {compared}.", guest.peer.name)
    });
    let load = guest.misfit().map(|(cpus, ranks)| {
        format!("It has {cpus} vCPUs, but was loaded with {ranks} ranks: set `vcpus` under [factors].")
    });
    let checkup = guest.recorded.advice().is_none().then(|| {
        format!(
            "`trimtabctl checkup` gave no report on {}, so its findings and commands are missing.",
            guest.host
        )
    });
    network.into_iter().chain(load).chain(checkup)
}

/// The causes of all its losses, each once.
fn causes<'a>(guest: &'a Overhead<'_>) -> Vec<&'a Cause> {
    let mut all = Vec::new();
    for cause in guest.parts.iter().flat_map(|part| &part.causes) {
        if !all.contains(&cause) {
            all.push(cause);
        }
    }
    all
}

fn verdict(part: &Part) -> String {
    match part.verdict {
        _ if part.is_loss() => "loss".to_owned(),
        Verdict::Worse => "small loss".to_owned(),
        Verdict::NoDifference => "no loss shown".to_owned(),
        Verdict::TooFewPairs => format!("fewer than {MIN_PAIRS} pairs of runs"),
        other => other.text().to_owned(),
    }
}

/// A row for each measure. Causes are given by their numbers in [`causes`].
fn losses(guest: &Overhead<'_>) -> Table {
    let all = causes(guest);
    let row = |part: &Part| {
        let numbers = (1..)
            .zip(&all)
            .filter(|(_, cause)| part.causes.contains(cause))
            .map(|(number, _)| format!("({number})"));
        let why = if part.is_loss() && part.causes.is_empty() {
            NO_CAUSE.to_owned()
        } else {
            numbers.collect::<Vec<_>>().join(" ")
        };
        let interval = part
            .delivers
            .and_then(|it| it.ci95)
            .map(|[low, high]| format!("{} to {}", short(100.0 * low), percent(high)));
        let [delivers, interval] = [part.delivers.map(|it| percent(it.value)), interval]
            .map(|text| text.unwrap_or_else(|| "-".to_owned()));
        vec![part.name.clone(), delivers, interval, verdict(part), why]
    };
    Table {
        head: ["measure", "delivers", "95 % interval", "verdict", "causes"].map(str::to_owned).to_vec(),
        rows: guest.parts.iter().map(row).collect(),
    }
}

fn csv_row(guest: &Overhead<'_>, part: &Part) -> Vec<Value> {
    let end = |at: usize| Some(part.delivers?.ci95?[at]);
    let joined = |text: fn(&Cause) -> &str| part.causes.iter().map(text).collect::<Vec<_>>().join("; ");
    let (causes, cures, delivers) =
        (joined(|it| &it.cause), joined(|it| &it.cure), part.delivers.map(|it| it.value));
    let kinds = Vec::from_iter(part.causes.iter().filter_map(|it| it.kind.as_deref())).join("; ");
    cells![
        guest.guest.name,
        guest.host,
        part.area,
        part.name,
        delivers,
        end(0),
        end(1),
        verdict(part),
        causes,
        cures,
        kinds
    ]
}

fn object(guest: &Overhead<'_>) -> Value {
    let part = |part: &Part| {
        json!({
            "area": part.area,
            "measure": part.name,
            "delivers": part.delivers.map(|it| it.value),
            "ci95": part.delivers.and_then(|it| it.ci95),
            "verdict": verdict(part),
            "causes": part.causes,
        })
    };
    let recorded: serde_json::Map<String, Value> =
        guest.recorded.table().into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    let measures: Vec<Value> = guest.parts.iter().map(part).collect();
    json!({
        "guest": guest.guest.name,
        "host": guest.host,
        "peer": guest.peer.name,
        "worst": guest.worst().map(|it| part(it.0)),
        "delivers": guest.delivers(),
        "measures": measures,
        "recorded": recorded,
    })
}
