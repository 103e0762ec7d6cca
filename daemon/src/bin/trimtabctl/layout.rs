//! `trimtabctl layout`: a line for each cache, and in it a letter for each core.

use crate::exit::Failure;
use crate::output::Output;
use crate::table::{Align, Table};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_client::Client;
use trimtab_client::records::{CoreRecord, LayoutRecord};

/// A larger cache takes several lines, so that the picture fits into 80 columns.
const CORES_PER_LINE: usize = 16;

/// Prints the picture.
pub(crate) async fn show(client: &Client, output: &Output) -> Result<(), Failure> {
    let layout = client.read(client.manager().layout()).await?;
    output.print(&layout, |output| render(&layout, output))
}

fn render(layout: &LayoutRecord, output: &Output) -> String {
    use Align::{Left, Right};
    let names: BTreeSet<&String> =
        layout.cores.iter().flat_map(|it| it.now.iter().chain(&it.planned)).collect();
    let letters: BTreeMap<&String, char> =
        names.into_iter().zip(('a'..='z').chain('A'..='Z').chain(std::iter::repeat('?'))).collect();
    let letter = |guests: &[String], nobody: char| match guests {
        [] => nobody,
        [one] => letters[one],
        _ => '*',
    };
    let columns = [
        ("SOCKET", Right),
        ("NODE", Right),
        ("CACHE", Right),
        ("CPUS", Left),
        ("NOW", Left),
        ("PLANNED", Left),
    ];
    let mut table = Table::new(&columns);
    for cache in layout.cores.chunk_by(|a, b| (a.node, a.cache) == (b.node, b.cache)) {
        for cores in cache.chunks(CORES_PER_LINE) {
            let CoreRecord { socket, node, cache, .. } = cores[0];
            let cpus: BTreeSet<u32> = cores.iter().flat_map(|it| &it.cpus).copied().collect();
            let cpus = crate::cpus::list(cpus.into_iter());
            let now: String = cores.iter().map(|it| letter(&it.now, '.')).collect();
            let planned = cores.iter().map(|it| letter(&it.planned, if it.sidecore { '+' } else { '.' }));
            let planned = if layout.why_none.is_some() { "-".to_owned() } else { planned.collect() };
            let cells = [socket.to_string(), node.to_string(), cache.to_string(), cpus, now, planned];
            table.row(cells.map(Into::into).into());
        }
    }
    let state = match (&layout.why_none, layout.decision) {
        (Some(why), _) => format!("No layout is planned: {why}."),
        (None, Some(id)) => format!("The layout is in force (trimtabctl explain {id})."),
        (None, None) => {
            "The layout is not in force. It needs the mode enforce and policy.placement.layout, waits five minutes on a host that may get full, and is lifted while guests wait (trimtabctl notes).".to_owned()
        }
    };
    let legend: Vec<String> = letters.iter().map(|(name, letter)| format!("{letter}  {name}\n")).collect();
    let signs = "*  several guests\n+  emulator and I/O threads\n.  no busy guest\n";
    format!("{state}\n\n{}\nEach sign is one core:\n{}{signs}", table.render(output), legend.concat())
}
