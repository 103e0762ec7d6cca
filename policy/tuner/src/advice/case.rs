//! One guest under examination, and how a cure is put to whoever owns its definition.

use super::Advice;
use super::size::Size;
use crate::host::{Guest, Host};
use crate::sample::{Definition, Origin};
use trimtab_base::units::GuestId;

/// A guest with this many packets a second is taken to depend on its NIC. The thread behind one queue then takes much of a CPU.
pub(super) const MANY_PACKETS: f64 = 20_000.0;

#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) host: &'a Host,
    pub(super) guest: &'a Guest,
    pub(super) definition: &'a Definition,
}

/// What to do about a loss.
#[derive(Default)]
pub(super) struct Cure {
    /// Whole sentences that hold for every kind of guest.
    pub(super) what: String,
    pub(super) xml: String,
    /// For each call of virt-xml, what follows `--edit`. It takes one kind of option at a time.
    pub(super) edits: Vec<String>,
    pub(super) nova: Nova,
}

/// How a cure is applied to a guest of Nova.
#[derive(Default)]
pub(super) enum Nova {
    /// The words say all.
    #[default]
    Likewise,
    /// Nova has no such setting, so the loss is not reported.
    Cannot,
    /// Properties to set on its flavor.
    Flavor(Vec<String>),
    /// A property to remove from its flavor.
    Unset(&'static str),
    /// A property to set on its image.
    Image(&'static str),
    /// An option of nova-compute.
    Configured(&'static str),
}

impl Cure {
    /// A cure for which there is no command.
    pub(super) fn by_hand(what: impl Into<String>) -> Self {
        Self { what: what.into(), ..Self::default() }
    }
}

impl Nova {
    /// A sentence on where the change is made, and its command.
    fn applied(self) -> Option<(String, Option<String>)> {
        let flavor = " Make that change in a copy of its flavor, and resize the instance to the copy.";
        let image = " Instances that are made from its image afterwards get the change.";
        let (words, command) = match self {
            Self::Cannot => return None,
            Self::Likewise => return Some(Default::default()),
            Self::Configured(option) => {
                return Some((format!(" In nova.conf that is {option}, which a hard reboot applies."), None));
            }
            Self::Flavor(all) => {
                (flavor, format!("flavor set \"$FLAVOR\" --property {}", all.join(" --property ")))
            }
            Self::Unset(key) => (flavor, format!("flavor unset \"$FLAVOR\" --property {key}")),
            Self::Image(property) => (image, format!("image set \"$IMAGE\" --property {property}")),
        };
        Some((words.to_owned(), Some(format!("openstack {command}"))))
    }
}

impl<'a> Case<'a> {
    pub(super) fn of(host: &'a Host, guest: &'a Guest) -> Option<Self> {
        Some(Self { host, guest, definition: guest.definition.as_deref()? })
    }

    /// The advice, unless the guest's owner could not follow it.
    pub(super) fn advise(
        self,
        kind: &'static str,
        size: Size,
        reason: impl Into<String>,
        cure: Cure,
    ) -> Option<Advice> {
        let Cure { mut what, xml, edits, nova } = cure;
        let mut commands = Vec::new();
        match self.definition.origin {
            Origin::Libvirt => {
                commands.extend(edits.iter().map(|edit| format!("virt-xml {} --edit {edit}", self.domain())));
            }
            Origin::Nova => {
                let (words, command) = nova.applied()?;
                what += &words;
                commands.extend(command);
            }
            Origin::Other if edits.is_empty() => {}
            Origin::Other => what += " Make that change in the program that starts the guest.",
        }
        let guest = Some((self.guest.id, self.guest.name.clone()));
        Some(Advice { reason: reason.into(), xml, kind, guest, size, cure: what, commands })
    }

    /// Its name, or its UUID if a shell or virt-xml could take the name for something else, such as the id of another guest.
    fn domain(self) -> String {
        let name = &self.guest.name;
        let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic()) && is_word(name);
        if is_plain && name.parse::<GuestId>().is_err() { name.clone() } else { self.guest.id.to_string() }
    }

    /// The CPUs that its vCPUs want.
    pub(super) fn computing(self) -> f64 {
        let features = &self.guest.finding.features;
        let vcpus =
            features.roles.iter().filter(|it| !it.role.is_service() && self.guest.finding.role.is_active());
        vcpus.fold(features.throttled, |sum, it| sum + it.wanted())
    }

    /// The part of the time in which a request to its disks is under way.
    pub(super) fn on_disk(self) -> f64 {
        self.guest.finding.features.in_flight.unwrap_or_else(|| self.serving()).min(1.0)
    }

    /// How much it depends on its NIC, from 0 to 1.
    pub(super) fn on_network(self) -> f64 {
        let is_counted = self.guest.finding.features.net_bps.is_some() || self.guest.traffic.packets > 0.0;
        if is_counted { self.guest.traffic.packets / MANY_PACKETS } else { self.serving() }.min(1.0)
    }

    /// The CPUs that its other threads use. That stands for the load on a device without counters.
    fn serving(self) -> f64 {
        self.guest.finding.features.service().0
    }
}

/// Whether a text needs no quotes in a command.
fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
}

/// An edit of the device with this `target` or `mac`. libvirt allows only plain words there, but a recording can hold anything.
pub(super) fn device_edit(key: &str, value: &str, change: &str) -> String {
    format!("{key}={} {change}", if is_word(value) { value } else { "invalid" })
}
