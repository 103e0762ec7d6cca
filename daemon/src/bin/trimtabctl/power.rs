//! `trimtabctl power`, and the lines about energy in `status` and `report`.

use crate::exit::Failure;
use crate::output::Output;
use crate::table::{Align, Table};
use crate::text::local_time;
use clap::Subcommand;
use serde_json::json;
use std::collections::BTreeMap;
use trimtab_client::Client;
use trimtab_client::records::ManagerRecord;
use trimtab_client::records::states::OffState;

/// The subcommands of `trimtabctl power`.
#[derive(Debug, Subcommand)]
pub(crate) enum PowerCommand {
    /// Empty this host, switch it off and have the others wake it; only a host that has passed goes off by itself
    Test,
    /// Wake a host that is off, and keep it on for a day
    Wake {
        /// Name of the host
        host: String,
    },
    /// Have all hosts forget one that is off and will not come back
    Forget {
        /// Name of the host
        host: String,
    },
}

/// Runs a subcommand, or shows the state.
pub(crate) async fn run(
    client: &Client,
    output: &Output,
    command: Option<&PowerCommand>,
) -> Result<(), Failure> {
    let cluster = client.cluster().await?;
    let reply = match command {
        None => return show(&client.status().await?, output),
        Some(PowerCommand::Test) => client.write(cluster.test_power()).await?,
        Some(PowerCommand::Wake { host }) => client.write(cluster.wake(host)).await?,
        Some(PowerCommand::Forget { host }) => client.write(cluster.forget(host)).await?,
    };
    output.print(&json!({ "text": reply }), |_| reply.clone())
}

fn show(status: &ManagerRecord, output: &Output) -> Result<(), Failure> {
    let ManagerRecord { power, hours_off, hosts_off, .. } = status;
    output.print(&json!({ "power": power, "hours_off": hours_off, "hosts_off": hosts_off }), |output| {
        let own = format!("This host {}.\n", summary(status).as_deref().unwrap_or("is in no cluster"));
        let Some(hosts) = hosts_off.as_ref().filter(|hosts| !hosts.is_empty()) else { return own };
        let mut table =
            Table::new(&["HOST", "STATE", "OFF SINCE", "ADDRESSES"].map(|name| (name, Align::Left)));
        for it in hosts {
            let cells = [it.name.clone(), it.state.clone(), local_time(it.since), it.macs.join(" ")];
            table.row(cells.map(Into::into).into());
        }
        format!("{own}\n{}", table.render(output))
    })
}

/// Continues "this host"; `None` outside a cluster.
pub(crate) fn summary(status: &ManagerRecord) -> Option<String> {
    let mut parts = vec![status.power.clone()?];
    parts.extend(status.hours_off.map(|hours| format!("it has been off for {hours:.1} h in all")));
    let others = status.hosts_off.as_deref().unwrap_or_default();
    parts.extend((!others.is_empty()).then(|| format!("other hosts off: {}", others.len())));
    parts.extend(
        others
            .iter()
            .filter(|it| it.state() == OffState::DoesNotWake)
            .map(|it| format!("{} {}", it.name, it.state)),
    );
    Some(parts.join("; "))
}

/// What the host draws, from its metrics; `None` if the machine does not tell.
pub(crate) fn energy(status: &ManagerRecord, counters: &BTreeMap<String, f64>) -> Option<String> {
    let sources = [("machine_power_watts", "whole machine"), ("cpu_power_watts", "CPUs and memory")];
    let known =
        sources.iter().filter_map(|(name, what)| Some(format!("{what} {:.0} W", counters.get(*name)?)));
    let mut parts: Vec<String> = known.collect();
    *parts.first_mut()? += &format!(" ({:.2} kWh since trimtabd started)", status.energy_kwh?);
    Some(parts.join(", "))
}

/// Energy and hours off, for the report.
#[derive(serde::Serialize)]
pub(crate) struct Usage {
    energy_kwh: Option<f64>,
    hours_off: Option<f64>,
    /// Guests by name, the hungriest first.
    estimated_watts: Vec<(String, f64)>,
    #[serde(skip)]
    pub(crate) sentences: Vec<String>,
}

impl Usage {
    /// Guests named in the text.
    const NAMED: usize = 5;

    pub(crate) async fn read(client: &Client, status: &ManagerRecord) -> Result<Self, Failure> {
        let host = client.read(client.manager().counters("")).await?;
        let counters = client.read(client.manager().guest_counters()).await?;
        let guests = client.guests().await?.into_iter();
        let mut estimated_watts: Vec<_> = guests
            .filter_map(|it| Some((it.name, *counters.get(&it.uuid)?.get("estimated_power_watts")?)))
            .collect();
        estimated_watts.sort_by(|a, b| b.1.total_cmp(&a.1));
        let named: Vec<_> = estimated_watts
            .iter()
            .take(Self::NAMED)
            .map(|(name, watts)| format!("{name} {watts:.0} W"))
            .collect();
        let sentences = [
            energy(status, &host).map(|text| format!("Power now: {text}.")),
            (!named.is_empty()).then(|| format!("Estimated from CPU time: {}.", named.join(", "))),
            summary(status).map(|text| format!("This host {text}.")),
        ];
        let sentences = sentences.into_iter().flatten().collect();
        Ok(Self { energy_kwh: status.energy_kwh, hours_off: status.hours_off, estimated_watts, sentences })
    }
}
