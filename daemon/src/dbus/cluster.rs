//! `org.trimtab1.Cluster`. The doc comments of the members are the API's documentation: they appear in the introspection.
//!
//! Must not: change anything without asking `auth` first.

use super::Shared;
use super::doc::ExportedInterface;
use super::orders::make_room;
use super::request::{LONG, QUICK, ask};
use crate::handle::{ClusterView, EvacuationView, Filter, Request};
use futures_util::future::join_all;
use std::collections::HashMap;
use std::net::SocketAddr;
use trimtab_base::units::UnixMs;
use trimtab_client::auth::Action;
use trimtab_client::proxy::{CUT_OFF, Error, MAX_DECISIONS, USE_NEXT_KEY};
use trimtab_client::records::{EvacuationRecord, MigrationRecord, PlanRecord};
use trimtab_cluster::board::MAX_REASON;
use trimtab_cluster::command::{ClusterCommand, KeyStep, PowerCommand};
use trimtab_cluster::plan::Guest;
use trimtab_cluster::power::Size;
use trimtab_cluster::room_search::MAX_ASKED;
use trimtab_cluster::summary::Admission;
use zbus::message::Header;
use zbus::object_server::SignalEmitter;
use zbus::{Connection, OwnedVariant, interface};

/// The object at `/org/trimtab1/cluster`.
pub(super) struct Cluster {
    shared: Shared,
}

impl Cluster {
    pub(super) fn new(shared: Shared) -> Self {
        Self { shared }
    }

    fn view(&self) -> ClusterView {
        self.shared.handle.view.borrow().cluster.clone()
    }

    /// The peer that would have to migrate the fewest MiB to make room for a new guest.
    async fn cheapest_room(&self, guest: &Guest) -> Option<(u64, String)> {
        let mut peers: Vec<_> =
            self.view().peers.into_iter().filter_map(|(id, peer)| Some((id, peer.summary?))).collect();
        peers.sort_by_key(|(_, host)| host.memory.map(|memory| memory.free_mib));
        let offers = peers.into_iter().rev().take(MAX_ASKED).map(|(id, host)| async move {
            Some((make_room(&self.shared.handle, Some(id), guest.clone(), false).await.ok()?, host.name))
        });
        join_all(offers).await.into_iter().flatten().min()
    }

    async fn command(
        &self,
        connection: &Connection,
        header: &Header<'_>,
        command: ClusterCommand,
    ) -> Result<String, Error> {
        let action = match command {
            ClusterCommand::Admit(..) => Action::Evacuate,
            ClusterCommand::Power(PowerCommand::WakeFor(..)) => Action::Orders,
            _ => Action::Cluster,
        };
        self.shared.auth.allow(connection, header, action).await?;
        ask(&self.shared.handle, LONG, |reply| Request::Cluster(command, reply)).await
    }
}

impl ExportedInterface for Cluster {
    const DOC: &'static str = "The hosts that know of each other. Each other one that is alive is an object below this one. Init, Join, \
        Leave and RotateKey need org.trimtab1.cluster, Admit, AdmitBecause and Cancel org.trimtab1.evacuate and Adopt org.trimtab1.adopt; all but Cancel answer with \
        what was done and what is to be done next, for people.";
}

fn address(text: &str) -> Result<SocketAddr, Error> {
    text.parse().map_err(|_| Error::InvalidArgs(format!("'{text}' is not an IP address with a port")))
}

#[interface(name = "org.trimtab1.Cluster")]
impl Cluster {
    /// Make this host a cluster of its own, which others can join. address: where they reach this host, an IP address with a port.
    /// Errors: InvalidArgs, Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn init(
        &self,
        address: &str,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        let address = self::address(address)?;
        self.command(connection, &header, ClusterCommand::Init { address }).await
    }

    /// Enter a cluster. to: where one of its hosts is; address: where the others reach this host; both an IP address with a port. keys: text
    /// of the cluster's key file.
    /// Errors: InvalidArgs, Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn join(
        &self,
        to: &str,
        address: &str,
        keys: &str,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        let (to, address) = (self::address(to)?, self::address(address)?);
        let command = ClusterCommand::Join { to, address, keys: keys.to_owned() };
        self.command(connection, &header, command).await
    }

    /// Leave the cluster, and forget its key.
    /// Errors: Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn leave(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        self.command(connection, &header, ClusterCommand::Leave).await
    }

    /// One step of a change of the key: make the next one; take it, on the other hosts, from the text of the first one's key file; begin to
    /// use it. keys: empty, that text, "use", or "cut-off": use it even if other hosts do not have it.
    /// Errors: InvalidArgs, Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn rotate_key(
        &self,
        keys: &str,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        let step = match keys {
            "" => KeyStep::Make,
            USE_NEXT_KEY => KeyStep::Use,
            CUT_OFF => KeyStep::CutOff,
            keys => KeyStep::Take(keys.to_owned()),
        };
        self.command(connection, &header, ClusterCommand::RotateKey(step)).await
    }

    /// Which guests of this host should run on another one, made every 10 s. Keys: moves (aa{sv}, with guest, to and why (s), gain_cores (d:
    /// waiting that both hosts' guests are rid of), predicted_s (d: duration of the copy), predicted_downtime_ms (d)), stays (a(ss): name of
    /// each guest that stays, and why), why (s: why there is nothing to do, missing where there is).
    #[zbus(out_args("plan"))]
    fn plan(&self) -> PlanRecord {
        PlanRecord::from(&*self.view().plan)
    }

    /// Guests on their way between this host and others, then past moves from the journal, newest first. Filter keys as of Decisions of
    /// the manager. Keys: id (s: the same on both hosts), guest, from and to (s: names), why (s, missing where this host does not know
    /// it), state (s: where it is, or how it ended), began (x: milliseconds since the Unix epoch), seconds (d: how long it took, missing
    /// while it is under way), expected_s (d), downtime_s (d: how long the guest stood still; only its source knows), expected_downtime_s
    /// (d).
    /// Errors: InvalidArgs, Failed.
    #[zbus(out_args("moves"))]
    async fn moves(&self, mut filter: HashMap<String, OwnedVariant>) -> Result<Vec<MigrationRecord>, Error> {
        // The guest may be on another host by now, and unknown here.
        let guest = filter.remove("guest").map(String::try_from).transpose();
        let guest = guest.map_err(|_| Error::InvalidArgs("filter key 'guest': want a string".to_owned()))?;
        let Filter { since, limit, .. } =
            Filter::from_dict(filter, &self.shared.handle.view.borrow().clone(), MAX_DECISIONS)?;
        let since = UnixMs(since.unwrap_or(i64::MIN));
        let make = |reply| Request::Moves { guest, since, limit, reply };
        let moves = ask(&self.shared.handle, QUICK, make).await?;
        Ok(moves.iter().map(MigrationRecord::from).collect())
    }

    /// Take guests, or not, until told otherwise. admission: open; cordoned: take none; evacuating: also give away those that are here,
    /// whatever the mode.
    /// Errors: InvalidArgs, Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn admit(
        &self,
        admission: &str,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        let admission = admission.parse().map_err(Error::InvalidArgs)?;
        self.command(connection, &header, ClusterCommand::Admit(admission, None)).await
    }

    /// Like Admit, with a reason that this host and the others show. It never ends an evacuation, so a script may repeat it. admission:
    /// cordoned or evacuating. reason: one line of at most 200 bytes.
    /// Errors: InvalidArgs, Conflict, Failed, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn admit_because(
        &self,
        admission: &str,
        reason: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        let found = admission.parse().ok().filter(|it| *it != Admission::Open);
        let admission = found
            .ok_or_else(|| Error::InvalidArgs(format!("'{admission}' is not cordoned or evacuating")))?;
        if reason.trim().is_empty() || reason.len() > MAX_REASON || reason.contains(char::is_control) {
            return Err(Error::InvalidArgs(format!(
                "the reason must be one line of 1 to {MAX_REASON} bytes"
            )));
        }
        self.command(connection, &header, ClusterCommand::Admit(admission, Some(reason))).await
    }

    /// The progress of this host's evacuation. Keys: ended (b: every guest has left, or the remaining ones cannot be moved for now; the
    /// daemon keeps trying), remaining (a(ss): each guest that has not left, and why), error (s: why that list may be incomplete, else
    /// missing), moving (s: the migration in progress, if any), left_behind (as: once it has ended, the guests that are shut off or
    /// saved, and the old copies of disks).
    /// Errors: Conflict (this host is not being evacuated).
    #[zbus(out_args("evacuation"))]
    fn evacuation(&self) -> Result<EvacuationRecord, Error> {
        let ClusterView { evacuation, admission, moves, .. } = self.view();
        let EvacuationView { ended, remaining, error, left_behind } =
            evacuation.ok_or_else(|| Error::Conflict(format!("this host is {admission}")))?;
        let moving = moves.first().map(|it| format!("{} to {}: {}", it.guest, it.to, it.state));
        Ok(EvacuationRecord { ended, remaining, error, moving, left_behind: Some(left_behind) })
    }

    /// Stop a move to or from this host, so that its guest stays on the source. guest: its name or UUID; empty for all moves. Answers at
    /// once, with the ids of the moves; Moves tells how they end, since one that is being handed over cannot be stopped any more.
    /// Errors: NotFound, NotAuthorized.
    #[zbus(out_args("ids"))]
    async fn cancel(
        &self,
        guest: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<Vec<String>, Error> {
        self.shared.auth.allow(connection, &header, Action::Evacuate).await?;
        let guest = Some(guest).filter(|guest| !guest.is_empty());
        ask(&self.shared.handle, QUICK, |reply| Request::Cancel(guest, reply)).await
    }

    /// Have a guest go on here whose move waits for a host that is off for good. guest: its name.
    /// Errors: NotFound, Conflict, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn adopt(
        &self,
        guest: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        self.shared.auth.allow(connection, &header, Action::Adopt).await?;
        ask(&self.shared.handle, QUICK, |reply| Request::Adopt(guest, reply)).await
    }

    /// Empty this host, switch it off and have the others wake it, within the next hour. Needs org.trimtab1.cluster.
    /// Errors: Conflict, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn test_power(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        self.command(connection, &header, ClusterCommand::Power(PowerCommand::Test)).await
    }

    /// Wake the host of this name, which then stays on for a day. Needs org.trimtab1.cluster.
    /// Errors: NotFound, Conflict, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn wake(
        &self,
        host: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        self.command(connection, &header, ClusterCommand::Power(PowerCommand::Wake(host))).await
    }

    /// Have all hosts forget the one of this name, which is off. Needs org.trimtab1.cluster.
    /// Errors: NotFound, Conflict, NotAuthorized.
    #[zbus(out_args("text"))]
    async fn forget(
        &self,
        host: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        self.command(connection, &header, ClusterCommand::Power(PowerCommand::Forget(host))).await
    }

    /// Wake enough hosts for count new guests of this size, besides those that are waking. Needs org.trimtab1.orders.
    /// Errors: InvalidArgs, Conflict (they would not fit), NotAuthorized.
    #[zbus(out_args("text"))]
    async fn wake_for(
        &self,
        cores: f64,
        memory_mib: u64,
        count: u32,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<String, Error> {
        if !(cores > 0.0 && cores <= 1e6) {
            return Err(Error::InvalidArgs(format!("{cores} is not a valid number of CPUs")));
        }
        let size = Size { cores, memory_mib: memory_mib as f64 };
        self.command(connection, &header, ClusterCommand::Power(PowerCommand::WakeFor(size, count))).await
    }

    /// Guests have begun or ended to move, or got further: see Moves.
    #[zbus(signal)]
    pub(super) async fn moves_changed(emitter: &SignalEmitter<'_>) -> zbus::Result<()>;

    /// Where a new guest should start that will keep so many CPUs busy and have so much memory; keys as of Plan.
    /// Errors: InvalidArgs, Conflict.
    #[zbus(out_args("plan"))]
    async fn place(&self, cores: f64, memory_mib: u64) -> Result<PlanRecord, Error> {
        if !(cores > 0.0 && cores <= 1e6) {
            return Err(Error::InvalidArgs(format!("{cores} is not a valid number of CPUs")));
        }
        let guest = Guest::new("new", cores, memory_mib);
        let mut plan = ask(&self.shared.handle, QUICK, |reply| Request::Place(guest.clone(), reply)).await?;
        if let Some(why) = &mut plan.why
            && let Some((mib, host)) = self.cheapest_room(&guest).await
        {
            *why += &format!("; {host} could make room by moving {mib} MiB of its guests: ask there which");
        }
        Ok(PlanRecord::from(&plan))
    }

    /// The rate that a copy may use beside the jobs of this host, in MiB/s; 0 while none needs its link.
    #[zbus(property(emits_changed_signal = "false"))]
    fn copy_limit(&self) -> u32 {
        self.view().copy_mib_per_s.map_or(0, |rate| rate.max(1).into())
    }

    /// When this host's latest sign of failing hardware began, in ms since the Unix epoch; 0 if it has none.
    #[zbus(property(emits_changed_signal = "false"))]
    fn latest_sign(&self) -> i64 {
        let view = self.shared.handle.view.borrow();
        view.status.signs.iter().flatten().map(|sign| sign.since).max().unwrap_or(0)
    }

    /// Whether this host takes guests: open, cordoned or evacuating.
    #[zbus(property)]
    fn admission(&self) -> String {
        self.view().admission.to_string()
    }

    /// Why this host takes no guests; missing if no reason is known.
    #[zbus(property)]
    fn reason(&self) -> Result<String, Error> {
        self.view().reason.ok_or_else(|| Error::NotFound("no reason is known".to_owned()))
    }

    /// alone, ok, or why the other hosts cannot be reached.
    #[zbus(property)]
    fn state(&self) -> String {
        self.view().state.to_string()
    }

    /// Where the others reach this host; missing where it is alone.
    #[zbus(property)]
    fn address(&self) -> Result<String, Error> {
        let address = self.view().address.map(|address| address.to_string());
        address.ok_or_else(|| Error::NotFound("this host is in no cluster".to_owned()))
    }
}
