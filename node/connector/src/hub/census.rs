//! Finds the holders of connectors, which are the other nodes that have a session with them.
//!
//! A periodic census tells an absent connector from a distant one. A dial that knows no holder does not wait for that, but searches.

use std::{collections::BTreeSet, future::pending, io, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use rand::seq::IndexedRandom;
use starling_agent::wire::{
    self, Availability, Census, DIAL_TIMEOUT, Follow, Hello, LONG_BYTES_MAX, SHORT_BYTES_MAX, Tls,
};
use starling_base::channels::seen;
use starling_proto::NodeId;
use tokio::{
    io::AsyncReadExt,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{Hub, connector::Connector};

const CENSUS_EVERY: Duration = Duration::from_secs(3);
/// The peers that a census draws for connectors that have been away for long.
const SAMPLE_SIZE: usize = 3;
/// A search asks this many peers at once, and the others after their head start.
const NEAREST_COUNT: usize = 4;
const NEAREST_HEAD_START: Duration = Duration::from_millis(100);
/// The limit on following a connector at a peer, which exceeds any restart that dials wait for.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct LastSearch {
    ended: Instant,
    holder: Option<NodeId>,
}

impl Hub {
    /// Keeps a holder known for each connector without a session here.
    pub(super) async fn take_censuses(self) {
        loop {
            sleep(CENSUS_EVERY).await;
            let mut absent = self.connectors();
            absent.retain(|connector| !connector.has_session());
            if absent.is_empty() {
                continue;
            }

            let peers = self.peers_to_ask(&absent);
            let known: Vec<_> = absent.iter().map(|connector| connector.holder()).collect();
            let calls: Vec<_> = peers.iter().map(|peer| self.names_at(*peer)).collect();
            let held = join_all(calls).await;
            for (connector, known) in absent.iter().zip(known) {
                match (held.iter().position(|names| names.contains(&connector.name)), known) {
                    (Some(nearest), _) => connector.set_holder(Some(peers[nearest])),
                    // A dial may have found another holder meanwhile.
                    (None, Some(known)) => connector.forget_holder(known),
                    (None, None) => {}
                }
            }
        }
    }

    /// All peers are asked before a connector is reported as away, and only a few from then on.
    fn peers_to_ask(&self, absent: &[Arc<Connector>]) -> Vec<NodeId> {
        let mut peers = self.nearest_peers();
        let mut asked = BTreeSet::new();
        {
            let learned = &mut *self.0.peers.lock();
            learned.need_header.retain(|peer| peers.contains(peer));
            learned.failures.retain(|peer, _| peers.contains(peer));
            asked.extend(learned.failures.keys());
        }

        let unlocated: Vec<_> = absent.iter().filter(|connector| connector.holder().is_none()).collect();
        if unlocated.iter().any(|connector| !connector.is_long_away()) {
            return peers;
        }
        if !unlocated.is_empty() {
            asked.extend(peers.first());
            asked.extend(peers.sample(&mut rand::rng(), SAMPLE_SIZE));
        }
        asked.extend(absent.iter().filter_map(|connector| connector.holder()));
        peers.retain(|peer| asked.contains(peer));
        peers
    }

    async fn names_at(&self, peer: NodeId) -> BTreeSet<String> {
        self.census_at(peer).await.map(|(names, _)| names).unwrap_or_default()
    }

    /// Returns the connectors that are ready at a peer, and the connection. A failure is kept for the diagnosis.
    async fn census_at(&self, peer: NodeId) -> Option<(BTreeSet<String>, Tls)> {
        let asked = async {
            let mut tls = self.greet_peer(peer, &Hello::Census).await?;
            match wire::within(DIAL_TIMEOUT, wire::receive(&mut tls, LONG_BYTES_MAX)).await? {
                Census::Ready(names) => Ok((names, tls)),
                Census::Refused(why) => Err(io::Error::other(wire::printable(&why))),
            }
        };
        let asked = asked.await;
        let failures = &mut self.0.peers.lock().failures;
        match asked {
            Ok(answer) => {
                failures.remove(&peer);
                Some(answer)
            }
            Err(error) => {
                failures.insert(peer, error);
                None
            }
        }
    }

    /// Finds a peer at which the connector is ready, and waits while any node expects it back. Concurrent dials share one search.
    pub(super) async fn find_holder(&self, connector: &Connector) -> Option<NodeId> {
        let asked = Instant::now();
        let mut last = connector.search.lock().await;
        if let Some(search) = &*last
            && search.ended > asked
        {
            return search.holder;
        }
        let holder = self.search(connector).await;
        connector.set_holder(holder);
        *last = Some(LastSearch { ended: Instant::now(), holder });
        holder
    }

    async fn search(&self, connector: &Connector) -> Option<NodeId> {
        let peers = self.nearest_peers();
        // These have yet to answer, or expect the connector back. A silent peer would delay every failover to another origin.
        let awaited: BTreeSet<_> = peers.iter().copied().filter(|peer| !self.is_silent(*peer)).collect();
        let awaited = &watch::Sender::new(awaited);

        let ask = |(rank, peer): (usize, NodeId)| async move {
            if rank >= NEAREST_COUNT {
                sleep(NEAREST_HEAD_START).await;
            }
            let set_awaited = |is_awaited: bool| {
                awaited.send_if_modified(|all| if is_awaited { all.insert(peer) } else { all.remove(&peer) });
            };
            if self.follow_until_ready(peer, &connector.name, &set_awaited).await.is_some() {
                return Some(peer);
            }
            set_awaited(false);
            None
        };
        let mut asked: FuturesUnordered<_> = peers.into_iter().enumerate().map(ask).collect();
        let found = async {
            while let Some(answer) = asked.next().await {
                if let Some(holder) = answer {
                    return holder;
                }
            }
            pending().await
        };

        let given_up = async {
            let mut awaited = awaited.subscribe();
            while connector.availability() == Availability::Returning || !awaited.borrow().is_empty() {
                connector.wait_until(|own| own != Availability::Returning).await;
                let _ = seen(&mut awaited, BTreeSet::is_empty).await;
            }
        };
        tokio::select! {
            biased;
            holder = found => Some(holder),
            () = given_up => None,
        }
    }

    /// Returns `None` if the peer cannot be followed. `set_expected` learns whether the peer expects the connector back.
    ///
    /// A peer that does not expect it is followed too, because a balancer may lead the next process there.
    async fn follow_until_ready(
        &self,
        peer: NodeId,
        name: &str,
        set_expected: &(impl Fn(bool) + Sync),
    ) -> Option<()> {
        let (names, mut tls) = self.census_at(peer).await?;
        if names.contains(name) {
            return Some(());
        }
        wire::send(&mut tls, &Follow { name: name.to_owned() }).await.ok()?;
        loop {
            match wire::within(FOLLOW_TIMEOUT, wire::receive(&mut tls, SHORT_BYTES_MAX)).await.ok()? {
                Availability::Ready => return Some(()),
                Availability::Returning => set_expected(true),
                Availability::Away => set_expected(false),
            }
        }
    }

    pub(super) fn own_census(&self) -> Census {
        let mut connectors = self.connectors();
        connectors.retain(|connector| connector.availability() == Availability::Ready);
        Census::Ready(connectors.iter().map(|connector| connector.name.clone()).collect())
    }

    /// Serves the [`Follow`] that may come after a census, until the peer closes the connection.
    pub(super) async fn serve_follower(self, mut tls: Tls) -> io::Result<()> {
        let Follow { name } = wire::within(DIAL_TIMEOUT, wire::receive(&mut tls, SHORT_BYTES_MAX)).await?;
        let Some(connector) = self.connector(&name) else { return Ok(()) };
        let report = async {
            let mut availability = connector.availability();
            loop {
                wire::send(&mut tls, &availability).await?;
                let sent = availability;
                availability = tokio::select! {
                    changed = connector.wait_until(|now| now != sent) => changed,
                    _ = tls.read_u8() => return Ok(()),
                };
            }
        };
        timeout(FOLLOW_TIMEOUT, report).await?
    }
}
