//! `org.trimtab1.Peer`. The doc comments of the members are the API's documentation: they appear in the introspection.

use super::doc::ExportedInterface;
use super::request::ask_host;
use crate::handle::{Handle, PeerView};
use trimtab_client::proxy::Error;
use trimtab_client::records::PeerRecord;
use trimtab_client::records::round::cpus;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::summary::Summary;
use trimtab_cluster::wire::Message;
use zbus::interface;

/// The D-Bus object of a peer.
pub(super) struct Peer {
    handle: Handle,
    id: HostId,
}

impl Peer {
    pub(super) fn new(handle: Handle, id: HostId) -> Self {
        Self { handle, id }
    }

    /// Where it is, and what room it has.
    pub(super) fn record(&self) -> PeerRecord {
        PeerRecord {
            name: self.name().ok(),
            id: self.id(),
            address: self.address().unwrap_or_default(),
            cpus: self.cpus().ok(),
            cpus_wanted: self.cpus_wanted().ok(),
            memory_mib: self.memory_mib().ok(),
            memory_free_mib: self.memory_free_mib().ok(),
            admission: self.admission().ok(),
            ..PeerRecord::default()
        }
    }

    fn view_field<T>(&self, take: impl FnOnce(&PeerView) -> Option<T>) -> Result<T, Error> {
        let view = self.handle.view.borrow().clone();
        let found = view.cluster.peers.get(&self.id).and_then(take);
        found.ok_or_else(|| Error::NotFound(format!("host {} has not told that", self.id)))
    }

    fn summary_field<T>(&self, take: impl FnOnce(&Summary) -> Option<T>) -> Result<T, Error> {
        self.view_field(|peer| take(peer.summary.as_ref()?))
    }
}

impl ExportedInterface for Peer {
    const DOC: &'static str = "Another host of the cluster that is alive. A property that it has not told, or does not know, is missing \
        from GetAll; in a large cluster each host tells only some others.";
}

#[interface(name = "org.trimtab1.Peer")]
impl Peer {
    /// The guests that run there, which it is asked for now: their names, and how many more there are than fit into an answer.
    /// Errors: Failed (it did not answer).
    #[zbus(out_args("names", "more"))]
    async fn guests(&self) -> Result<(Vec<String>, u32), Error> {
        match ask_host(&self.handle, self.id, Message::Guests(Vec::new(), 0)).await? {
            Message::Guests(names, more) => Ok((names, more)),
            _ => Err(Error::Failed("the answer was to something else".to_owned())),
        }
    }

    /// Its identity, drawn when it first joined a cluster.
    #[zbus(property(emits_changed_signal = "const"))]
    fn id(&self) -> String {
        self.id.to_string()
    }

    /// Its host name.
    #[zbus(property)]
    fn name(&self) -> Result<String, Error> {
        self.view_field(|peer| {
            let outsider = peer.outsider.as_ref().map(|it| &it.name);
            peer.summary.as_ref().map(|it| &it.name).or(outsider).cloned()
        })
    }

    /// Where it takes frames: an IP address with a port.
    #[zbus(property)]
    fn address(&self) -> Result<String, Error> {
        self.view_field(|peer| Some(peer.address.to_string()))
    }

    /// CPUs that it has for guests.
    #[zbus(property)]
    fn cpus(&self) -> Result<f64, Error> {
        self.summary_field(|it| Some(it.cpu?.cores))
    }

    /// CPUs that its guests want, a mean over the last minutes, rounded to 0.01.
    #[zbus(property)]
    fn cpus_wanted(&self) -> Result<f64, Error> {
        self.summary_field(|it| Some(cpus(it.cpu?.wanted)))
    }

    /// The part of it that they wait for.
    #[zbus(property)]
    fn cpus_waiting(&self) -> Result<f64, Error> {
        self.summary_field(|it| Some(cpus(it.cpu?.waiting)))
    }

    /// Its memory.
    #[zbus(property)]
    fn memory_mib(&self) -> Result<u64, Error> {
        self.summary_field(|it| Some(it.memory?.total_mib))
    }

    /// What its guests leave of it.
    #[zbus(property)]
    fn memory_free_mib(&self) -> Result<u64, Error> {
        self.summary_field(|it| Some(it.memory?.free_mib))
    }

    /// Why it takes no guests; missing if no reason is known.
    #[zbus(property)]
    fn reason(&self) -> Result<String, Error> {
        self.view_field(|peer| peer.reason.clone())
    }

    /// Whether it takes guests: open; cordoned: it takes none; evacuating: it also gives away those that it has.
    #[zbus(property)]
    fn admission(&self) -> Result<String, Error> {
        self.summary_field(|it| Some(it.admission.to_string()))
    }

    /// The version of its trimtabd.
    #[zbus(property)]
    fn version(&self) -> Result<String, Error> {
        self.summary_field(|it| Some(it.version?.to_string()))
    }

    /// The version of its protocol, if that differs from this host's. It takes no part then.
    #[zbus(property)]
    fn other_protocol(&self) -> Result<u32, Error> {
        self.view_field(|peer| Some(peer.outsider.as_ref()?.version.0.into()))
    }
}
