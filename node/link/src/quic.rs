//! The QUIC carrier: one socket for both directions, and how connections over it behave.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quinn::{
    ClientConfig, Connection, Endpoint, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig, VarInt,
    crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig},
};
use rustls::pki_types::CertificateDer;
use starling_base::listen;
use starling_proto::{
    NodeId,
    wire::{self, Message},
};

use super::{
    connections::Window,
    frame::HEADER_BYTES,
    peers::CALLS_MAX,
    settings::{LinkError, Settings},
    slots::Slots,
    tls, turns,
};

/// The window of one request fits the longest call.
const REQUEST_WINDOW: u32 = (wire::Call::BYTES_MAX + HEADER_BYTES) as u32;
/// The window of all requests of a peer, which are read as they arrive.
const REQUESTS_WINDOW: u32 = 4 * REQUEST_WINDOW;
/// The window before admission fits a greeting.
const STRANGER_WINDOW: u32 = 64 << 10;
/// The limit of unacknowledged bytes to a peer.
const SEND_WINDOW: u64 = 32 << 20;

/// No connection outlasts a longer silence of its peer. The dialler may choose less.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Binds the socket, and returns its endpoint and dialler.
pub(super) fn bind(settings: &Settings, configs: &tls::Configs) -> Result<(Endpoint, Dialler), LinkError> {
    let text = |error: &dyn std::fmt::Display| LinkError::Tls(error.to_string());
    let client = QuicClientConfig::try_from(configs.client.clone()).map_err(|error| text(&error))?;
    let server = QuicServerConfig::try_from(configs.server.clone()).map_err(|error| text(&error))?;

    let mut answering = TransportConfig::default();
    answering
        .congestion_controller_factory(starling_base::congestion::controller())
        .max_idle_timeout(IdleTimeout::try_from(SILENCE_MAX).ok())
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(REQUEST_WINDOW))
        .receive_window(VarInt::from_u32(STRANGER_WINDOW))
        .send_window(SEND_WINDOW);
    let mut server = ServerConfig::with_crypto(Arc::new(server));
    server.transport_config(Arc::new(answering));

    let refused = |source| LinkError::Listen { address: settings.listen_quic, source };
    let socket = listen::quic(settings.listen_quic).map_err(refused)?;
    let port = Mutex::new(Some(socket.try_clone().map_err(refused)?));
    let endpoint =
        Endpoint::new(EndpointConfig::default(), Some(server), socket, turns::runtime()).map_err(refused)?;
    let dialler =
        Dialler { endpoint: Mutex::new(endpoint.clone()), port, config: ClientConfig::new(Arc::new(client)) };
    Ok((endpoint, dialler))
}

/// Opens connections to peers.
pub(super) struct Dialler {
    endpoint: Mutex<Endpoint>,
    /// A copy of the socket that peers know, until the link leaves it.
    pub(super) port: Mutex<Option<UdpSocket>>,
    pub(super) config: ClientConfig,
}

impl Dialler {
    /// Leaves the port of a closed endpoint to another process, and dials from a port of its own.
    pub(super) fn leave_port(&self) -> io::Result<()> {
        let mut endpoint = self.endpoint.lock();
        let any_port = SocketAddr::new(endpoint.local_addr()?.ip(), 0);
        // An endpoint goes on reading the socket before its current one.
        for _ in 0..2 {
            endpoint.rebind(UdpSocket::bind(any_port)?)?;
        }
        *endpoint =
            Endpoint::new(EndpointConfig::default(), None, listen::quic(any_port)?, turns::runtime())?;
        *self.port.lock() = None;
        Ok(())
    }

    /// Connects to any node at the address, with `window` as the receive limits. The connection ends if the peer is silent for
    /// `silence_max`, and sends keep-alives in time to prevent that.
    pub(super) fn connect(
        &self,
        address: SocketAddr,
        window: Window,
        silence_max: Duration,
    ) -> Result<quinn::Connecting, quinn::ConnectError> {
        let connection_bytes = VarInt::from_u64(window.connection_bytes).unwrap_or(VarInt::MAX);
        let mut asking = TransportConfig::default();
        asking
            .congestion_controller_factory(starling_base::congestion::controller())
            .max_idle_timeout(IdleTimeout::try_from(silence_max).ok())
            .keep_alive_interval(Some(silence_max / 4))
            .max_concurrent_bidi_streams(VarInt::from_u32(0))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .datagram_receive_buffer_size(None)
            .stream_receive_window(VarInt::from_u32(window.stream_bytes))
            .receive_window(connection_bytes);
        let mut config = self.config.clone();
        config.transport_config(Arc::new(asking));
        self.endpoint.lock().connect_with(config, address, "node")
    }
}

/// Raises the stream limit and the receive window for an admitted peer.
pub(super) fn open_up(connection: &Connection, requests_max: usize) {
    allow_streams(connection, 0, requests_max);
    connection.set_receive_window(VarInt::from_u32(REQUESTS_WINDOW));
}

/// Leaves room for a full set of new requests beside the `open` ones, which may be long bodies.
pub(super) fn allow_streams(connection: &Connection, open: usize, requests_max: usize) {
    let streams = (open + requests_max).min(Slots::total(requests_max)) + CALLS_MAX;
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(u32::try_from(streams).unwrap_or(u32::MAX)));
}

/// The negotiated ALPN protocol.
pub(super) fn protocol_of(connection: &Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

/// The peer's id from its certificate.
pub(super) fn peer_of(connection: &Connection) -> Result<NodeId, String> {
    let shown = connection.peer_identity();
    let shown = shown.and_then(|shown| shown.downcast::<Vec<CertificateDer<'static>>>().ok());
    let shown = shown.as_deref().map(Vec::as_slice);
    tls::shown_by(shown, protocol_of(connection).as_deref())
}

/// Closes without giving a reason.
pub(super) fn close(connection: &Connection) {
    connection.close(VarInt::from_u32(0), b"");
}
