//! Finds out whether nodes can work in the user's directory.
//!
//! virtiofsd takes on a user's identity only to create a file (passthrough/mod.rs: `unix_credentials_guard`), and does all else as root.
//! On NFS with root_squash, a job could make a file but neither open it again nor delete it.

use super::nodes::{AT_ONCE, Nodes};
use crate::output::Failure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use trimtab_cli::shell::quote;
use trimtab_vc::record::NodeRecord;

/// A hard NFS mount waits for its server for ever.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Has a node on each host open a file that only the user may open. If we cannot make one there, nodes only have to enter.
pub(crate) async fn check(nodes: Nodes<'_>, dir: &str) -> Result<(), Failure> {
    let probe = tempfile::Builder::new().prefix(".trimtab-vc-").tempfile_in(dir).ok();
    let name = probe.as_ref().and_then(|probe| Path::file_name(probe.path())?.to_str());
    let open = name.map(|name| format!(" && cat {name}")).unwrap_or_default();
    let line = format!("{{ cd {}{open}; }} 2>&1 || :", quote(dir));
    let by_host: BTreeMap<_, _> = nodes.record.nodes.iter().map(|node| (&node.host, node)).collect();
    stream::iter(by_host.into_values())
        .map(|node| ask(nodes, node, &line, dir))
        .buffered(AT_ONCE)
        .try_collect()
        .await
}

/// Runs a command that says nothing if the node can use `dir`.
async fn ask(nodes: Nodes<'_>, node: &NodeRecord, line: &str, dir: &str) -> Result<(), Failure> {
    let late = |_| format!("nodes on {} get no answer from {dir} within {} s", node.host, TIMEOUT.as_secs());
    let said = tokio::time::timeout(TIMEOUT, nodes.ask(node, line)).await.map_err(late)??;
    if said.is_empty() {
        return Ok(());
    }
    let said: String =
        String::from_utf8_lossy(&said).trim().replace(char::is_control, " ").chars().take(300).collect();
    Err(Failure::from(format!(
        "nodes on {} cannot use your files in {dir} ({said}). That host must have this directory, and its root must have access \
             to it, which NFS with root_squash denies. Ask the admin, or let 'run' copy the files: --in and --out",
        node.host
    )))
}
