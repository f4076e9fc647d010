//! The QUIC endpoints beside an HTTPS listener: admission and shutdown.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures_util::FutureExt;
use quinn::{
    ConnectionError, Endpoint, EndpointConfig, IdleTimeout, Incoming, MtuDiscoveryConfig, RecvStream,
    Runtime, SendStream, ServerConfig, TransportConfig, VarInt,
    crypto::{CryptoError, HmacKey, rustls::HandshakeData},
};
use rustls_pki_types::CertificateDer;
use starling_base::{
    congestion,
    handler::Scheme,
    listen::{self, ConnectionLimiter, ConnectionLimits, ConnectionPermit, Drained, Overlap, PassedSocket},
    secret::ClusterSecret,
};
use starling_flows::{
    Flows,
    quic::{ConnectionIds, RESET_TOKEN_BYTES},
};
use starling_proto::{http3::Code, priority::QuicWindow};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    Handshake, Link,
    amplification::LimitedSocket,
    batching::BatchingSocket,
    connection, number,
    passing::PassingSocket,
    sockets::{self, Place, Port, SocketIds},
    tokens,
    upload::{CONNECTION_WINDOW, STREAM_WINDOW},
};
use crate::{
    accept::{admit, sum},
    alt_svc::Offer,
    client::{Begin, Client, Shared},
    settings::{Limits, Settings},
    tls::{Tls, TlsError, client_auth::ClientAuth},
};

/// Limit on first packets that await acceptance.
const INCOMING_MAX: usize = 512;
/// Limits on handshakes from addresses that may be spoofed, and so cannot count as those addresses' connections. Further
/// clients must validate their address (RFC 9000 section 8.1), which costs them a round trip and the node no memory.
const UNVALIDATED: ConnectionLimits = ConnectionLimits { total: 512, per_address: 64, exempt: Vec::new() };
/// Limit on a client's concurrent unidirectional streams. HTTP/3 needs three.
const CONTROL_STREAMS_MAX: u32 = 8;
/// A client that owes a reply and stays silent for this long counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The buffer for handshakes that await acceptance, which is normally immediate.
const INCOMING_BYTES_MAX: u64 = 1 << 20;
/// The search for a path's largest packet ends at a smaller step. Each probe is a full packet of padding in front of a page, and this
/// leaves two of them on Ethernet instead of four.
const MTU_STEP_BYTES_MIN: u16 = 64;
/// How long to wait for connection closes to be delivered.
const END_TIME: Duration = Duration::from_secs(1);

/// One bound UDP port.
pub(crate) struct Listener {
    endpoints: Vec<SocketEndpoint>,
    address: SocketAddr,
    port: Port,
}

/// One socket of a port, and the endpoint that reads it.
#[derive(Clone)]
struct SocketEndpoint {
    socket: Arc<LimitedSocket>,
    endpoint: Endpoint,
}

impl Listener {
    pub(crate) fn bind(
        address: SocketAddr,
        tls: &Tls,
        settings: &Settings,
        sockets: usize,
        overlap: &Overlap,
        flows: Option<&Flows>,
    ) -> Result<Self, ListenError> {
        let mut config = ServerConfig::with_crypto(Arc::new(tls.quic()?));
        config
            .transport_config(Arc::new(transport(&settings.limits)))
            .migration(!settings.is_anycast || flows.is_some())
            .max_incoming(INCOMING_MAX)
            .incoming_buffer_size(INCOMING_BYTES_MAX / 16)
            .incoming_buffer_size_total(INCOMING_BYTES_MAX);
        tokens::enable(&mut config, settings.secret.as_ref());
        let port = sockets::bind(address, sockets)?;
        let ids = flows.map_or_else(|| own_ids(settings.reset_secret.as_ref()), Flows::connection_ids);
        let endpoint = |(position, &number): (usize, &u16)| {
            let place = Place {
                number,
                position,
                count: port.own.len(),
                is_inherited: port.is_inherited,
                overlap: overlap.clone(),
            };
            let mut socket =
                quinn::TokioRuntime.wrap_udp_socket(port.sockets[usize::from(number)].try_clone()?)?;
            if let Some(flows) = flows.cloned() {
                socket = Arc::new(PassingSocket { socket, address, flows });
            }
            let batching = BatchingSocket(socket);
            let runtime = batching.runtime();
            let socket = Arc::new(LimitedSocket::new(Arc::new(batching)));
            let own = endpoint_config(ids.clone(), place);
            let endpoint =
                Endpoint::new_with_abstract_socket(own, Some(config.clone()), socket.clone(), runtime)?;
            io::Result::Ok(SocketEndpoint { socket, endpoint })
        };
        let endpoints = port.own.iter().enumerate().map(endpoint).collect::<io::Result<_>>()?;
        Ok(Self { endpoints, address, port })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn copy_sockets(&self) -> impl Iterator<Item = io::Result<PassedSocket>> {
        self.port.sockets.iter().map(|socket| PassedSocket::copy(self.address, socket))
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ListenError {
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// With the same secret, a restarted node recognises the connections of its last run, and resets them at their next packet (RFC
/// 9000 section 10.3).
fn own_ids(secret: Option<&ClusterSecret>) -> ConnectionIds {
    ConnectionIds::alone(
        &secret.cloned().unwrap_or_else(|| ClusterSecret::derive(&rand::random::<[u8; 32]>())),
    )
}

fn endpoint_config(ids: ConnectionIds, place: Place) -> EndpointConfig {
    let mut config = EndpointConfig::new(Arc::new(ResetKey(ids.clone())));
    config.cid_generator(move || Box::new(SocketIds { of_node: ids.clone(), place: place.clone() }));
    config
}

/// `quinn` signs a connection id to get its reset token.
struct ResetKey(ConnectionIds);

impl HmacKey for ResetKey {
    fn sign(&self, id: &[u8], token: &mut [u8]) {
        token.copy_from_slice(&self.0.reset_token(id));
    }

    fn signature_len(&self) -> usize {
        RESET_TOKEN_BYTES
    }

    fn verify(&self, id: &[u8], token: &[u8]) -> Result<(), CryptoError> {
        verify_slices_are_equal(&self.0.reset_token(id), token).map_err(|_| CryptoError)
    }
}

fn transport(limits: &Limits) -> TransportConfig {
    let silence = IdleTimeout::try_from(limits.idle_timeout.max(SILENCE_MAX)).ok();
    let mut mtu_discovery = MtuDiscoveryConfig::default();
    mtu_discovery.minimum_change(MTU_STEP_BYTES_MIN);
    let mut transport = TransportConfig::default();
    transport
        .mtu_discovery_config(Some(mtu_discovery))
        .congestion_controller_factory(congestion::controller_for_visitors())
        .max_idle_timeout(silence)
        .max_concurrent_bidi_streams(VarInt::from_u32(limits.streams_max))
        .max_concurrent_uni_streams(VarInt::from_u32(CONTROL_STREAMS_MAX))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(QuicWindow::INITIAL.bytes());
    transport
}

/// Accepts QUIC connections and serves them.
pub(crate) struct QuicAcceptor {
    pub(crate) handler: Begin,
    pub(crate) tls: Tls,
    pub(crate) shared: Arc<Shared>,
    pub(crate) limiter: ConnectionLimiter,
    /// Stops accepting.
    pub(crate) closing: CancellationToken,
}

impl QuicAcceptor {
    /// Serves until `closing`, then until the remaining clients are gone or the drain times out.
    pub(crate) async fn run(self: Arc<Self>, mut listener: Listener) -> Drained {
        let unvalidated = ConnectionLimiter::new(UNVALIDATED);
        // `listener` keeps every socket open until all are done.
        let accept = |endpoint| Arc::clone(&self).accept(endpoint, listener.address, unvalidated.clone());
        let loops: JoinSet<_> = listener.endpoints.iter().cloned().map(accept).collect();
        self.closing.run_until_cancelled(listener.port.follow_former(&self.shared.overlap)).await;
        sum(loops.join_all().await)
    }

    async fn accept(
        self: Arc<Self>,
        SocketEndpoint { socket, endpoint }: SocketEndpoint,
        address: SocketAddr,
        unvalidated: ConnectionLimiter,
    ) -> Drained {
        let serve = |incoming| {
            let (incoming, slot) = self.admit(incoming, &unvalidated)?;
            socket.begin_handshake(&incoming);
            Some(Arc::clone(&self).serve(incoming, slot, address))
        };
        let mut connections = listen::accept(&endpoint, &self.closing, None, serve).await;
        let refuse = async {
            while let Some(incoming) = endpoint.accept().await {
                if self.shared.overlap.has_begun() {
                    // The client sends its packet again, and reaches the next process.
                    incoming.ignore();
                } else {
                    // The client connects over TCP at once, instead of waiting for an answer here.
                    incoming.refuse();
                }
            }
            std::future::pending().await
        };
        let drained = tokio::select! {
            drained = connections.wait_until(self.shared.drain_limit()) => drained,
            never = refuse => never,
        };
        endpoint.close(number(Code::NoError), b"");
        connections.abort().await;
        let _ = timeout(END_TIME, endpoint.wait_idle()).await;
        drained
    }

    /// Refuses a client at its first packet if a limit is reached.
    fn admit(&self, incoming: Incoming, unvalidated: &ConnectionLimiter) -> Option<(Incoming, Slot)> {
        let (counters, peer) = (&self.shared.counters, incoming.remote_address());
        // Only a Retry proves that the client has its address now. A token may be from a former holder.
        let provisional = incoming.may_retry().then(|| unvalidated.admit(peer.ip()));
        let Ok(provisional) = provisional.transpose() else {
            if let Err(error) = incoming.retry() {
                error.into_incoming().ignore();
            }
            return None;
        };
        counters.connections_accepted.increment();
        let Some(permit) = admit(&self.limiter, counters, peer) else {
            incoming.refuse();
            return None;
        };
        Some((incoming, provisional.map_or(Slot::Connection(permit), Slot::Unvalidated)))
    }

    async fn serve(self: Arc<Self>, incoming: Incoming, slot: Slot, address: SocketAddr) {
        let (counters, limits) = (&self.shared.counters, &self.shared.limits);
        let deadline = Instant::now() + limits.handshake_timeout;
        let failed = |error: ConnectionError| {
            tracing::debug!(%error, "a QUIC handshake failed");
            counters.handshake_failures.increment();
        };
        let Validated { quic, handshake, first } = match timeout_at(deadline, begin(incoming)).await {
            Ok(Ok(begun)) => begun,
            Ok(Err(error)) => return failed(error),
            Err(_) => return counters.timeout_handshake.increment(),
        };
        // Use the address that the handshake validated. A later one could briefly be spoofed.
        let peer = quic.remote_address();
        let (permit, provisional) = match slot {
            Slot::Connection(permit) => (Some(permit), None),
            Slot::Unvalidated(provisional) => (admit(&self.limiter, counters, peer), Some(provisional)),
        };
        let Some(_permit) = permit else {
            return quic.close(number(Code::ExcessiveLoad), b"");
        };
        let local = SocketAddr::new(quic.local_ip().unwrap_or(address.ip()), address.port());
        let data = quic.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
        let name = data.and_then(|data| data.server_name);
        let shown = name.as_ref().and_then(|name| self.tls.shown(name));
        let (hosts, name) = (self.tls.guarded.clone(), name.unwrap_or_default());
        // A host that asks for a certificate takes no 0-RTT data, so its handshake is over.
        let chain =
            quic.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = ClientAuth::chain_of(chain.as_deref().map(Vec::as_slice));
        let auth = ClientAuth { was_asked: hosts.contains(&name), hosts, name, chain };
        let handler = (self.handler.clone(), Offer::Made);
        let client =
            Client::new(Arc::clone(&self.shared), handler, (peer, local), (Scheme::Https, false), shown);
        let client = Arc::new(client.with_auth(auth));
        let whole = async {
            if timeout_at(deadline, handshake.clone()).await.is_err() {
                counters.timeout_handshake.increment();
                quic.close(number(Code::NoError), b"");
            } else if quic.close_reason().is_none() {
                self.shared.sample_round_trip(peer.ip(), || Some(quic.min_rtt()));
            }
            drop(provisional);
        };
        let link = Link::new(quic.clone(), client, handshake.clone());
        tokio::join!(whole, connection::serve(link, first));
    }
}

/// The limit that a handshake counts against.
enum Slot {
    Connection(ConnectionPermit),
    Unvalidated(ConnectionPermit),
}

/// A connection whose client address is validated.
struct Validated {
    quic: quinn::Connection,
    handshake: Handshake,
    /// A 0-RTT request, received while the handshake continues.
    first: Option<(SendStream, RecvStream)>,
}

async fn begin(incoming: Incoming) -> Result<Validated, ConnectionError> {
    let begun = incoming.accept()?.into_0rtt();
    let (quic, handshake) = begun.expect("it is clients that may have nothing to begin with");
    let handshake = handshake.boxed().shared();
    let first = tokio::select! {
        biased;
        _ = handshake.clone() => None,
        first = quic.accept_bi() => Some(first?),
    };
    match quic.close_reason() {
        Some(error) => Err(error),
        None => Ok(Validated { quic, handshake, first }),
    }
}
