//! Tells the nodes when to signal their ranks. They keep the time limit themselves: their clocks stand still while they are parked, as
//! the cluster's lifetime does.

use super::nodes::{AT_ONCE, NodeError, Nodes};
use super::spool;
use crate::client::Client;
use crate::output::Failure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::time::{Duration, Instant};
use trimtab_vc::order::now_s;
use trimtab_vc::record::NodeRecord;

/// Has the ranks signalled `grace_s` before the time limit. Returns false if an earlier alarm has rung.
pub(super) async fn set(nodes: Nodes<'_>, grace_s: u64) -> Result<bool, Failure> {
    let Some(until) = nodes.record.until else { return Ok(true) };
    let (begin, left_s) = (Instant::now(), until.saturating_sub(now_s()).saturating_sub(grace_s) as f64);
    let alarms = stream::iter(&nodes.record.nodes).map(|node| set_on(nodes, node, begin, left_s));
    Ok(!alarms.buffer_unordered(AT_ONCE).try_collect::<Vec<bool>>().await?.contains(&false))
}

/// Has a node signal its ranks `left_s` after `begin`. That goes by the node's own clock, since a login takes seconds on a busy one, and
/// mpirun kills all ranks when the first has ended with an error.
async fn set_on(nodes: Nodes<'_>, node: &NodeRecord, begin: Instant, left_s: f64) -> Result<bool, Failure> {
    let said = nodes.ask(node, "cat /proc/uptime").await?;
    let uptime_s = String::from_utf8_lossy(&said).split(' ').next().and_then(|it| it.parse::<f64>().ok());
    let uptime_s = uptime_s.ok_or_else(|| NodeError::new(node, "it does not tell its uptime"))?;
    let due_s = (uptime_s + left_s - begin.elapsed().as_secs_f64()).max(0.0);
    Ok(nodes.ask(node, &spool::script(&format!("alarm {due_s:.2}"))).await?.is_empty())
}

/// Runs forever, setting the alarm whenever a continued job has come back with that of its old time limit.
pub(super) async fn renew<T>(client: &Client, nodes: Nodes<'_>) -> T {
    let name = &nodes.record.name;
    let renew = async || {
        let nodes = Nodes { record: &client.needs_alarm(name).await?, ssh: nodes.ssh };
        let said = nodes.ask(nodes.first()?, &format!("cat {}/ending", spool::DIR)).await?;
        let grace_s = String::from_utf8_lossy(&said).split_whitespace().nth(1).and_then(|it| it.parse().ok());
        match grace_s {
            Some(grace_s) if set(nodes, grace_s).await? => client.alarm(name, grace_s).await,
            _ => Ok(()),
        }
    };
    loop {
        // trimtab-vcd goes on asking, and replaces no checkpoint meanwhile.
        drop(renew().await);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
