//! The parts of a node's XML that name CPUs and NUMA nodes of its host.

use super::cores::NumaNode;
use crate::record::Shape;
use roxmltree::Document;

fn cpu_list(hosts: &[NumaNode]) -> String {
    Vec::from_iter(hosts.iter().flat_map(|it| &it.cpus).map(u32::to_string)).join(",")
}

/// `<vcpu>`, and what keeps each cell of the node on one of these NUMA nodes. Memory is only `preferred` there: with `strict`, the node
/// would be killed when that runs out.
pub(super) fn elements(shape: Shape, hosts: &[NumaNode]) -> String {
    let vcpu = format!("<vcpu placement='static' cpuset='{}'>{}</vcpu>", cpu_list(hosts), shape.vcpus);
    match hosts {
        [] => format!("<vcpu>{}</vcpu>", shape.vcpus),
        [one] => format!("{vcpu}<numatune><memory mode='preferred' nodeset='{}'/></numatune>", one.id),
        _ => {
            let (each, mut pins, mut memory) =
                (shape.vcpus as usize / hosts.len(), String::new(), String::new());
            for (cell, host) in hosts.iter().enumerate() {
                let cpus = cpu_list(&hosts[cell..=cell]);
                let pin = |vcpu| format!("<vcpupin vcpu='{vcpu}' cpuset='{cpus}'/>");
                pins.extend((cell * each..(cell + 1) * each).map(pin));
                memory += &format!("<memnode cellid='{cell}' mode='preferred' nodeset='{}'/>", host.id);
            }
            format!("{vcpu}<cputune>{pins}</cputune><numatune>{memory}</numatune>")
        }
    }
}

/// The children of `<cpu>` that show the node a cell for each of these NUMA nodes. They share one socket, since Open MPI 5 refuses to bind a
/// rank's threads across two (`span-packages-multiple` in PRRTE's `rmaps_base_binding.c`).
pub(super) fn topology(shape: Shape, hosts: &[NumaNode]) -> String {
    let cells = hosts.len().max(1) as u64;
    let cores = u64::from(shape.vcpus) / cells;
    let topology = format!("<topology sockets='1' dies='1' cores='{}' threads='1'/>", shape.vcpus);
    let cell = |n: u64| {
        let (first, last, mib) = (n * cores, (n + 1) * cores - 1, (shape.memory_mib + n) / cells);
        format!("<cell id='{n}' cpus='{first}-{last}' memory='{mib}' unit='MiB'/>")
    };
    if cells == 1 {
        topology
    } else {
        format!("{topology}<numa>{}</numa>", String::from_iter((0..cells).map(cell)))
    }
}

/// For each cell of a domain, the NUMA node that its memory is on, if the XML names one. A domain without cells counts as one.
pub(super) fn memory_nodes(xml: &str) -> Vec<Option<u32>> {
    let Ok(document) = Document::parse(xml) else { return vec![None] };
    let within = |name: &'static str| {
        document
            .descendants()
            .filter(move |it| it.is_element() && it.parent().is_some_and(|it| it.has_tag_name(name)))
    };
    let mut nodes = Vec::from_iter(within("numatune").map(|it| it.attribute("nodeset")?.parse().ok()));
    nodes.resize(within("numa").count().max(1), None);
    nodes
}

/// The XML without the CPUs and NUMA nodes of any host; `None` if it names none. What the node itself sees stays the same.
pub(super) fn removed(xml: &str) -> Option<String> {
    let document = Document::parse(xml).ok()?;
    let mut rest = xml.to_owned();
    for node in document.descendants().rev() {
        let range = match node.tag_name().name() {
            "numatune" | "vcpupin" | "emulatorpin" => Some(node.range()),
            "vcpu" => node.attribute_node("cpuset").map(|it| it.range()),
            _ => None,
        };
        rest.replace_range(range.unwrap_or_default(), "");
    }
    (rest != xml).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(ids: &[u32]) -> String {
        let shape = Shape { vcpus: 4, memory_mib: 513 };
        let hosts = Vec::from_iter(ids.iter().map(|&id| NumaNode {
            id,
            cpus: vec![id, id + 8],
            ..NumaNode::default()
        }));
        format!("<domain>{}<cpu>{}</cpu></domain>", elements(shape, &hosts), topology(shape, &hosts))
    }

    #[test]
    fn each_cell_has_its_vcpus_and_its_memory_on_one_numa_node() {
        let xml = domain(&[3, 1]);
        for part in [
            "<vcpupin vcpu='1' cpuset='3,11'/><vcpupin vcpu='2' cpuset='1,9'/>",
            "sockets='1' dies='1' cores='4'",
            "<cell id='0' cpus='0-1' memory='256' unit='MiB'/><cell id='1' cpus='2-3' memory='257' unit='MiB'/>",
        ] {
            assert!(xml.contains(part), "{xml}");
        }
        assert_eq!(memory_nodes(&xml), [Some(3), Some(1)]);
        assert_eq!(memory_nodes(&domain(&[2])), [Some(2)]);
        assert_eq!(memory_nodes(&domain(&[])), [None]);
    }

    #[test]
    fn a_node_keeps_its_cells_when_it_loses_its_place() {
        assert_eq!(removed(&domain(&[])), None);
        for ids in [&[2][..], &[3, 1]] {
            let rest = removed(&domain(ids)).unwrap();
            assert!(!rest.contains("set="), "{rest}");
            assert_eq!(memory_nodes(&rest), vec![None; ids.len()]);
        }
    }
}
