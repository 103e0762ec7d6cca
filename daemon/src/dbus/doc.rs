//! A wrapper that adds two things to a zbus interface: properties taken from a record, and documentation that tools can show.
//!
//! zbus writes doc comments as XML comments; here they become the `org.gtk.GDBus.DocString` annotations that d-feet and gdbus-codegen
//! read. Child objects only list their interface names, or a host with 200 guests would send the same text 200 times.

use std::collections::HashMap;
use std::fmt::Write;
use trimtab_client::proxy::Error;
use trimtab_client::records::Property;
use zbus::message::{Header, Message};
use zbus::names::{InterfaceName, MemberName};
use zbus::object_server::{DispatchResult, Interface, SignalEmitter};
use zbus::wire::serialized::Context;
use zbus::wire::{LE, to_bytes};
use zbus::{BoxDBusError, Connection, ObjectServer, OwnedVariant, Variant, fdo};

/// Indentation at which zbus writes the interfaces of the introspected object itself.
const OWN_LEVEL: usize = 2;

/// Property values by name.
pub(super) type Values = HashMap<String, OwnedVariant>;

/// The parts of an interface that zbus's `#[interface]` cannot express.
pub(super) trait ExportedInterface: Interface {
    /// Description of the whole interface, one paragraph.
    const DOC: &'static str;
    /// Read-only properties that come from a record. A getter in the `#[interface]` block takes precedence.
    const PROPERTIES: &'static [Property] = &[];

    /// Current values of `PROPERTIES`, without the absent ones.
    fn values(&self) -> Values {
        Values::new()
    }

    /// The error for a client that asks for an absent property.
    fn not_found(&self, property: &str) -> Error {
        Error::NotFound(format!("{property} cannot be measured at the moment"))
    }
}

/// Converts a record to property values.
pub(super) fn to_values(record: &(impl serde::Serialize + zbus::Type)) -> Values {
    let values = to_bytes(Context::new(LE, 0), record).and_then(|data| Ok(data.deserialize::<Values>()?.0));
    values.inspect_err(|error| tracing::error!(%error, "cannot encode properties")).unwrap_or_default()
}

/// An interface as it is exported on the bus.
pub(super) struct Documented<I>(pub(super) I);

#[zbus::export::async_trait::async_trait]
impl<I: ExportedInterface> Interface for Documented<I> {
    fn name() -> InterfaceName<'static> {
        I::name()
    }

    fn spawn_tasks_for_methods(&self) -> bool {
        self.0.spawn_tasks_for_methods()
    }

    async fn get(
        &self,
        property: &str,
        server: &ObjectServer,
        connection: &Connection,
        header: Option<&Header<'_>>,
        emitter: &SignalEmitter<'_>,
    ) -> Option<Result<OwnedVariant, BoxDBusError>> {
        self.0.get(property, server, connection, header, emitter).await.or_else(|| {
            let is_known = I::PROPERTIES.iter().any(|known| known.name() == property);
            let not_found = || Box::new(self.0.not_found(property)) as BoxDBusError;
            is_known.then(|| self.0.values().remove(property).ok_or_else(not_found))
        })
    }

    async fn get_all(
        &self,
        server: &ObjectServer,
        connection: &Connection,
        header: Option<&Header<'_>>,
        emitter: &SignalEmitter<'_>,
    ) -> fdo::Result<Values> {
        let mut values = self.0.values();
        values.extend(self.0.get_all(server, connection, header, emitter).await?);
        Ok(values)
    }

    fn set<'call>(
        &'call self,
        property: &'call str,
        value: &'call Variant<'_>,
        server: &'call ObjectServer,
        connection: &'call Connection,
        header: Option<&'call Header<'_>>,
        emitter: &'call SignalEmitter<'_>,
    ) -> DispatchResult<'call> {
        self.0.set(property, value, server, connection, header, emitter)
    }

    async fn set_mut(
        &mut self,
        property: &str,
        value: &Variant<'_>,
        server: &ObjectServer,
        connection: &Connection,
        header: Option<&Header<'_>>,
        emitter: &SignalEmitter<'_>,
    ) -> Option<Result<(), BoxDBusError>> {
        self.0.set_mut(property, value, server, connection, header, emitter).await
    }

    fn call<'call>(
        &'call self,
        server: &'call ObjectServer,
        connection: &'call Connection,
        message: &'call Message,
        name: MemberName<'call>,
    ) -> DispatchResult<'call> {
        self.0.call(server, connection, message, name)
    }

    fn call_mut<'call>(
        &'call mut self,
        server: &'call ObjectServer,
        connection: &'call Connection,
        message: &'call Message,
        name: MemberName<'call>,
    ) -> DispatchResult<'call> {
        self.0.call_mut(server, connection, message, name)
    }

    fn introspect_to_writer(&self, writer: &mut dyn Write, level: usize) {
        let result = if level > OWN_LEVEL {
            writeln!(writer, "{:level$}<interface name=\"{}\"/>", "", I::name())
        } else {
            let mut xml = String::new();
            self.0.introspect_to_writer(&mut xml, level);
            annotate(&add_properties(&xml, I::PROPERTIES), I::DOC, writer)
        };
        if let Err(error) = result {
            tracing::debug!(%error, "introspection data not written");
        }
    }
}

/// Appends `properties` to an interface's XML in zbus's layout, replacing bare declarations of the same name.
fn add_properties(xml: &str, properties: &[Property]) -> String {
    let mut xml = xml.replace("  </interface>\n", "");
    for property @ Property { signature, emits, doc, .. } in properties {
        let tag = format!("    <property name=\"{}\" type=\"{signature}\" access=\"read\"", property.name());
        xml = xml.replace(&format!("{tag}/>\n"), "") + &format!("<!--\n{doc}\n-->\n{tag}>\n");
        if !emits.is_empty() {
            let name = "org.freedesktop.DBus.Property.EmitsChangedSignal";
            xml += &format!("      <annotation name=\"{name}\" value=\"{emits}\"/>\n");
        }
        xml += "    </property>\n";
    }
    xml + "  </interface>\n"
}

/// Copies the interface's XML, one tag a line as zbus writes it, turning each comment into an annotation at the end of
/// the element that it precedes, and adding `doc` at the end of the interface.
fn annotate(xml: &str, doc: &str, out: &mut dyn Write) -> std::fmt::Result {
    let mut comment: Option<Vec<&str>> = None;
    let mut pending: Option<String> = None;
    for line in xml.lines() {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        match (&mut comment, text) {
            (_, "<!--") => comment = Some(Vec::new()),
            (Some(lines), "-->") => {
                pending = Some(lines.join(" "));
                comment = None;
            }
            (Some(lines), _) => lines.push(text),
            (None, "</interface>") => {
                annotation(out, indent + 2, doc)?;
                writeln!(out, "{line}")?;
            }
            (None, "</method>" | "</signal>" | "</property>") => {
                if let Some(doc) = pending.take() {
                    annotation(out, indent + 2, &doc)?;
                }
                writeln!(out, "{line}")?;
            }
            (None, _) => match (text.strip_prefix("<property ").and(line.strip_suffix("/>")), pending.take())
            {
                (Some(open), Some(doc)) => {
                    writeln!(out, "{open}>")?;
                    annotation(out, indent + 2, &doc)?;
                    writeln!(out, "{:indent$}</property>", "")?;
                }
                (_, doc) => {
                    pending = doc;
                    writeln!(out, "{line}")?;
                }
            },
        }
    }
    Ok(())
}

fn annotation(out: &mut dyn Write, indent: usize, doc: &str) -> std::fmt::Result {
    // People read this XML, so apostrophes stay as they are.
    let value = quick_xml::escape::minimal_escape(doc.trim()).replace('"', "&quot;");
    writeln!(out, "{:indent$}<annotation name=\"org.gtk.GDBus.DocString\" value=\"{value}\"/>", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_become_annotations_of_what_follows() {
        let xml = "<interface name=\"a.B\">\n  <!--\n   Do \"it\"\n   <now> & here.\n   -->\n  <method name=\"Do\">\n    \
            <arg name=\"x\" type=\"s\" direction=\"in\"/>\n  </method>\n  <!--\n   P.\n   -->\n  <property name=\"P\" \
            type=\"s\" access=\"read\"/>\n  <property name=\"Q\" type=\"s\" access=\"read\"/>\n</interface>\n";
        let mut out = String::new();
        annotate(xml, "All.", &mut out).unwrap();
        let want = "<interface name=\"a.B\">\n  <method name=\"Do\">\n    <arg name=\"x\" type=\"s\" direction=\"in\"/>\n    \
            <annotation name=\"org.gtk.GDBus.DocString\" value=\"Do &quot;it&quot; &lt;now> &amp; here.\"/>\n  </method>\n  \
            <property name=\"P\" type=\"s\" access=\"read\">\n    \
            <annotation name=\"org.gtk.GDBus.DocString\" value=\"P.\"/>\n  </property>\n  \
            <property name=\"Q\" type=\"s\" access=\"read\"/>\n  \
            <annotation name=\"org.gtk.GDBus.DocString\" value=\"All.\"/>\n</interface>\n";
        assert_eq!(out, want);
    }
}
