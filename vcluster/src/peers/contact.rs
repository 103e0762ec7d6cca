//! Asks other hosts how they are reached. The answers come under the cluster's key, so only its hosts learn a ticket.

use super::Peers;
use crate::error::Result;
use crate::locked;
use crate::order::{Answer, Contact, Order};
use crate::transfer::Source;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long it is taken for granted that a host is, or is not, of an older version.
const VERSION_VALID: Duration = Duration::from_secs(10);

/// When the peer at each address was asked, and whether it was older.
pub(super) type Versions = tokio::sync::Mutex<BTreeMap<IpAddr, (Instant, bool)>>;

impl Peers {
    /// How a host is reached; `None` if it is of an older version.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn contact(&self, host: &str) -> Result<Option<Contact>> {
        let answer = self.send(host, &Order::Contact).await?;
        Ok(if let Answer::Contact(contact) = answer { Some(contact) } else { None })
    }

    fn name_at(&self, address: IpAddr) -> Option<String> {
        let directory = locked(&self.directory);
        directory.others.iter().find(|(_, (_, at))| *at == address).map(|(name, _)| name.clone())
    }

    /// Adds their tickets to the sources of an image. A host that is older or silent is tried without one.
    pub async fn with_tickets(&self, sources: &[SocketAddr]) -> Vec<Source> {
        // Without a list of peers there are no tickets, and the download says that it has failed.
        drop(self.refresh().await);
        let source = async |&address: &SocketAddr| {
            let contact = async { self.contact(&self.name_at(address.ip())?).await.ok()? };
            Source { address, ticket: contact.await.unwrap_or_default().ticket }
        };
        join_all(sources.iter().map(source)).await
    }

    /// Whether there is a peer at this address that knows no tickets yet. However often this is called, the peer is seldom asked.
    pub async fn is_older(self: Arc<Self>, address: IpAddr) -> bool {
        let Some(host) = self.name_at(address) else { return false };
        let mut versions = self.versions.lock().await;
        if let Some((_, is_older)) = versions.get(&address).filter(|(at, _)| at.elapsed() < VERSION_VALID) {
            return *is_older;
        }
        // Noted first, in case this call is dropped while it waits.
        versions.insert(address, (Instant::now(), false));
        let is_older = matches!(self.contact(&host).await, Ok(None));
        versions.insert(address, (Instant::now(), is_older));
        is_older
    }
}
