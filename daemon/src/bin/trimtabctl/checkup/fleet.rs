//! `trimtabctl checkup --hosts`: one report on many hosts.

use super::remote;
use crate::advice::WIDTH;
use crate::exit::Failure;
use crate::output::{Output, Style};
use crate::record::progress;
use crate::text::wrapped;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use trimtab_stats::page::{Block, Page};

/// Each host has an ssh with three pipes, and a process may have 1,024 files by default.
const HOSTS_MAX: usize = 256;
/// A host differs by what at most one in so many has.
const RARE: usize = 4;
/// The most hosts that a sentence names.
const NAMED: usize = 8;

/// The names in the argument of `--hosts`.
#[derive(Clone, Debug)]
pub(super) struct Hosts(BTreeSet<String>);

pub(super) fn parse_hosts(text: &str) -> Result<Hosts, String> {
    let names = text.trim_start_matches('\u{feff}').split(|c: char| c == ',' || c.is_whitespace());
    let names: BTreeSet<String> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    match names.len() {
        1..=HOSTS_MAX => Ok(Hosts(names)),
        count => Err(format!("it takes 1 to {HOSTS_MAX} hosts, not {count}")),
    }
}

/// What is needed of one host's report.
#[derive(Debug, Deserialize)]
struct Report {
    system: Vec<String>,
    guests: Vec<String>,
    losses: Vec<Loss>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct Loss {
    kind: String,
    guest: Option<String>,
    reason: String,
    cure: String,
    cpus: f64,
}

/// One kind of loss on all hosts.
#[derive(Debug, Default, Serialize)]
struct Finding {
    kind: String,
    hosts: BTreeSet<String>,
    /// 0 for a setting of the hosts.
    guests: usize,
    cpus: f64,
    worst_host: String,
    worst: Loss,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Fleet {
    guests: usize,
    /// The largest first.
    findings: Vec<Finding>,
    /// What each host has that few others do.
    differences: BTreeMap<String, Vec<String>>,
    /// Why each of these hosts has no report.
    pub(super) failed: BTreeMap<String, String>,
    /// The whole report of every other.
    hosts: BTreeMap<String, Value>,
}

/// Checks all hosts at once.
pub(super) async fn check(hosts: &Hosts, length: Duration) -> Result<Fleet, Failure> {
    let program = std::fs::read("/proc/self/exe");
    let program =
        program.map_err(|error| Failure::failed(format!("cannot read its own program: {error}")))?;
    let (began, bar) = (Instant::now(), progress(length));
    bar.set_message(format!("watching {}", count(hosts.0.len(), "host")));
    let all =
        futures_util::future::join_all(hosts.0.iter().map(|host| remote::check(host, &program, length)));
    let mut all = std::pin::pin!(all);
    let answers = loop {
        match tokio::time::timeout(Duration::from_secs(1), &mut all).await {
            Ok(answers) => break answers,
            Err(_) => bar.set_position(began.elapsed().as_secs()),
        }
    };
    bar.finish_and_clear();
    Ok(Fleet::of(hosts.0.iter().cloned().zip(answers)))
}

fn count(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

impl Fleet {
    fn of(answers: impl Iterator<Item = (String, Result<String, String>)>) -> Self {
        let (mut fleet, mut findings) = (Self::default(), BTreeMap::<_, Finding>::new());
        let mut traits: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (host, answer) in answers {
            let parsed = answer.and_then(|text| {
                let both = serde_json::from_str::<Value>(&text)
                    .and_then(|whole| Ok((Report::deserialize(&whole)?, whole)));
                both.map_err(|error| format!("its answer is no report: {error}"))
            });
            let (report, whole) = match parsed {
                Ok(both) => both,
                Err(why) => {
                    fleet.failed.insert(host, why);
                    continue;
                }
            };
            fleet.guests += report.guests.len();
            let kinds = report.losses.iter().map(|loss| format!("the loss {}", loss.kind));
            for it in report.system.into_iter().chain(kinds) {
                traits.entry(it).or_default().insert(host.clone());
            }
            for loss in report.losses {
                findings.entry((loss.kind.clone(), loss.guest.is_some())).or_default().add(&host, loss);
            }
            fleet.hosts.insert(host, whole);
        }
        fleet.findings = findings.into_values().collect();
        fleet.findings.sort_by(|a, b| b.cpus.total_cmp(&a.cpus).then(b.hosts.len().cmp(&a.hosts.len())));
        traits.retain(|_, hosts| hosts.len() * RARE <= fleet.hosts.len());
        for (it, hosts) in traits {
            hosts.into_iter().for_each(|host| fleet.differences.entry(host).or_default().push(it.clone()));
        }
        fleet
    }

    fn summary(&self) -> String {
        let found = match self.findings.len() {
            0 => "nothing found".to_owned(),
            1 => "1 kind of loss".to_owned(),
            many => format!("{many} kinds of loss, the largest first"),
        };
        match self.hosts.len() {
            0 => "No host could be checked.".to_owned(),
            hosts => format!("Watched {} on {}: {found}.", count(self.guests, "guest"), count(hosts, "host")),
        }
    }

    /// Each heading with its items.
    fn parts(&self) -> Vec<(String, Vec<String>)> {
        let differences = self.differences.iter().map(|(host, all)| format!("{host}: {}", all.join("; ")));
        let failed = self.failed.iter().map(|(host, why)| format!("{host}: {why}"));
        let findings =
            self.findings.iter().zip(1..).map(|(it, rank)| (format!("{rank}. {}", it.title()), it.items()));
        let others = [
            ("Hosts that differ from most", differences.collect()),
            ("Hosts that were not checked", failed.collect()),
        ];
        findings
            .chain(others.map(|(heading, items)| (heading.to_owned(), items)))
            .filter(|(_, items)| !items.is_empty())
            .collect()
    }

    pub(super) fn text(&self, output: &Output) -> String {
        let width = output.width.unwrap_or(WIDTH).min(WIDTH);
        let part = |(heading, items): (String, Vec<String>)| {
            output.paint(Style::Bold, &heading)
                + &String::from_iter(items.iter().map(|it| format!("\n- {}", wrapped(it, 2, width))))
        };
        Vec::from_iter(
            [output.paint(Style::Bold, &self.summary())]
                .into_iter()
                .chain(self.parts().into_iter().map(part)),
        )
        .join("\n\n")
    }

    pub(super) fn page(&self) -> Page {
        let parts = self
            .parts()
            .into_iter()
            .flat_map(|(heading, items)| [Block::Heading(heading), Block::List(items)]);
        let title = format!("Checkup of {}", count(self.hosts.len() + self.failed.len(), "host"));
        Page { title, blocks: [Block::Text(self.summary())].into_iter().chain(parts).collect() }
    }
}

impl Finding {
    fn add(&mut self, host: &str, loss: Loss) {
        self.guests += usize::from(loss.guest.is_some());
        self.cpus += loss.cpus;
        if self.hosts.is_empty() || loss.cpus > self.worst.cpus {
            (self.kind, self.worst_host, self.worst) = (loss.kind.clone(), host.to_owned(), loss);
        }
        self.hosts.insert(host.to_owned());
    }

    fn title(&self) -> String {
        let guests =
            if self.guests > 0 { format!("{} on ", count(self.guests, "guest")) } else { String::new() };
        let cpus =
            if self.cpus >= 0.005 { format!(", about {:.2} CPUs in all", self.cpus) } else { String::new() };
        format!("{}: {guests}{}{cpus}", self.kind, count(self.hosts.len(), "host"))
    }

    fn items(&self) -> Vec<String> {
        let mut hosts = Vec::from_iter(self.hosts.iter().take(NAMED).map(String::as_str)).join(", ");
        if self.hosts.len() > NAMED {
            hosts += &format!(" and {} more", self.hosts.len() - NAMED);
        }
        let guest = self.worst.guest.as_ref().map(|name| format!("{name} on ")).unwrap_or_default();
        vec![
            format!("Hosts: {hosts}"),
            format!("Worst: {guest}{}. {}", self.worst_host, self.worst.reason),
            format!("Cure: {}", self.worst.cure),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_same_loss_on_many_hosts_is_one_finding_and_a_rare_one_sets_its_host_apart() {
        let loss = |kind, guest: Option<&str>, cpus| json!({ "kind": kind, "guest": guest, "cpus": cpus, "reason": "", "cure": "" });
        let answer = |n: u8| {
            let mut losses =
                vec![loss("cpu-model", Some("a"), f64::from(n)), loss("cpu-model", Some("b"), 0.0)];
            losses.extend((n == 2).then(|| loss("ksm", None, 5.0)));
            let system = [if n == 3 { "kernel 5.10" } else { "kernel 6.12" }];
            (
                format!("h{n}"),
                Ok(json!({ "system": system, "guests": ["a", "b"], "losses": losses }).to_string()),
            )
        };
        let broken =
            [("down".to_owned(), Err("refused".to_owned())), ("odd".to_owned(), Ok("{}".to_owned()))];
        let fleet = Fleet::of((1..=4).map(answer).chain(broken));
        let titles = Vec::from_iter(fleet.findings.iter().map(Finding::title));
        assert_eq!(
            titles,
            [
                "cpu-model: 8 guests on 4 hosts, about 10.00 CPUs in all",
                "ksm: 1 host, about 5.00 CPUs in all"
            ]
        );
        assert_eq!(fleet.findings[0].worst_host, "h4");
        assert_eq!(json!(fleet.differences), json!({ "h2": ["the loss ksm"], "h3": ["kernel 5.10"] }));
        assert_eq!(Vec::from_iter(fleet.failed.keys()), ["down", "odd"]);
    }

    #[test]
    fn a_list_may_come_from_a_file_as_it_was_saved() {
        assert_eq!(
            Vec::from_iter(parse_hosts("\u{feff}a,b\r\n\r\n me@c, a\n").unwrap().0),
            ["a", "b", "me@c"]
        );
        assert!(parse_hosts(" ,").is_err());
    }
}
