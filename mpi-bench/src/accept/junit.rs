//! The verdict as JUnit XML, which CI systems show. The test cases are the same from run to run: each node, `links` and `cluster`.

use std::collections::BTreeMap;
use std::io;

use quick_xml::Writer;
use quick_xml::events::{BytesDecl, BytesText, Event};

use super::makeup;
use crate::document::Document;
use crate::verdict::{Finding, Verdict};

const SUITE: &str = "trimtab-bench suite accept";

/// Test cases by class and name, each with its findings.
type Cases<'a> = BTreeMap<(&'static str, &'a str), Vec<&'a Finding>>;

/// The file's text; `None` if the run has no verdict.
pub(crate) fn junit(run: &Document) -> Option<Vec<u8>> {
    let verdict = run.acceptance.as_ref()?;
    let (cluster, links) = (("accept", "cluster"), ("accept", "links"));
    let mut cases = Cases::from([(cluster, Vec::new())]);
    // What was not compared has not passed.
    let nodes = makeup::nodes(run)
        .iter()
        .filter(|_| verdict.nodes > 0)
        .map(|node| ("accept.nodes", makeup::name(node)));
    cases.extend(nodes.chain((verdict.links > 0).then_some(links)).map(|case| (case, Vec::new())));
    for finding in &verdict.findings {
        let case = match &finding.nodes[..] {
            [] => cluster,
            [node] => ("accept.nodes", node.as_str()),
            _ => links,
        };
        cases.entry(case).or_default().push(finding);
    }
    let mut xml = Writer::new_with_indent(Vec::new(), ' ', 2);
    write(&mut xml, verdict, &cases).ok()?;
    Some([xml.into_inner(), b"\n".to_vec()].concat())
}

/// XML has no way to write most control characters, and a host name may hold any.
fn plain(text: &str) -> String {
    text.replace(|c: char| (c.is_control() && c != '\n') || matches!(c, '\u{fffe}' | '\u{ffff}'), "\u{fffd}")
}

fn write(xml: &mut Writer<Vec<u8>>, verdict: &Verdict, cases: &Cases<'_>) -> io::Result<()> {
    let failures = cases.values().filter(|findings| !findings.is_empty()).count();
    let [tests, failures] = [cases.len(), failures].map(|count| count.to_string());
    let totals = [("name", SUITE), ("tests", &tests), ("failures", &failures), ("errors", "0")];
    xml.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
    xml.create_element("testsuites").with_attributes(totals).write_inner_content(|xml| {
        xml.create_element("testsuite").with_attributes(totals).write_inner_content(|xml| {
            cases.iter().try_for_each(|(case, findings)| write_case(xml, *case, findings))?;
            let text = plain(&verdict.text(true));
            xml.create_element("system-out").write_text_content(BytesText::new(&text)).map(drop)
        })?;
        Ok(())
    })?;
    Ok(())
}

/// Readers expect one failure in a case, so the first finding is its message, and all of them are its text.
fn write_case(
    xml: &mut Writer<Vec<u8>>,
    (class, name): (&str, &str),
    findings: &[&Finding],
) -> io::Result<()> {
    let case = xml.create_element("testcase").with_attributes([("classname", class), ("name", &plain(name))]);
    let Some(first) = findings.first() else { return case.write_empty().map(drop) };
    let all: Vec<String> = findings.iter().map(|finding| plain(&finding.text)).collect();
    case.write_inner_content(|xml| {
        let failure =
            xml.create_element("failure").with_attributes([("type", &*first.what), ("message", &all[0])]);
        failure.write_text_content(BytesText::new(&all.join("\n"))).map(drop)
    })?;
    Ok(())
}
