//! The connections between nodes that share connectors. They lead to the HTTPS port, and both ends prove their keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use starling_agent::wire::{self, DIAL_TIMEOUT, Hello, Tls};
use starling_portable::dial::attempts::{ADDRESS_HEAD_START, first_success};
use starling_proto::{NodeId, roster::REVOKED};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};

use super::Hub;

/// The header of the PROXY protocol for a connection that the sender makes for itself.
const PROXY_HEADER: &[u8] = b"PROXY UNKNOWN\r\n";
/// Any stranger can cause a refusal, so one is logged this often at most.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);
const NOT_A_MEMBER: &str = "it lends its connectors only to live nodes of its mesh";

/// What a node has learned about the ways to its peers.
#[derive(Default)]
pub(super) struct Peers {
    /// The peers whose last handshake began with the PROXY header.
    pub(super) need_header: BTreeSet<NodeId>,
    /// Why the last census of a peer has failed.
    pub(super) failures: BTreeMap<NodeId, io::Error>,
    refusal_logged: Option<Instant>,
}

impl Hub {
    /// Admits the nodes of all PoPs and regions that are alive or suspect.
    pub(super) fn admit_peer(&self, key: NodeId, from: IpAddr) -> Result<(), &'static str> {
        let view = (self.0.parts.view)();
        let is_revoked = self.0.parts.records.catalog().value(REVOKED, &key.to_string()).is_some();
        if !is_revoked && view.members.get(&key).is_some_and(|member| member.status.is_in_ring()) {
            return Ok(());
        }

        let logged = &mut self.0.peers.lock().refusal_logged;
        if logged.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            let node = view.name_of(&key);
            tracing::warn!(node, %from, "refused to lend connectors to what is no live node of this mesh");
        }
        Err(NOT_A_MEMBER)
    }

    /// The nodes that may have a session, the nearest first.
    pub(super) fn nearest_peers(&self) -> Vec<NodeId> {
        let directory = self.0.directory.borrow().clone();
        let mut peers = (self.0.parts.view)().nearest(|claim| directory.for_peers.contains_key(&claim.node));
        if self.0.parts.stop.is_cancelled() {
            // After a restart, the agents hold the process that has taken over this node's port.
            peers.insert(0, self.0.parts.identity.id);
        }
        peers
    }

    /// Whether the last census of a peer has run into its timeout.
    pub(super) fn is_silent(&self, peer: NodeId) -> bool {
        self.0.peers.lock().failures.get(&peer).is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
    }

    /// Names a live peer that cannot be asked for its connectors, and the cause.
    pub(super) fn obstacle(&self) -> Option<String> {
        if self.0.peers.lock().failures.is_empty() {
            return None;
        }
        let view = (self.0.parts.view)();
        let live = self.nearest_peers();
        let peers = self.0.peers.lock();
        let (peer, error) = peers.failures.iter().find(|(peer, _)| live.contains(peer))?;
        Some(format!("the node {} cannot be asked for it: {error}", view.name_of(peer)))
    }

    pub(super) async fn greet_peer(&self, peer: NodeId, hello: &Hello) -> io::Result<Tls> {
        let addresses = if peer == self.0.parts.identity.id {
            self.0.parts.public.borrow().https.clone()
        } else {
            self.0.directory.borrow().for_peers.get(&peer).cloned().unwrap_or_default()
        };
        let dial = |address: SocketAddr| async move {
            let dialled = wire::within(DIAL_TIMEOUT, self.dial_peer(peer, address)).await;
            dialled.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
        };
        let attempts = addresses.into_iter().map(dial).collect();
        let last = |mut errors: Vec<io::Error>| {
            errors.pop().unwrap_or_else(|| io::Error::other("it has no HTTPS port"))
        };
        let mut tls = first_success(attempts, ADDRESS_HEAD_START).await.map_err(last)?;
        wire::send(&mut tls, hello).await?;
        Ok(tls)
    }

    /// A peer demands the PROXY header if it trusts the address from which it sees this node, and forbids it otherwise. Only the
    /// peer knows both, so a failed handshake is repeated in the other form.
    async fn dial_peer(&self, peer: NodeId, address: SocketAddr) -> io::Result<Tls> {
        let needed_header = self.0.peers.lock().need_header.contains(&peer);
        let (usual, other) = if needed_header { (PROXY_HEADER, &[][..]) } else { (&[][..], PROXY_HEADER) };
        let socket = TcpStream::connect(address).await?;
        let (tls, key) = match self.secure_after(usual, socket, address).await {
            Ok(secured) => secured,
            Err(error) => {
                let socket = TcpStream::connect(address).await?;
                let secured = self.secure_after(other, socket, address).await.map_err(|_| error)?;
                let need_header = &mut self.0.peers.lock().need_header;
                if needed_header {
                    need_header.remove(&peer);
                } else {
                    need_header.insert(peer);
                }
                secured
            }
        };
        if key == peer { Ok(tls) } else { Err(io::Error::other("another node answers there")) }
    }

    async fn secure_after(
        &self,
        header: &[u8],
        mut socket: TcpStream,
        address: SocketAddr,
    ) -> io::Result<(Tls, NodeId)> {
        socket.write_all(header).await?;
        wire::secure(&self.0.client, socket, &address.to_string()).await
    }
}
