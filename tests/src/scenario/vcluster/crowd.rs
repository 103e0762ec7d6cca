//! Starts 20 clusters of 10 stub nodes at once on two hosts, to find races in placement, naming and address allocation.

use super::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::{Error, Nodes, Site};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs::File;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

const CLUSTERS: usize = 20;
const NODES: usize = 10;
/// Enough capacity and addresses for 200 nodes.
const CONFIG: &str =
    "addresses = '10.77.0.3/24'\ncount = 250\nvcpus_per_cpu = 250.0\n[quota]\nnodes = 200\nvcpus = 200";

/// An entry of `trimtab-vc --json ls`.
#[derive(Debug, Deserialize)]
struct Cluster {
    stage: String,
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    name: String,
    address: Option<String>,
}

/// Starts and ends the clusters. Returns the seconds until all nodes had their place.
///
/// # Errors
/// Also if a name or an address was given twice, or something is left.
pub fn play() -> Result<f64> {
    let site = Site::of(2).vcd(Nodes::Stubs, CONFIG).start()?;
    let begin = Instant::now();
    let said = site.work().join("ups.log");
    let up = |number: usize| -> Result<Child> {
        let (name, nodes) = (format!("c{number}"), NODES.to_string());
        let mut up = site.services[0].command(&["up", &name, "-n", &nodes, "--mem", "96M"]);
        let log = File::options().create(true).append(true).open(&said).map_err(Error::io("open a log"))?;
        Ok(up.stdout(Stdio::null()).stderr(log).spawn().map_err(Error::io("trimtab-vc"))?)
    };
    let ups = (0..CLUSTERS).map(up).collect::<Result<Vec<_>>>()?;
    let list = || -> Result<Vec<Cluster>> {
        let text = site.vc(0, &["--json", "ls"])?;
        serde_json::from_str(&text).map_err(|error| ScenarioError::Failed(error.to_string()))
    };
    let all = |holds: fn(&Cluster) -> bool| {
        wait_for("200 nodes", Duration::from_secs(60), || {
            let all = list().map_err(|error| error.to_string())?;
            let so = all.iter().filter(|cluster| cluster.nodes.len() == NODES && holds(cluster)).count();
            let said = std::fs::read_to_string(&said).unwrap_or_default();
            if so == CLUSTERS { Ok(all) } else { Err(format!("{so} of {} clusters\n{said}", all.len())) }
        })
    };
    all(|cluster| cluster.nodes.iter().all(|node| node.address.is_some()))?;
    let planning_s = begin.elapsed().as_secs_f64();
    let ready = all(|cluster| cluster.stage == "ready")?;
    let nodes: Vec<&Node> = ready.iter().flat_map(|cluster| &cluster.nodes).collect();
    let names: BTreeSet<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let addresses: BTreeSet<&str> = nodes.iter().filter_map(|node| node.address.as_deref()).collect();
    if [names.len(), addresses.len()] != [nodes.len(); 2] {
        return Err(Error::Broken(format!("names or addresses are given twice: {nodes:?}")).into());
    }
    for mut up in ups {
        up.wait().map_err(Error::io("wait for trimtab-vc"))?;
    }
    let down = |number: usize| -> Result<Child> {
        let mut down = site.services[0].command(&["down", &format!("c{number}")]);
        Ok(down.stderr(Stdio::null()).spawn().map_err(Error::io("trimtab-vc"))?)
    };
    for mut down in (0..CLUSTERS).map(down).collect::<Result<Vec<_>>>()? {
        down.wait().map_err(Error::io("wait for trimtab-vc"))?;
    }
    site.clean(Duration::from_secs(10))?;
    if let [left, ..] = &list()?[..] {
        return Err(ScenarioError::Failed(format!("a cluster is left: {left:?}")));
    }
    site.down()?;
    Ok(planning_s)
}
