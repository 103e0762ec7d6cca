//! The command line of a qemu process. It can hold passwords, so the guest's name is the only text of it that is ever shown.

use super::options::Options;
use trimtab_base::units::GuestId;
use trimtab_tuner::sample::Origin;

/// Longer names are cut.
const NAME_MAX: usize = 100;
/// The usual options that take no value, from qemu-options.hx.
const FLAGS: &str = "S s daemonize enable-kvm full-screen mem-prealloc no-reboot no-shutdown no-user-config nodefaults nographic snapshot usb";

/// Users choose names, and must not be able to add lines to a report by them, or to reverse its text.
pub(crate) fn plain_name(text: &str) -> Option<String> {
    let is_plain =
        |c: &char| !c.is_control() && !matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    Some(text.chars().filter(is_plain).take(NAME_MAX).collect::<String>()).filter(|name| !name.is_empty())
}

#[derive(Default)]
pub(crate) struct CommandLine {
    /// The program's name, without its directory.
    pub(super) program: String,
    arguments: Vec<String>,
}

impl CommandLine {
    /// Parses `/proc/PID/cmdline`, if that is of a qemu with a guest. libvirt probes qemu with the machine `none`.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut words = bytes.split(|byte| *byte == 0).map(|it| String::from_utf8_lossy(it).into_owned());
        let program = words.next()?.rsplit('/').next()?.to_owned();
        if !program.starts_with("qemu-system-") && program != "qemu-kvm" && program != "kvm" {
            return None;
        }
        Some(Self { program, arguments: words.collect() })
            .filter(|it| it.machines().all(|it| it.main("type") != "none"))
    }

    fn is(argument: &str, option: &str) -> bool {
        argument.starts_with('-') && argument.trim_start_matches('-') == option
    }

    pub(crate) fn has(&self, option: &str) -> bool {
        self.arguments.iter().any(|it| Self::is(it, option))
    }

    /// Whether it makes a PC, whose default devices are emulated.
    pub(super) fn is_pc(&self) -> bool {
        self.program.ends_with("x86_64") || self.program.ends_with("kvm")
    }

    /// Whether a word belongs to no option. qemu takes that for `-hda`.
    pub(super) fn has_bare_image(&self) -> bool {
        let takes_value = |it: &str| it.starts_with('-') && !FLAGS.split(' ').any(|flag| Self::is(it, flag));
        let before = [&self.program].into_iter().chain(&self.arguments);
        before
            .zip(&self.arguments)
            .any(|(before, it)| !it.is_empty() && !it.starts_with('-') && !takes_value(before))
    }

    /// The value of each use of an option.
    pub(super) fn all(&self, option: &'static str) -> impl Iterator<Item = Options> {
        self.arguments.windows(2).filter(move |it| Self::is(&it[0], option)).map(|it| Options::parse(&it[1]))
    }

    pub(super) fn last(&self, option: &'static str) -> Options {
        self.all(option).last().unwrap_or_default()
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = Options> {
        self.all("machine").chain(self.all("M"))
    }

    pub(crate) fn name(&self) -> Option<String> {
        plain_name(self.last("name").main("guest"))
    }

    /// Proxmox gives it only to the firmware.
    pub(crate) fn uuid(&self) -> Option<GuestId> {
        let of_firmware = || self.all("smbios").find_map(|table| table.get("uuid")?.parse().ok());
        self.last("uuid").main("uuid").parse().ok().or_else(of_firmware)
    }

    /// The name of the directory that has its pid file. Incus calls that `PROJECT_NAME`, or `NAME` in the default project.
    pub(crate) fn pid_directory(&self) -> Option<String> {
        let file = self.arguments.iter().skip_while(|word| !Self::is(word, "pidfile")).nth(1)?;
        plain_name(file.rsplit('/').nth(1)?)
    }

    /// Nova's product is `OpenStack Nova`, and in Red Hat's builds `OpenStack Compute`.
    pub(super) fn origin(&self) -> Origin {
        let is_nova =
            self.all("smbios").any(|it| it.get("product").is_some_and(|it| it.starts_with("OpenStack")));
        if is_nova { Origin::Nova } else { Origin::Other }
    }
}
