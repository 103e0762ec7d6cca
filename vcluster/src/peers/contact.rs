//! Asks other hosts how they are reached. The answers come under the cluster's key, so only its hosts learn a ticket.

use super::Peers;
use crate::locked;
use crate::order::{Answer, Contact, Order};
use crate::transfer::Source;
use futures_util::future::join_all;
use std::net::{IpAddr, SocketAddr};

impl Peers {
    /// How a host is reached; `None` if it does not answer.
    pub async fn contact(&self, host: &str) -> Option<Contact> {
        let answer = self.send(host, &Order::Contact).await.ok()?;
        if let Answer::Contact(contact) = answer { Some(contact) } else { None }
    }

    fn name_at(&self, address: IpAddr) -> Option<String> {
        let directory = locked(&self.directory);
        directory.others.iter().find(|(_, (_, at))| *at == address).map(|(name, _)| name.clone())
    }

    /// Adds their tickets to the sources of an image. A silent host gets one that opens nothing.
    pub async fn with_tickets(&self, sources: &[SocketAddr]) -> Vec<Source> {
        // Without a list of peers there are no tickets, and the download says that it has failed.
        drop(self.refresh().await);
        let source = async |&address: &SocketAddr| {
            let contact = async { self.contact(&self.name_at(address.ip())?).await };
            Source { address, ticket: contact.await.unwrap_or_default().ticket }
        };
        join_all(sources.iter().map(source)).await
    }
}
