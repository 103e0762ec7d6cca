//! Names, units and labels of metrics. A metric's name in Prometheus follows from its name and unit in the daemon's catalogue.

use crate::bus::{Bus, TRIMTABD};
use crate::lists::{compare, golden};
use std::collections::BTreeSet;

#[test]
fn metrics_of_the_catalogue_keep_their_names_and_units() {
    let Some(bus) = Bus::start() else { return };
    let _daemon = bus.trimtabd();
    let catalogue = bus.call(&TRIMTABD, "org.trimtab1.Manager.Metrics", &[]).unwrap();
    compare("metrics.txt", &catalogue.chunks(3).map(|metric| metric[..2].join(" ")).collect());
}

#[test]
fn metrics_for_prometheus_keep_their_names_types_and_labels() {
    let (_, text) = golden("txt").into_iter().find(|(name, _)| name == "ctl-metrics").unwrap();
    let (mut today, mut name_and_type) = (BTreeSet::new(), "");
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            name_and_type = rest;
        } else if !line.starts_with('#') {
            let before_values = line.split('"').step_by(2).filter_map(|part| part.strip_suffix('='));
            let labels = before_values.filter_map(|part| part.rsplit(['{', ',']).next());
            today.insert(Vec::from_iter([name_and_type].into_iter().chain(labels)).join(" "));
        }
    }
    compare("prometheus.txt", &today);
}
