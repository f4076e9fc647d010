//! The handle that the listeners, the filter's owner and the thread share.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    net::{SocketAddr, UdpSocket},
    os::fd::OwnedFd,
    sync::{Arc, OnceLock},
    thread,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use starling_base::secret::ClusterSecret;
use starling_proto::NodeId;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::{
    Counters, Node, Port,
    forwarder::Forwarder,
    message::{Message, Sealer},
    peers::{Peers, Tag},
    quic::{ConnectionIds, Envelopes},
};

/// One node's part in passing packets on. It passes none before [`start`](Self::start).
#[derive(Clone)]
pub struct Flows(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub ids: ConnectionIds,
    pub envelopes: Envelopes,
    pub sealer: Sealer,
    pub counters: Arc<Counters>,
    pub peers: ArcSwap<Peers>,
    pub device: ArcSwapOption<File>,
    pub handed_over: CancellationToken,
    outlet: OnceLock<Outlet>,
}

struct Outlet {
    socket: UdpSocket,
    /// Where this node's current process receives messages.
    own_port: SocketAddr,
}

pub struct Parts {
    pub port: Port,
    /// Where other nodes reach that port.
    pub address: SocketAddr,
    /// The addresses of the node's HTTP/3 listeners.
    pub quic_listeners: Vec<SocketAddr>,
    /// Returns the other nodes of the mesh, also those that are away.
    pub nodes: Box<dyn Fn() -> Vec<Node> + Send>,
    /// See [`Settings::search_rate`](crate::Settings::search_rate).
    pub search_rate: u64,
}

impl Flows {
    /// Cancelling `handed_over` leaves the messages of other nodes to a successor that now runs.
    pub fn new(
        secret: &ClusterSecret,
        me: NodeId,
        counters: Arc<Counters>,
        handed_over: CancellationToken,
    ) -> Self {
        Self(Arc::new(Inner {
            ids: ConnectionIds::of_node(secret, me),
            envelopes: Envelopes::new(secret),
            sealer: Sealer::new(secret, Tag::of(me)),
            counters,
            peers: ArcSwap::default(),
            device: ArcSwapOption::empty(),
            handed_over,
            outlet: OnceLock::new(),
        }))
    }

    /// Starts a thread, so that no packet waits behind the node's tasks. It runs until `stop`, the hand-over or the drop of the
    /// returned future, which waits for its end.
    pub fn start(
        &self,
        parts: Parts,
        stop: &CancellationToken,
    ) -> io::Result<impl Future<Output = ()> + use<>> {
        let outlet = Outlet { socket: parts.port.sender.try_clone()?, own_port: parts.port.address };
        self.0.outlet.get_or_init(|| outlet);
        let forwarder = Forwarder::new(self.clone(), parts)?;

        let stop = stop.child_token();
        let (guard, (running, ended)) = (stop.clone().drop_guard(), oneshot::channel::<()>());
        thread::Builder::new().name("flows".to_owned()).spawn(move || {
            forwarder.run(&stop);
            drop(running);
        })?;
        Ok(async move {
            // The channel only closes.
            let _ = ended.await;
            drop(guard);
        })
    }

    /// Gives the node the device of its filter. Without one it neither passes on nor claims TCP connections.
    pub fn set_device(&self, device: Option<OwnedFd>) {
        self.0.device.store(device.map(|device| Arc::new(device.into())));
    }

    /// The live nodes that answer no message, in order.
    pub fn unreachable_nodes(&self) -> BTreeSet<NodeId> {
        self.0.peers.load().0.values().filter(|peer| peer.is_unreachable()).map(|peer| peer.id).collect()
    }

    pub(crate) fn send(&self, to: Tag, address: SocketAddr, message: &Message) -> io::Result<()> {
        let outlet = self.0.outlet.get().ok_or(io::ErrorKind::NotConnected)?;
        for datagram in self.0.sealer.seal(to, message) {
            // The first attempt may only report an ICMP error for an earlier datagram.
            let send = || outlet.socket.send_to(&datagram, address);
            send().or_else(|_| send())?;
        }
        Ok(())
    }

    pub(crate) fn send_to_successor(&self, message: &Message) {
        if let Some(outlet) = self.0.outlet.get() {
            // A full buffer loses the packet, as any router's may.
            let _ = self.send(self.0.ids.me, outlet.own_port, message);
        }
    }
}
