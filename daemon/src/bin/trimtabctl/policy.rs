//! `trimtabctl policy`: shows the effective configuration and checks rules files.

use crate::cli::CheckArgs;
use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::table::{Align, Table};
use crate::text::{local_time, rfc3339};
use serde_json::json;
use trimtab_client::Client;
use trimtab_client::bus::Bus;
use trimtabd::check::rules;

/// Prints the effective configuration.
pub(crate) async fn show(client: &Client, output: &Output) -> Result<(), Failure> {
    let text = client.read(client.manager().policy_show()).await?;
    let value: toml::Table =
        text.parse().map_err(|error| Failure::failed(format!("the daemon sent no TOML: {error}")))?;
    output.print(&value, |_| text.clone())
}

/// Validates a rules file, and optionally shows when its rules would have applied.
pub(crate) fn check(bus: &Bus, output: &Output, args: &CheckArgs) -> Result<(), Failure> {
    let state = args.state_dir.clone().or_else(|| bus.state_dir());
    let nowhere = || Failure::failed("neither XDG_STATE_HOME nor HOME is set".to_owned());
    let since = match args.since {
        Some(since) => Some((since, state.as_deref().ok_or_else(nowhere)?)),
        None => None,
    };
    let checked = rules(&args.file, *bus == Bus::Session, since)
        .map_err(|message| Failure { kind: Kind::Usage, message })?;
    let held = checked.held.iter().map(|held| {
        json!({ "rule": held.rule, "guest": held.guest, "from": rfc3339(held.from_ms), "to": rfc3339(held.to_ms) })
    });
    let unknown = checked.unknown.iter().map(|(rule, metrics)| json!({ "rule": rule, "metrics": metrics }));
    let value = json!({
        "rules": checked.rules,
        "held": since.map(|_| held.collect::<Vec<_>>()),
        "unknown": since.map(|_| unknown.collect::<Vec<_>>()),
    });
    output.print(&value, |output| {
        let count = checked.rules.len();
        let rules = if count == 1 { "rule" } else { "rules" };
        let mut text = format!("{}: {count} {rules}, all right\n", args.file.display());
        for (rule, metrics) in &checked.unknown {
            text += &format!(
                "{rule}: cannot be replayed, since the journal does not keep {}\n",
                metrics.join(", ")
            );
        }
        if since.is_some() && !checked.held.is_empty() {
            let mut table = Table::new(&[
                ("RULE", Align::Left),
                ("GUEST", Align::Left),
                ("FROM", Align::Left),
                ("TO", Align::Left),
            ]);
            for held in &checked.held {
                let times = [held.from_ms, held.to_ms].map(local_time);
                let [from, to] = times.each_ref().map(|time| time.as_str().into());
                table.row(vec![held.rule.as_str().into(), held.guest.as_str().into(), from, to]);
            }
            text += &table.render(output);
        } else if since.is_some() && checked.unknown.len() < count {
            let of = if checked.unknown.is_empty() { "None of them" } else { "None of the others" };
            text += &format!("{of} would have held.\n");
        }
        text
    })
}
