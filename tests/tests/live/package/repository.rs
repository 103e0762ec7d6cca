//! The directory of `cargo xtask dist` behind a web server, and real apt on a host that reaches nothing else.

use super::work::{LIBVIRT_DBUS, THREADS};
use super::{SOON, dist, prepare, said};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Command;
use trimtab_tests::testbed::{run, wait_for};
use trimtab_tests::{Daemon, Host, Process, Site, live};

/// The signer of the repository, and another key of the same gpg.
pub(super) const KEYS: [&str; 2] = ["packages@trimtab.invalid", "other@trimtab.invalid"];

/// A signed repository on the site's first host.
pub(super) struct Repository {
    pub(super) dir: PathBuf,
    pub(super) url: String,
    gpg: PathBuf,
    _server: Process,
}

impl Repository {
    /// Makes it, serves it at this address, and takes all other sources from the hosts. Each public key is in `WORK/KEY.asc`.
    pub(super) fn serve(site: &Site, address: &str) -> Self {
        let (dir, gpg) = (site.work().join("dist"), site.work().join("gpg"));
        let mut server = site.host(0).command("python3");
        server.args(["-m", "http.server", "--bind", address, "8000", "--directory"]).arg(&dir);
        let server = site.host(0).spawn(server, &site.work().join("http.log")).unwrap();
        let repository = Self { dir, url: format!("http://{address}:8000"), gpg, _server: server };
        fs::DirBuilder::new().mode(0o700).create(&repository.gpg).unwrap();
        for key in KEYS {
            let script =
                "gpg --batch --passphrase '' --quick-gen-key $0 ed25519; gpg --export --armor $0 >$0.asc";
            let mut make = Command::new("sh");
            run(make.args(["-ec", script, key]).env("GNUPGHOME", &repository.gpg).current_dir(site.work()))
                .unwrap();
        }
        repository.publish();
        for host in site.hosts() {
            prepare(host).unwrap();
            sh(host, "cd /etc/apt; rm -rf sources.list sources.list.d/* /var/lib/apt/lists/*
                echo 'Acquire::http::Proxy \"DIRECT\"; DPkg::Options:: \"--force-unsafe-io\";' >apt.conf.d/zz-testbed");
        }
        repository
    }

    /// Builds the packages, and signs an index of all that the directory has.
    pub(super) fn publish(&self) {
        run(self.dist().args(["--sign", KEYS[0]])).unwrap();
    }

    fn dist(&self) -> Command {
        let mut command = dist(&self.dir);
        command.env("GNUPGHOME", &self.gpg);
        command
    }

    /// Runs `case` while one byte of a file is another.
    fn with_damaged(&self, file: &str, at: &str, case: impl FnOnce()) {
        let file = self.dir.join(file);
        let good = fs::read(&file).unwrap();
        let mut bad = good.clone();
        bad[good.windows(at.len()).position(|it| it == at.as_bytes()).unwrap()] ^= 1;
        fs::write(&file, bad).unwrap();
        case();
        fs::write(&file, good).unwrap();
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        let _ = run(Command::new("gpgconf").args(["--kill", "gpg-agent"]).env("GNUPGHOME", &self.gpg));
    }
}

/// Runs a script that has to succeed.
pub(super) fn sh(host: &Host, script: &str) -> String {
    host.exec(&["sh", "-ec", script]).unwrap_or_else(|error| panic!("{error}"))
}

fn refused(host: &Host, script: &str, why: &str) {
    let output = host.command("sh").args(["-ec", script]).env("LC_ALL", "C").output().unwrap();
    assert!(!output.status.success() && said(&output).contains(why), "{script}: {}", said(&output));
    sh(host, "test ! -e /usr/sbin/trimtabd");
}

const INSTALL: &str = "apt-get install -y trimtab";

#[test]
fn live_apt_installs_from_the_repository_and_refuses_what_is_tampered_with() {
    let site = live!(Site::of(1).systemd());
    let (host, repository) = (site.host(0), Repository::serve(&site, "127.0.0.1"));
    let source = |option: &str| {
        let line = format!("deb [{option}] {} /", repository.url);
        format!(
            "echo '{line}' >/etc/apt/sources.list.d/trimtab.list; rm -rf /var/lib/apt/lists/*; apt-get update"
        )
    };
    let installs = |option: &str| {
        sh(host, &source(option));
        let deb = sh(host, "apt-cache show trimtab | sed -n 's/^Filename: //p'");
        repository
            .with_damaged(deb.trim(), "keeps virtualised", || refused(host, INSTALL, "Hash Sum mismatch"));
        println!(
            "{}",
            sh(host, &format!("{INSTALL} cockpit-trimtab trimtab-lab trimtab-vc; trimtabctl status"))
        );
        sh(host, "apt-get purge -y trimtab cockpit-trimtab trimtab-lab trimtab-vc; apt-get clean");
    };
    let signed = format!("signed-by={}/trimtab.asc", repository.dir.display());
    let other = format!("signed-by={}/{}.asc", site.work().display(), KEYS[1]);
    refused(host, &source(&other), "is not signed");
    repository.with_damaged("InRelease", "Trimtab", || refused(host, &source(&signed), "is not signed"));
    repository.with_damaged("Packages", "keeps", || refused(host, &source(&signed), "Hash Sum mismatch"));
    installs(&signed);
    single_files_have_checksums(host, &repository);

    let output = repository.dist().args(["--sign", "nobody@trimtab.invalid"]).output().unwrap();
    assert!(!output.status.success() && said(&output).contains("cannot sign with"), "{}", said(&output));
    run(&mut repository.dist()).unwrap();
    refused(host, &source(&signed), "is not signed");
    installs("trusted=yes");
    starts_libvirt_dbus_of_the_same_transaction(host);
    drop(repository);
    site.down().unwrap();
}

fn single_files_have_checksums(host: &Host, repository: &Repository) {
    let check = format!(
        "cd {}; export GNUPGHOME=$(mktemp -d); gpg --no-autostart --import trimtab.asc; gpg --verify SHA256SUMS.asc SHA256SUMS
         sha256sum --check SHA256SUMS; ./trimtabctl --version",
        repository.dir.display()
    );
    let checked = sh(host, &check);
    for file in ["trimtabctl", "trimtab-bench", "ansible-role-trimtab.tar.gz"] {
        assert!(checked.lines().any(|line| line == format!("{file}: OK")), "{checked}");
    }
    repository.with_damaged("trimtab-bench", "MPI", || refused(host, &check, "trimtab-bench: FAILED"));
}

/// dpkg sets up trimtab before libvirt-dbus, as it does under apt when libvirt-dbus has to wait for libvirt.
fn starts_libvirt_dbus_of_the_same_transaction(host: &Host) {
    host.wait_libvirt().unwrap();
    host.stop(Daemon::LibvirtDbus).unwrap();
    sh(
        host,
        "cd /tmp; dpkg-repack --deb-option=-Znone libvirt-dbus; dpkg --purge libvirt-dbus
        userdel libvirtdbus || ! id libvirtdbus
        apt-get download trimtab; dpkg --force-unsafe-io --install trimtab_*.deb libvirt-dbus_*.deb",
    );
    wait_for("libvirt", SOON, || {
        let status = sh(host, "trimtabctl status");
        if status.contains("libvirt: connected") { Ok(()) } else { Err(status) }
    })
    .unwrap();
    let running = sh(host, "ps -o unit:40=,args= -C libvirt-dbus");
    assert!(running.starts_with(LIBVIRT_DBUS) && running.trim_end().ends_with(THREADS), "{running}");
}
