//! Dials through other nodes. Any node may have to ask an origin, but agents hold only some, and reach a new one only after a moment.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use rand::seq::IndexedRandom;
use starling_origin::connector::{Opened, Wanted};
use starling_proto::{NodeId, roster::REVOKED};
use tokio::{net::TcpStream, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{Hub, carried::Carried, connector::Connector};
use crate::{
    attempts::first_success,
    bridge::bridge,
    wire::{self, DIAL_TIMEOUT, DialError, Hello, LONG_BYTES_MAX, Tls},
};

/// The nodes that are asked besides those that are known to have a session.
const GUESSES_MAX: usize = 3;
const CENSUS_EVERY: Duration = Duration::from_secs(3);
/// The limit on a dial for a peer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

impl Hub {
    pub(super) async fn open_through_peer(
        &self,
        connector: &Connector,
        wanted: &Wanted,
    ) -> Result<Opened, DialError> {
        let holder = connector.state.lock().holder;
        let mut peers = self.nearest_peers();
        peers.sort_by_key(|peer| Some(*peer) != holder);
        peers.truncate(GUESSES_MAX + usize::from(holder.is_some()));
        if self.0.parts.stop.is_cancelled() {
            // After a restart, the agents hold the process that has taken over this node's port.
            peers.push(self.0.parts.identity.id);
        }
        let attempts = peers.into_iter().map(|peer| self.open_at(peer, connector, wanted)).collect();
        first_success(attempts).await.map_err(|errors| errors.into_iter().max().unwrap_or_default())
    }

    async fn open_at(
        &self,
        peer: NodeId,
        connector: &Connector,
        wanted: &Wanted,
    ) -> Result<Opened, DialError> {
        let mut tls = self.greet_peer(peer, &Hello::Dial(wanted.clone())).await.ok_or(DialError::Away)?;
        let reply = wire::receive::<Result<String, DialError>>(&mut tls, LONG_BYTES_MAX).await;
        let target = reply.map_err(|_| DialError::Away)??;
        connector.set_holder(Some(peer));
        // The peer watches the session, and closes the connection if that is lost.
        let never = CancellationToken::new();
        let carrier = Box::new(Carried::new(tls, connector.revoked.child_token(), never.clone()));
        Ok(Opened { carrier, target, retired: never })
    }

    /// Serves a peer's [`Hello::Dial`].
    pub(super) async fn open_for_peer(self, mut tls: Tls, wanted: Wanted) -> io::Result<()> {
        let opened = match self.connector(&wanted.connector) {
            Some(connector) => tokio::time::timeout(OPEN_TIMEOUT, connector.open(&wanted)).await?,
            None => Err(DialError::Away),
        };
        let reply = opened.as_ref().map(|opened| opened.target.clone());
        wire::send(&mut tls, &reply).await?;
        if let Ok(opened) = opened {
            bridge(tls, opened.carrier).await;
        }
        Ok(())
    }

    pub(super) fn is_peer(&self, key: NodeId) -> bool {
        let is_revoked = self.0.parts.records.catalog().value(REVOKED, &key.to_string()).is_some();
        !is_revoked && (self.0.parts.view)().is_in_ring(&key)
    }

    /// Keeps finding a holder for each connector without a session here. That tells an absent connector from a distant one.
    pub(super) async fn find_holders(self) {
        loop {
            sleep(CENSUS_EVERY).await;
            let mut absent = self.connectors();
            absent.retain(|connector| !connector.has_session());
            if absent.is_empty() {
                continue;
            }

            let mut peers = self.nearest_peers();
            let mut asked: BTreeSet<_> = absent.iter().filter_map(|one| one.state.lock().holder).collect();
            if absent.iter().any(|one| one.state.lock().holder.is_none()) {
                asked.extend(peers.first());
                asked.extend(peers.choose_multiple(&mut rand::rng(), GUESSES_MAX));
            }
            peers.retain(|peer| asked.contains(peer));
            let calls: Vec<_> = peers.iter().map(|peer| self.census(*peer)).collect();
            let held = join_all(calls).await;
            for connector in absent {
                let nearest = held.iter().position(|names| names.contains(&connector.name));
                connector.set_holder(nearest.map(|at| peers[at]));
            }
        }
    }

    async fn census(&self, peer: NodeId) -> BTreeSet<String> {
        let Some(mut tls) = self.greet_peer(peer, &Hello::Census).await else { return BTreeSet::new() };
        wire::within(DIAL_TIMEOUT, wire::receive(&mut tls, LONG_BYTES_MAX)).await.unwrap_or_default()
    }

    fn nearest_peers(&self) -> Vec<NodeId> {
        let directory = self.0.directory.borrow().clone();
        (self.0.parts.view)().nearest(|claim| directory.for_peers.contains_key(&claim.node))
    }

    async fn greet_peer(&self, peer: NodeId, hello: &Hello) -> Option<Tls> {
        let addresses = if peer == self.0.parts.identity.id {
            self.0.parts.public.borrow().https.clone()
        } else {
            self.0.directory.borrow().for_peers.get(&peer)?.clone()
        };
        let attempts =
            addresses.into_iter().map(|at| wire::within(DIAL_TIMEOUT, self.dial_peer(peer, at))).collect();
        match first_success(attempts).await {
            Ok(mut tls) => wire::send(&mut tls, hello).await.ok().map(|()| tls),
            Err(errors) => {
                tracing::debug!(%peer, ?errors, "a peer's HTTPS port cannot be reached");
                None
            }
        }
    }

    async fn dial_peer(&self, peer: NodeId, address: SocketAddr) -> io::Result<Tls> {
        let (tls, key) = wire::secure(&self.0.client, TcpStream::connect(address).await?).await?;
        if key == peer { Ok(tls) } else { Err(io::Error::other("another node answers there")) }
    }
}
