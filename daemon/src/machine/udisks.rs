//! Follows the SMART and NVMe warnings that udisks2 collects (data/org.freedesktop.UDisks2.xml in its source; NVMe since 2.10).
//!
//! Must not: start udisks2, or ask it to touch a disk. trimtabd.service wants it, so an admin can stop or mask it.

use super::MachineEvent;
use futures_util::StreamExt as _;
use futures_util::stream::SelectAll;
use std::collections::HashMap;
use std::num::NonZero;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{sleep, timeout};
use trimtab_client::bus::Bus;
use trimtab_cluster::health::{Kind, Reading};
use zbus::{MessageStream, OwnedObjectPath, OwnedVariant};

/// udisks2 itself refreshes its data this often.
const REFRESH: Duration = Duration::from_secs(600);
/// The pause after a change, in which those of the other drives arrive.
const SETTLE: Duration = Duration::from_secs(5);
/// The most unwatched drives that the status names.
const MAX_NAMED: usize = 8;
/// A drive has changed, has come or gone, and udisks2 itself has.
const CHANGES: [&str; 3] = [
    "type='signal',sender='org.freedesktop.UDisks2',path_namespace='/org/freedesktop/UDisks2/drives'",
    "type='signal',sender='org.freedesktop.UDisks2',interface='org.freedesktop.DBus.ObjectManager'",
    "type='signal',sender='org.freedesktop.DBus',member='NameOwnerChanged',arg0='org.freedesktop.UDisks2'",
];

/// Properties by interface and name.
type Object = HashMap<String, HashMap<String, OwnedVariant>>;
type Objects = HashMap<OwnedObjectPath, Object>;

#[zbus::proxy(
    interface = "org.freedesktop.DBus.ObjectManager",
    default_service = "org.freedesktop.UDisks2",
    default_path = "/org/freedesktop/UDisks2"
)]
trait Udisks {
    #[zbus(no_autostart)]
    fn get_managed_objects(&self) -> zbus::Result<Objects>;
}

/// Reports the drives now and after every change.
pub(super) async fn watch(bus: Bus, results: UnboundedSender<MachineEvent>) {
    loop {
        if let Ok(Err(error)) = timeout(REFRESH, report_and_wait(&bus, &results)).await {
            tracing::debug!(%error, "cannot follow udisks2");
        }
        sleep(SETTLE).await;
    }
}

async fn report_and_wait(bus: &Bus, results: &UnboundedSender<MachineEvent>) -> zbus::Result<()> {
    let connection = bus.builder().build().await?;
    let mut changes = SelectAll::new();
    for rule in CHANGES {
        changes.push(MessageStream::for_match_rule(rule, &connection, NonZero::new(1024)).await?);
    }
    let event = match UdisksProxy::new(&connection).await?.get_managed_objects().await {
        Ok(all) => MachineEvent::Drives(
            all.keys().filter_map(|path| drive(&all, path)).flatten().collect(),
            status(&all),
        ),
        Err(error) => {
            tracing::debug!(%error, "udisks2 does not answer");
            MachineEvent::Drives(Vec::new(), "off: udisks2 does not run".to_owned())
        }
    };
    drop(results.send(event));
    changes.next().await;
    Ok(())
}

/// Which drives are watched, for `trimtabctl status`.
fn status(all: &Objects) -> String {
    let is_fixed = |object: &Object| {
        property::<bool>(object, "Drive", "MediaRemovable") != Some(true)
            && property::<String>(object, "Drive", "ConnectionBus").is_some_and(|bus| bus != "usb")
    };
    let fixed = all.iter().filter(|(_, object)| is_fixed(object)).map(|(path, _)| path);
    let (watched, unwatched): (Vec<_>, Vec<_>) = fixed.partition(|path| drive(all, path).is_some());
    let mut disks: Vec<String> = unwatched.iter().flat_map(|path| disks(all, path)).collect();
    disks.sort();
    let more = match disks.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    disks.truncate(MAX_NAMED);
    let rest = if disks.is_empty() {
        String::new()
    } else {
        format!("; no SMART data of {}{more}", disks.join(" "))
    };
    format!("{} watched by udisks2{rest}", watched.len())
}

/// The block devices of a drive, sorted.
fn disks(all: &Objects, drive: &OwnedObjectPath) -> Vec<String> {
    let blocks = all.iter().filter(|(_, block)| {
        property::<OwnedObjectPath>(block, "Block", "Drive").as_ref() == Some(drive)
            && !block.contains_key("org.freedesktop.UDisks2.Partition")
    });
    let mut disks: Vec<String> =
        blocks.filter_map(|(path, _)| Some(path.as_str().rsplit('/').next()?.to_owned())).collect();
    disks.sort();
    disks
}

fn property<T: TryFrom<OwnedVariant>>(object: &Object, interface: &str, name: &str) -> Option<T> {
    let value = object.get(&format!("org.freedesktop.UDisks2.{interface}"))?.get(name)?;
    T::try_from(value.try_clone().ok()?).ok()
}

/// The readings of one object; `None` unless it is a built-in drive whose SMART data has been read.
fn drive(all: &Objects, path: &OwnedObjectPath) -> Option<[Reading; 2]> {
    let object = all.get(path)?;
    let about = |name| property::<String>(object, "Drive", name).unwrap_or_default();
    let was_read = |interface| property::<u64>(object, interface, "SmartUpdated").is_some_and(|at| at > 0);
    let mut warnings: Vec<String> = if about("ConnectionBus") == "usb" {
        return None;
    } else if was_read("NVMe.Controller") {
        property(object, "NVMe.Controller", "SmartCriticalWarning")?
    } else if was_read("Drive.Ata") {
        let is_failing: bool = property(object, "Drive.Ata", "SmartFailing")?;
        is_failing.then(|| "SMART self-assessment failed".to_owned()).into_iter().collect()
    } else {
        return None;
    };
    let failures: Vec<String> = warnings.extract_if(.., |warning| warning == "readonly").collect();
    let disks = disks(all, path);
    // Device names can change at a reboot, so they are only a detail.
    let part = format!("disk {}, serial {}", about("Model"), about("Serial"));
    Some([(Kind::DiskWarning, warnings), (Kind::DiskFailed, failures)].map(|(kind, found)| Reading {
        detail: [&disks[..], &found[..]].concat().join(", "),
        disks: disks.clone(),
        ..Reading::new(kind, &part, found.len() as u64)
    }))
}
