//! Keeps a mix running for a command, which tries settings and names the phases.

use super::stage::Stage;
use crate::Error;
use crate::scenario::{Result, hosts, report};
use crate::trimtab::PROGRAMS;
use std::process::Command;

/// Runs the command with `node` on its path. A phase lasts until it writes another name to the file `$PHASE`. Returns whether it succeeded.
pub(super) fn run(stage: &mut Stage, program: &str, arguments: &[String]) -> Result<bool> {
    let (host, file) = (stage.site.host(0), stage.site.work().join("phase"));
    let shell = hosts::shell(host, &format!("env PATH=\"{PROGRAMS}:$PATH\" sh"));
    let path = hosts::path_with_node(&stage.site, &format!("{}) {shell} ;;\n", host.name()))?;
    report::write(&file, "")?;
    let named = || Some(std::fs::read_to_string(&file).ok()?.split_whitespace().next()?.to_owned());
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", path).env("PHASE", &file).env("LOGS", &stage.out);
    let mut child = command.spawn().map_err(Error::io(format!("run {program}")))?;
    let mut status = None;
    while status.is_none() {
        let name = named().unwrap_or_else(|| "held".to_owned());
        let measured = stage.measure_until(&name, |_, _| {
            status = child.try_wait().map_err(Error::io(format!("wait for {program}")))?;
            Ok(status.is_some() || named().is_some_and(|new| new != name))
        });
        measured.inspect_err(|_| drop(child.kill()))?;
    }
    Ok(status.is_some_and(|status| status.success()))
}
