//! One cluster of 1,000 stub nodes on 20 hosts. Orders and images take their real path, through trimtabd and trimtab-link.

use super::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::{Nodes, Site};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const HOSTS: usize = 20;
const CONFIG: &str = "addresses = '10.77.1.1/16'\ncount = 1200\nvcpus_per_cpu = 250.0\n\
                      [quota]\nnodes = 1000\nvcpus = 1000\nmemory_gib = 1024000";

/// Returns the seconds until a cluster that does not fit was refused, and until one that fits was up.
///
/// # Errors
/// Also if the nodes of a host do not know all addresses.
pub fn play() -> Result<[f64; 2]> {
    // The 19th default name, "hosts", is taken by a file of the testbed.
    let site = Site::of(HOSTS).each(|host| host.name.insert(4, '-')).vcd(Nodes::Stubs, CONFIG).start()?;
    let up = |more: &[&str]| site.vc(0, &[&["up", "thousand", "-n", "1000"], more].concat());
    wait_for("room on all hosts", Duration::from_secs(90), || {
        let plan = up(&["--mem=96M", "--dry-run"]).map_err(|error| error.to_string())?;
        if plan.lines().count() == HOSTS { Ok(()) } else { Err(plan) }
    })?;
    let begin = Instant::now();
    let refused_s = match up(&["--mem=1T"]) {
        Err(why) if why.to_string().contains("there is no room") => begin.elapsed().as_secs_f64(),
        other => return Err(ScenarioError::Failed(format!("expected a refusal: {other:?}"))),
    };
    let begin = Instant::now();
    up(&["--mem=96M"])?;
    let up_s = begin.elapsed().as_secs_f64();
    for host in site.hosts() {
        let lines = host.exec(&["sh", "-c", "grep thousand- /run/trimtab-vc/*/hosts"])?;
        let known = lines.split_whitespace().collect::<BTreeSet<_>>().len() / 2;
        if known != 1000 {
            return Err(ScenarioError::Failed(format!("the nodes of {} know {known} others", host.name())));
        }
    }
    site.vc(0, &["down", "thousand"])?;
    site.clean(Duration::from_secs(10))?;
    site.down()?;
    Ok([refused_s, up_s])
}
