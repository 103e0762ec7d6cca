//! `trimtabctl metrics`: the daemon's catalogue of metrics in Prometheus' text format
//! (https://prometheus.io/docs/instrumenting/exposition_formats/).
//!
//! Guests are labelled by UUID, which is stable; `trimtab_guest_info` maps it to the name. Unavailable values are omitted.

use crate::exit::Failure;
use crate::output::Output;
use crate::text::visible;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write, stdin, stdout};
use trimtab_client::records::states::ClusterState;
use trimtab_client::records::{GainRecord, GuestRecord, ManagerRecord};
use trimtab_client::{Client, ClientError};

/// Maximum size of the HTTP request headers.
const HEAD_MAX: u64 = 16 << 10;

/// One value with its labels.
#[derive(Debug, PartialEq, Serialize)]
struct Sample {
    labels: BTreeMap<&'static str, String>,
    value: f64,
}

/// A Prometheus metric family: all samples with one metric name.
#[derive(Debug, PartialEq, Serialize)]
struct Family {
    help: String,
    kind: &'static str,
    samples: Vec<Sample>,
}

/// Metric families by name.
#[derive(Debug, Default, PartialEq, Serialize)]
struct Families(BTreeMap<String, Family>);

/// Name, unit and description of each metric, from the daemon.
type Catalogue = [(String, String, String)];

/// Prints the metrics, or with `http` answers one HTTP request on standard input.
pub(crate) async fn show(bus: &trimtab_client::bus::Bus, output: &Output, http: bool) -> Result<(), Failure> {
    if !http {
        let all = collect(&Client::connect(bus).await?).await?;
        return output.print(&all, |_| all.to_string());
    }
    let head = BufReader::new(stdin().take(HEAD_MAX)).lines().map_while(Result::ok);
    let request: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
    let wanted = request.first().map_or("", String::as_str);
    let (status, text) = if !wanted.starts_with("GET /metrics ") && !wanted.starts_with("GET /metrics?") {
        ("404 Not Found", "Only GET /metrics is there.\n".to_owned())
    } else {
        let all = async { collect(&Client::connect(bus).await?).await };
        match all.await {
            Ok(all) => ("200 OK", all.to_string()),
            Err(error) => ("503 Service Unavailable", format!("{error}\n")),
        }
    };
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    let length = text.len();
    // The client may have disconnected.
    let _ = write!(
        stdout(),
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{text}"
    );
    Ok(())
}

async fn collect(client: &Client) -> Result<Families, ClientError> {
    let catalogue = client.read(client.manager().metrics()).await?;
    let host = client.read(client.manager().counters("")).await?;
    let counters = client.read(client.manager().guest_counters()).await?;
    let (status, objects) = (client.status().await?, client.objects().await?);
    let mut all = Families::new(&catalogue, &status, &host, &objects.guests, &counters);
    if objects.cluster.state() != ClusterState::Alone {
        let about = "Other hosts of the cluster that answer.";
        let count = objects.peers.iter().filter(|peer| peer.takes_part()).count();
        all.add("trimtab_cluster_peers", about, [].into(), count as f64);
    }
    if let Some(reason) = objects.cluster.reason {
        all.add("trimtab_cordon_info", "Why this host takes no guests.", [("reason", reason)].into(), 1.0);
    }
    Ok(all)
}

impl Families {
    fn new(
        catalogue: &Catalogue,
        status: &ManagerRecord,
        host: &BTreeMap<String, f64>,
        guests: &[GuestRecord],
        counters: &BTreeMap<String, BTreeMap<String, f64>>,
    ) -> Self {
        let mut all = Self::default();
        let info = [("version", status.version.clone()), ("mode", status.mode.clone())];
        all.add("trimtab_info", "The daemon and its mode.", info.into(), 1.0);
        let connected = f64::from(u8::from(status.has_libvirt()));
        if status.has_libvirt() || status.lacks_libvirt() {
            all.add("trimtab_libvirt_connected", "Whether libvirt answers the daemon.", [].into(), connected);
        }
        let about = "Times that the daemon has sensed its host.";
        all.add("trimtab_ticks_total", about, [].into(), status.ticks as f64);
        for sign in status.signs.iter().flatten() {
            let severity = if sign.strong { "strong" } else { "weak" };
            let labels =
                [("kind", sign.kind.clone()), ("part", sign.part.clone()), ("severity", severity.to_owned())];
            let about = "A sign that this part is failing; 0 once the admin has silenced it.";
            all.add("trimtab_health_sign", about, labels.into(), f64::from(u8::from(!sign.silenced)));
        }
        for host in status.hosts_off.iter().flatten() {
            let labels = [("host", host.name.clone()), ("state", host.state.clone())];
            all.add("trimtab_cluster_host_off", "Another host that is off on purpose.", labels.into(), 1.0);
        }
        if let Some(hours) = status.hours_off {
            all.add(
                "trimtab_host_off_seconds_total",
                "Time that this host has been off on purpose.",
                [].into(),
                hours * 3600.0,
            );
        }
        for (name, &value) in host {
            all.add_counter(catalogue, "trimtab_host", name, [].into(), value);
        }
        for guest in guests {
            let id = || ("guest", guest.uuid.clone());
            let info = [id(), ("name", guest.name.clone())];
            all.add("trimtab_guest_info", "Name of the guest with this UUID.", info.into(), 1.0);
            let about = "Knobs of the guest that Trimtab has turned and holds.";
            all.add("trimtab_guest_held_knobs", about, [id()].into(), guest.originals.len() as f64);
            guest.gain.iter().for_each(|gain| all.add_gain(&guest.uuid, gain));
            if let Some(cause) = &guest.wait_cause {
                let about = "Part of the guest's waiting for CPUs that is due to the guest that causes most.";
                let labels = [id(), ("cause", cause.guest.clone()), ("cause_name", cause.guest_name.clone())];
                all.add("trimtab_guest_wait_cause_ratio", about, labels.into(), cause.part);
            }
            for (name, &value) in counters.get(&guest.uuid).into_iter().flatten() {
                all.add_counter(catalogue, "trimtab_guest", name, [id()].into(), value);
            }
        }
        all
    }

    fn add_gain(&mut self, uuid: &str, gain: &GainRecord) {
        let about = "Speed under Trimtab against untouched since the guest's first trial; 0.1 is 10 % more.";
        let estimate = gain.estimate().map(|mean| ("ratio", about, mean));
        for (name, about, value) in estimate.into_iter().chain([
            ("low_ratio", "Lower end of the gain's 95 % confidence interval.", gain.low),
            ("high_ratio", "Upper end of the gain's 95 % confidence interval.", gain.high),
            ("start_time_seconds", "Unix time of the guest's first trial.", gain.since as f64 / 1e3),
            ("worked_seconds", "Time of work over which the gain is a mean.", gain.seconds),
        ]) {
            self.add(
                &format!("trimtab_guest_gain_{name}"),
                about,
                [("guest", uuid.to_owned())].into(),
                value,
            );
        }
    }

    fn add(&mut self, name: &str, help: &str, labels: BTreeMap<&'static str, String>, value: f64) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let new = || Family { help: help.to_owned(), kind, samples: Vec::new() };
        self.0.entry(name.to_owned()).or_insert_with(new).samples.push(Sample { labels, value });
    }

    /// Adds one of the daemon's counters. A thread or CPU prefix, as in `vcpu0.run`, becomes a label.
    fn add_counter(
        &mut self,
        catalogue: &Catalogue,
        whose: &str,
        counter: &str,
        mut labels: BTreeMap<&'static str, String>,
        value: f64,
    ) {
        let find = |wanted: &str| catalogue.iter().find(|(name, ..)| name == wanted);
        let (prefix, metric) = match (find(counter), counter.split_once('.')) {
            (Some(metric), _) => (whose.to_owned(), metric),
            (None, Some((part, name))) => {
                let Some(metric) = find(name) else { return };
                let (kind, part) = match part.strip_prefix("cpu") {
                    Some(number) => ("cpu", number),
                    None => ("thread", part),
                };
                labels.insert(kind, part.to_owned());
                (format!("{whose}_{kind}"), metric)
            }
            (None, None) => return,
        };
        let (name, unit, about) = metric;
        let (name, factor) = with_base_unit(name.strip_prefix("host_").unwrap_or(name), unit);
        self.add(&format!("{prefix}_{name}"), about, labels, value * factor);
    }
}

/// Returns the Prometheus name, which ends in the base unit, and the factor that converts values to that unit.
fn with_base_unit(name: &str, unit: &str) -> (String, f64) {
    let name = name.replace('.', "_");
    let (old, new, factor) = match unit {
        "share" | "s/s" => ("", "_ratio", 1.0),
        "cores" => ("_cores", "_cores", 1.0),
        "KiB" => ("_kib", "_bytes", 1024.0),
        "ms" => ("_ms", "_seconds", 1e-3),
        "%" => ("_pct", "_ratio", 0.01),
        _ if name.ends_with("_per_s") => ("_per_s", "_per_second", 1.0),
        _ => ("", "", 1.0),
    };
    (format!("{}{new}", name.strip_suffix(old).unwrap_or(&name)), factor)
}

impl std::fmt::Display for Families {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (name, family) in &self.0 {
            writeln!(f, "# HELP {name} {}\n# TYPE {name} {}", family.help, family.kind)?;
            for sample in &family.samples {
                let mut labels = String::new();
                for (label, value) in &sample.labels {
                    let value =
                        visible(value).replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                    write!(labels, "{}{label}=\"{value}\"", if labels.is_empty() { "" } else { "," })?;
                }
                let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
                writeln!(f, "{name}{labels} {}", sample.value)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use trimtab_tuner::metrics::{Get, METRICS, Metric};

    /// As the daemon tells it.
    fn catalogue() -> Vec<(String, String, String)> {
        let own = |m: &Metric| (m.name.to_owned(), m.unit.to_owned(), m.about.to_owned());
        METRICS.iter().map(own).collect()
    }

    #[test]
    fn every_metric_of_the_catalogue_has_a_name_that_prometheus_wants() {
        let catalogue = catalogue();
        let mut all = Families::default();
        for metric in &METRICS {
            let whose = if matches!(metric.get, Get::Host(_)) { "trimtab_host" } else { "trimtab_guest" };
            all.add_counter(&catalogue, whose, metric.name, [].into(), 1.0);
        }
        assert_eq!(all.0.len(), METRICS.len());
        assert_eq!(all.0["trimtab_guest_wait_per_slice_seconds"].samples[0].value, 0.001);
        let fits =
            |name: &String| name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        assert!(all.0.keys().all(fits), "{:?}", all.0.keys());
        assert!(
            !all.0.keys().any(|name| name.ends_with("_s") || name.ends_with("_kib")),
            "{:?}",
            all.0.keys()
        );
    }

    /// Names of metrics in a text.
    fn named(text: &str) -> BTreeSet<&str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(|word| word.starts_with("trimtab_")).collect()
    }

    #[test]
    fn the_dashboard_and_the_alerts_ask_for_what_is_there() {
        let catalogue = catalogue();
        let of = |host: bool| -> BTreeMap<String, f64> {
            let wanted = |m: &&Metric| host == matches!(m.get, Get::Host(_) | Get::Cpu);
            let name = |m: &Metric| match m.get {
                Get::Cpu => format!("cpu0.{}", m.name),
                Get::Thread(_) => format!("vcpu0.{}", m.name),
                _ => m.name.to_owned(),
            };
            METRICS.iter().filter(wanted).map(|m| (name(m), 1.0)).collect()
        };
        let gain = Some(GainRecord::default());
        let wait_cause = Some(Default::default());
        let guest = GuestRecord { uuid: "u".to_owned(), gain, wait_cause, ..GuestRecord::default() };
        let counters = [("u".to_owned(), of(false))].into();
        let status = ManagerRecord {
            signs: Some(vec![Default::default()]),
            hosts_off: Some(vec![Default::default()]),
            ..ManagerRecord::default()
        };
        let there = Families::new(&catalogue, &status, &of(true), &[guest], &counters).to_string();
        for text in [
            include_str!("../../../../docs/monitoring/dashboard.json"),
            include_str!("../../../../docs/monitoring/alerts.yml"),
        ] {
            let missing: Vec<_> = named(text).difference(&named(&there)).copied().collect();
            assert_eq!((missing, named(text).is_empty()), (vec![], false));
        }
    }

    /// wakeful/pve_exporter 17: Prometheus refuses everything if one series comes twice.
    #[test]
    fn guests_of_one_name_are_told_apart() {
        let guest = |uuid: &str| GuestRecord {
            uuid: uuid.to_owned(),
            name: "n".repeat(240),
            ..GuestRecord::default()
        };
        let all =
            Families::new(&[], &ManagerRecord::default(), &[].into(), &[guest("a"), guest("b")], &[].into());
        let text = all.to_string();
        let series: Vec<_> =
            text.lines().filter_map(|line| line.rsplit_once(' ')).map(|(series, _)| series).collect();
        let different: BTreeSet<_> = series.iter().collect();
        assert_eq!(different.len(), series.len(), "{text}");
    }

    #[test]
    fn threads_and_cpus_are_labels_and_names_of_guests_are_text() {
        let metric = |name: &str, unit: &str| (name.to_owned(), unit.to_owned(), "What it is.".to_owned());
        let catalogue = [metric("run", "cores"), metric("busy", "share"), metric("memory_total_kib", "KiB")];
        let host =
            [("cpu3.busy".to_owned(), 0.5), ("memory_total_kib".to_owned(), 2.0), ("odd".to_owned(), 1.0)];
        let guest = GuestRecord {
            uuid: "u".to_owned(),
            name: "a\"b\\\n\u{202e}".to_owned(),
            ..GuestRecord::default()
        };
        let counters = [("u".to_owned(), [("vcpu0.run".to_owned(), 0.25)].into())].into();
        let all = Families::new(&catalogue, &ManagerRecord::default(), &host.into(), &[guest], &counters)
            .to_string();
        for line in [
            "# HELP trimtab_guest_thread_run_cores What it is.\n# TYPE trimtab_guest_thread_run_cores gauge",
            "\ntrimtab_guest_thread_run_cores{guest=\"u\",thread=\"vcpu0\"} 0.25\n",
            "\ntrimtab_host_cpu_busy_ratio{cpu=\"3\"} 0.5\n",
            "\ntrimtab_host_memory_total_bytes 2048\n",
        ] {
            assert!(all.contains(line), "{line}\n{all}");
        }
        assert!(
            all.contains("name=\"a\\\"b\\\\\\n") && !all.contains('\u{202e}') && !all.contains("odd"),
            "{all}"
        );
    }
}
