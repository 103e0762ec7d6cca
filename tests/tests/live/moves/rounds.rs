//! Evacuates a guest under a fault, and checks that it survives on one host with its memory, knobs, definition and autostart.

mod faults;

pub(super) use faults::Fault;

use faults::WIRE;
use trimtab_tests::scenario::moves::moving;
use trimtab_tests::scenario::{Result, finish};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Move, Start, state_dir};
use trimtab_tests::{Disk, Error, Guest, GuestSpec, Host, Place, Process, Site};

/// The other host's libvirt, reached through the `finish` proxy, which has to read the calls.
const URI: &str = "qemu+tcp://127.0.0.1:17000/system";

/// Two hosts whose link is slow enough for a fault to hit a move.
pub(super) struct Rounds {
    _proxies: [Process; 2],
    /// Whether each host has a pool of its own, instead of a directory that both see.
    copies_disks: bool,
    /// How the daemons are started while there is no fault.
    start: Start,
    site: Site,
}

impl Rounds {
    pub(super) fn start(copies_disks: bool) -> Result<Self> {
        let disks = if copies_disks { "copied" } else { "assume-shared" };
        let config = format!("libvirt_uri = '{URI}'\nencrypt = false\ndisks = '{disks}'");
        let site = Site::of(2).calm().cluster(&config).start()?;
        if copies_disks {
            site.hosts().iter().try_for_each(Host::pool)?;
        }
        let proxy = |host: usize| finish::start(site.host(host), site.host(1 - host));
        let rounds =
            Self { _proxies: [proxy(0)?, proxy(1)?], copies_disks, start: Start::member(&config), site };
        rounds.wire(WIRE.0, WIRE.1)?;
        Ok(rounds)
    }

    /// Throttles the link between the hosts to this rate and maximum queueing delay.
    fn wire(&self, mbit_per_s: u32, wait_ms: u32) -> Result<()> {
        Ok(self.site.host(1).slow(self.site.host(0), mbit_per_s, wait_ms)?)
    }

    /// Boots a guest on the first host and enables its autostart.
    pub(super) fn guest(&self) -> Result<Guest> {
        let disk = Disk { mib: 16, place: if self.copies_disks { Place::Local } else { Place::Shared } };
        let guest = self.site.host(0).guest(&GuestSpec { disk: Some(disk), ..moving("idle") })?;
        self.site.host(0).virsh(&[&format!("autostart {}", guest.name())])?;
        guest.booted()?;
        Ok(guest)
    }

    /// Plays one round. Returns the host on which the guest runs then.
    pub(super) fn leave(&mut self, guest: &Guest, from: usize, fault: Fault) -> Result<usize> {
        let ticks = guest.on(self.site.host(from)).ticks();
        let to = 1 - from;
        let (before, knobs) = (self.site.daemons[from].moves()?.len(), self.knobs(guest, from)?);
        if self.copies_disks {
            // Each stay leaves an old copy, and the pool has room for two images.
            let clear = "rm -f /var/lib/libvirt/images/*.raw; virsh -q pool-refresh images";
            self.site.host(to).exec(&["sh", "-ec", clear])?;
        }
        let mut broken = self.prepare(guest, from, to, fault)?;
        self.site.daemons[from].ctl(&["evacuate"])?;
        let is_refused = fault == Fault::TargetFull && self.copies_disks;
        if is_refused {
            wait_for("a plan that finds no room", Site::SETTLED, || {
                let plan =
                    self.site.daemons[from].ctl(&["--json", "plan"]).map_err(|error| error.to_string())?;
                if plan.contains("no room for its disks") { Ok(()) } else { Err(plan) }
            })?;
        } else if !matches!(fault, Fault::ByHand | Fault::OneName) {
            self.wait_for_copy(from, before)?;
        }
        self.inject(guest, from, to, fault, &mut broken)?;
        // `uncordon` would stop the move, and the faults at its end would never strike.
        wait_for("the end of the move", Site::SETTLED, || {
            let moves = self.site.daemons[from].moves().map_err(|error| error.to_string())?;
            moves.iter().find(|it| it.seconds.is_none()).map_or(Ok(()), |open| Err(format!("{open:?}")))
        })?;
        self.site.daemons[from].ctl(&["uncordon"])?;
        let at = self.site.settled(guest)?;
        self.mend(to, fault, broken)?;
        let there = guest.on(self.site.host(at));
        there.wait_ticks(2).map_err(Error::broken)?;
        wait_for("knobs at their originals", Site::SETTLED, || {
            let found = self.knobs(guest, at).map_err(|error| error.to_string())?;
            if found == knobs { Ok(()) } else { Err(format!("{found}, once {knobs}")) }
        })
        .map_err(Error::broken)?;
        let info = self.site.host(at).virsh(&[&format!("dominfo {}", guest.name())])?;
        let is = |key: &str, value: &str| {
            info.lines().any(|line| line.starts_with(key) && line.trim_end().ends_with(value))
        };
        // `virsh migrate` does not carry autostart over.
        let whole = is("Persistent:", "yes") && (is("Autostart:", "enable") || fault == Fault::ByHand);
        // The target of a failed move removes its definition when the source tells it to.
        let undefined = || self.site.host(1 - at).virsh(&[&format!("dominfo {}", guest.name())]).err();
        let is_stale =
            wait_for("one definition", Site::SETTLED, || undefined().ok_or_else(String::new)).is_err();
        // The journal must have the right outcome, even if the daemon learned it later.
        let told = self.site.daemons[from].moves()?.into_iter().next().map(|it| it.state);
        let is_told = match fault {
            _ if is_refused => at == from,
            Fault::OneName => at == from,
            Fault::ByHand => true,
            _ => told.as_ref().is_some_and(|state| (state == "moved") == (at != from)),
        };
        if there.ticks() < ticks || self.boots(guest) != 1 || !whole || is_stale || !is_told {
            let text = format!(
                "on {at}, defined twice: {is_stale}, told {told:?}; tick {ticks:?}, then {:?}\n{info}",
                there.ticks()
            );
            return Err(Error::Broken(text).into());
        }
        if fault == Fault::ByHand {
            self.site.host(at).virsh(&[&format!("autostart {}", guest.name())])?;
        }
        self.define_again(guest, 1 - at)?;
        Ok(at)
    }

    /// Checks that libvirt takes back each definition that this host has removed and saved.
    fn define_again(&self, guest: &Guest, host: usize) -> Result<()> {
        let script = r#"for file in $(find "$0" -name 'removed-*.xml'); do virsh define "$file"; virsh -q undefine "$1"; rm "$file"; done"#;
        let host = self.site.host(host);
        print!("{}", host.exec(&["sh", "-ec", script, &state_dir(host).to_string_lossy(), guest.name()])?);
        Ok(())
    }

    fn boots(&self, guest: &Guest) -> usize {
        self.site.hosts().iter().map(|host| guest.on(host).boots()).sum()
    }

    /// Waits until a new move from this host has reached or passed the copy phase.
    fn wait_for_copy(&self, from: usize, before: usize) -> Result<()> {
        wait_for("a copy under way", Site::SETTLED, || {
            let moves = self.site.daemons[from].moves().map_err(|error| error.to_string())?;
            let begun = moves.len().checked_sub(before).and_then(|new| moves.get(..new)).unwrap_or_default();
            let is_copied = |it: &Move| {
                ["preparing", "asking", "stayed: no room"].iter().all(|state| !it.state.starts_with(state))
            };
            if begun.iter().any(is_copied) { Ok(()) } else { Err(format!("{moves:?}")) }
        })?;
        Ok(())
    }

    /// Kills a trimtabd and restarts it with extra environment variables.
    fn restart(&mut self, index: usize, env: Vec<(String, String)>) -> Result<()> {
        Ok(self.site.daemons[index].restart_with(&Start { env, ..self.start.clone() })?)
    }

    /// The guest's CPU shares and balloon size, as virsh prints them.
    fn knobs(&self, guest: &Guest, at: usize) -> Result<String> {
        let name = guest.name();
        let text =
            self.site.host(at).virsh(&[&format!("schedinfo {name}"), &format!("dommemstat {name}")])?;
        let is_knob = |line: &&str| line.starts_with("cpu_shares") || line.starts_with("actual");
        Ok(text.lines().filter(is_knob).collect::<Vec<_>>().join("\n"))
    }
}
