//! Stand-ins for system services, served from this process on the private bus of a testbed host.

use crate::Host;
use crate::scenario::{Result, ScenarioError};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use zbus::object_server::Interface;
use zbus::{Connection, ObjectPath, Variant};

const DRIVES: [&str; 2] = ["/org/freedesktop/UDisks2/drives/ata", "/org/freedesktop/UDisks2/drives/nvme"];

fn failed(error: impl std::fmt::Display) -> ScenarioError {
    ScenarioError::Failed(format!("stand-in: {error}"))
}

/// One object under a well-known name, until this is dropped.
pub struct Service {
    connection: Connection,
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Service {
    /// Serves the object at the path that corresponds to the name.
    pub fn start(host: &Host, name: &'static str, object: impl Interface) -> Result<Self> {
        let policy = format!(
            "<busconfig><policy user='root'><allow own='{name}'/></policy>\
             <policy context='default'><allow send_destination='{name}'/></policy></busconfig>"
        );
        host.add_bus_policy(&format!("{name}.conf"), &policy)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let (address, path) = (host.bus_address(), format!("/{}", name.replace('.', "/")));
        let bus = zbus::connection::Builder::address(address.as_str()).serve_at(path, object).name(name);
        let (stop, stopped) = oneshot::channel();
        let connection = runtime.block_on(bus.build()).map_err(failed)?;
        let service = Self { connection, runtime: runtime.handle().clone(), _stop: stop };
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(service)
    }
}

/// udisks2 with an ATA and an NVMe drive.
pub(super) struct Udisks(Service, watch::Sender<Vec<&'static str>>);

impl Udisks {
    pub(super) fn start(host: &Host) -> Result<Self> {
        let (sender, warnings) = watch::channel(Vec::new());
        Ok(Self(Service::start(host, "org.freedesktop.UDisks2", Drives(warnings))?, sender))
    }

    /// Gives the NVMe drive another critical warning, and fails the ATA drive's self-assessment.
    pub(super) fn warn(&self, warning: &'static str) -> Result<()> {
        self.1.send_modify(|warnings| warnings.push(warning));
        let body =
            ("org.freedesktop.UDisks2.NVMe.Controller", Properties::new(), vec!["SmartCriticalWarning"]);
        let interface = "org.freedesktop.DBus.Properties";
        let signal =
            self.0.connection.emit_signal(None::<&str>, DRIVES[1], interface, "PropertiesChanged", &body);
        self.0.runtime.block_on(signal).map_err(failed)
    }
}

type Properties = HashMap<&'static str, Variant<'static>>;

struct Drives(watch::Receiver<Vec<&'static str>>);

#[zbus::interface(name = "org.freedesktop.DBus.ObjectManager")]
impl Drives {
    fn get_managed_objects(&self) -> HashMap<ObjectPath<'static>, HashMap<String, Properties>> {
        let warnings = self.0.borrow().clone();
        let path = ObjectPath::from_static_str_unchecked;
        let named =
            |name: &str, properties: Properties| (format!("org.freedesktop.UDisks2.{name}"), properties);
        let drive = |serial: &'static str, interface, state| {
            let about = named("Drive", [("Model", "Acme".into()), ("Serial", serial.into())].into());
            HashMap::from([about, named(interface, [("SmartUpdated", 1_u64.into()), state].into())])
        };
        let block = named("Block", [("Drive", path(DRIVES[0]).into())].into());
        HashMap::from([
            (path(DRIVES[0]), drive("A1", "Drive.Ata", ("SmartFailing", (!warnings.is_empty()).into()))),
            (path(DRIVES[1]), drive("N1", "NVMe.Controller", ("SmartCriticalWarning", warnings.into()))),
            (path("/org/freedesktop/UDisks2/block_devices/sdq"), [block].into()),
        ])
    }
}

/// logind, which only notes that it was asked to switch off.
#[derive(Clone, Default)]
pub struct Logind {
    /// Whether a backup blocks the shutdown.
    pub is_inhibited: Arc<AtomicBool>,
    /// Whether it was asked.
    pub is_off: Arc<AtomicBool>,
}

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl Logind {
    fn list_inhibitors(&self) -> Vec<(String, String, String, String, u32, u32)> {
        let mode = if self.is_inhibited.load(Relaxed) { "block" } else { "delay" };
        vec![("sleep:shutdown".into(), "backup".into(), "tape is running".into(), mode.into(), 0, 1)]
    }

    fn can_power_off(&self) -> String {
        "yes".to_owned()
    }

    fn power_off(&self, interactive: bool) {
        self.is_off.store(!interactive, Relaxed);
    }
}
