//! A real OpenStack from Debian 13's packages: Keystone, Glance, Placement, Neutron and Nova, with MariaDB and RabbitMQ.

use crate::testbed::util::{mkdir, run, tail, wait_for, write};
use crate::{Error, Guest, GuestSpec, Host, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const ADMIN: [(&str, &str); 7] = [
    ("OS_COMPUTE_API_VERSION", "2.95"),
    ("OS_AUTH_URL", "http://hosta:5000/v3"),
    ("OS_USERNAME", "admin"),
    ("OS_PASSWORD", "admin"),
    ("OS_PROJECT_NAME", "admin"),
    ("OS_USER_DOMAIN_ID", "default"),
    ("OS_PROJECT_DOMAIN_ID", "default"),
];

/// Gives an instance's console and shell the paths that other guests' have. Arguments: its directory, name and UUID.
const ATTACH: &str = r#"ln -sf "$0/console.log" "/run/guests/$1.console"
    port=$(virsh dumpxml "$2" --xpath '//serial[2]/source' | sed "s/.*host=\"\([^\"]*\)\" service=\"\([0-9]*\).*/\1:\2/")
    setsid socat "UNIX-LISTEN:/run/guests/$1.ctl,fork,unlink-early" "TCP:$port" </dev/null >/dev/null 2>&1 &"#;

/// A running cloud. It ends with its hosts.
#[derive(Debug)]
pub struct Nova {
    controller: Host,
    dir: PathBuf,
}

impl Nova {
    /// Makes compute hosts of these plain hosts. The first is the controller, too.
    pub fn start(hosts: &[Host]) -> Result<Self> {
        let nova = Self { controller: hosts[0].clone(), dir: hosts[0].work().join("openstack") };
        mkdir(&nova.dir.join("site"))?;
        write(&nova.dir.join("site/bridge.py"), include_str!("bridge.py"))?;
        write(&nova.dir.join("site/wsgi.py"), include_str!("wsgi.py"))?;
        let script = |host: &Host, words: &[&str]| {
            let mut bash = host.command("bash");
            nova.run(bash.args(["-c", include_str!("nova.sh"), "nova.sh"]).arg(&nova.dir).args(words))
        };
        script(&nova.controller, &["controller"])?;
        hosts.iter().try_for_each(|host| script(host, &["compute", &host.address()]).map(drop))?;
        for (file, format) in [("vmlinuz", "aki"), ("initrd", "ari")] {
            let path = nova.controller.work().join("guest").join(file);
            nova.upload(file, &path, &format!("--disk-format {format} --container-format {format}"))?;
        }
        Ok(nova)
    }

    /// Runs the `openstack` client as the admin, with arguments as for a shell.
    pub fn openstack(&self, arguments: &str) -> Result<String> {
        let mut shell = self.controller.command("sh");
        Ok(self.run(shell.args(["-c", &format!("openstack {arguments}")]))?.trim().to_owned())
    }

    /// A failure comes with the errors that the services have logged.
    fn run(&self, command: &mut Command) -> Result<String> {
        run(command.envs(ADMIN)).map_err(|error| Error::Guest(format!("{error}\n{}", self.errors())))
    }

    /// The last errors in the services' logs.
    pub fn errors(&self) -> String {
        let mut grep = Command::new("sh");
        let errors = self.dir.join("errors");
        let _ = run(grep.args(["-c", "grep -E 'ERROR|CRITICAL' log/*.log >errors"]).current_dir(&self.dir));
        tail(&errors, 40)
    }

    fn upload(&self, name: &str, file: &Path, options: &str) -> Result<String> {
        self.openstack(&format!("image create -f value -c id --file {} {options} {name}", file.display()))
    }

    /// Starts an instance on a host, with a flavor of its own name. Its only disk is a copy of its first read-only one, or empty.
    pub fn guest(&self, host: &Host, spec: &GuestSpec) -> Result<Guest> {
        let GuestSpec { name, vcpus, mem_mib, .. } = spec;
        let empty = self.dir.join("empty");
        write(&empty, &"\0".repeat(1 << 20))?;
        let id = |image| self.openstack(&format!("image show -f value -c id {image}"));
        let properties = format!(
            "--property kernel_id={} --property ramdisk_id={} --property os_command_line='{}' --property hw_serial_port_count=2",
            id("vmlinuz")?,
            id("initrd")?,
            spec.command_line()
        );
        self.upload(name, spec.images.first().unwrap_or(&empty), &properties)?;
        self.openstack(&format!("flavor create --vcpus {vcpus} --ram {mem_mib} {name}"))?;
        let network = match spec.ip.as_ref().and_then(|ip| ip.split_once('/')) {
            // Nova refuses what Debian's client sends for `--nic v4-fixed-ip`.
            Some((address, _)) => {
                self.openstack(&format!("port create --network net --fixed-ip ip-address={address} {name}"))?;
                format!("--port {name}")
            }
            None if spec.net => "--network net".to_owned(),
            None => "--no-network".to_owned(),
        };
        let uuid = self.openstack(&format!(
            "server create --wait -f value -c id --host {} --image {name} --flavor {name} {network} {name}",
            host.name()
        ))?;
        self.settled(&Guest::of(host, spec).known_as(uuid), host)
    }

    /// Waits until Nova says that the instance is active on this host, with no operation under way.
    pub fn settled(&self, guest: &Guest, host: &Host) -> Result<Guest> {
        let (name, uuid) = (guest.name(), guest.uuid());
        let question =
            format!("server show -f value -c OS-EXT-SRV-ATTR:host -c OS-EXT-STS:task_state -c status {uuid}");
        wait_for(&format!("{name} on {}", host.name()), Duration::from_secs(120), || {
            let state = self.openstack(&question).map_err(|error| error.to_string())?;
            if state == format!("{}\nNone\nACTIVE", host.name()) {
                Ok(())
            } else {
                Err(state + &self.errors())
            }
        })?;
        let files = self.dir.join("instances").join(uuid);
        run(host.command("bash").args(["-c", ATTACH]).arg(files).args([name, uuid]))?;
        Ok(guest.on(host))
    }
}
