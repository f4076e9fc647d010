//! Connecting over TCP.

use std::{io, net::SocketAddr, sync::atomic::Ordering::Relaxed, time::Duration};

use rustls_pki_types::ServerName;
use socket2::SockRef;
use starling_proto::NodeId;
use tokio::{io::BufReader, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, TlsStream};

use super::{
    ControlPlane, Inner,
    error::AskErrorKind,
    frame::Framed,
    peers::PeerEntry,
    tls,
    transport::{Tls, Transport},
};

/// The client's read buffer.
const READ_BYTES: usize = 64 << 10;
/// Bounds the kernel memory for a slow reader. The socket becomes writable when less than half of this is unsent.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// A connection is wide if it carries this much in a round trip: half of the send buffer that Linux allows by default.
pub(super) const WIDE_BYTES: u32 = 2 << 20;

/// Small frames leave at once, and little waits in the kernel.
pub(super) fn prepare(stream: &TcpStream) {
    // Failing means that the peer is gone, which shows at once.
    let _ = stream.set_nodelay(true);
    starling_base::tcp::bound_buffer_if_near(stream);
    starling_base::tcp::leave_bbr_if_local(stream);
    limit_unsent(stream, false);
}

/// A full socket takes more only when a third of its buffer is free. A connection that the buffer limits must then refill that
/// third at once, although BBR sends it by and by.
pub(super) fn limit_unsent(stream: &TcpStream, is_wide: bool) {
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(if is_wide { WIDE_BYTES } else { UNSENT_BYTES_MAX });
}

/// The peer's id from its certificate.
pub(super) fn peer_of(tls: &Tls) -> Result<NodeId, String> {
    let (_, session) = tls.get_ref();
    tls::shown_by(session.peer_certificates(), session.alpn_protocol())
}

impl Inner {
    /// Connects to a known peer, and queues the greeting. Pipelining a request behind it saves a round trip.
    pub(super) async fn open_tcp(
        &self,
        peer: &PeerEntry,
        address: SocketAddr,
        control: Option<&ControlPlane>,
    ) -> Result<Framed, AskErrorKind> {
        let within = if control.is_some() {
            self.policy.handshake_timeout(Some(peer.id))
        } else {
            self.settings.connect_timeout
        };
        let dialled = timeout(within, async {
            let dials = if control.is_some() { &peer.control_dials } else { &peer.dials };
            let _turn = dials.acquire().await;
            self.dial_tcp(address, Some(peer.id), within).await
        });
        let (mut framed, _) = dialled.await.unwrap_or(Err(AskErrorKind::Connect))?;
        if let Some(control) = control {
            framed.move_to(&control.runtime);
        }
        peer.counters.connects.add(1);
        self.auth.put_hello(&mut framed);
        Ok(framed)
    }

    /// Connects and checks the peer's id against the expected one. It sends no frame.
    pub(super) async fn dial_tcp(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
        within: Duration,
    ) -> Result<(Framed, NodeId), AskErrorKind> {
        let dialled = timeout(within, async {
            let stream = TcpStream::connect(address).await.map_err(|_| AskErrorKind::Connect)?;
            prepare(&stream);
            let stream = BufReader::with_capacity(READ_BYTES, stream);
            let name = ServerName::IpAddress(address.ip().into());
            let connector = TlsConnector::from(self.tls.client.clone());
            let tls = connector.connect(name, stream).await.map_err(|error| why_no_tls(&error))?;
            let tls = TlsStream::Client(tls);
            let shown = peer_of(&tls).map_err(AskErrorKind::NotAdmitted)?;
            self.must_be(shown, expected)?;
            self.peers.of(shown).protocol.store(tls::number_of(tls.get_ref().1.alpn_protocol()), Relaxed);
            Ok((Framed::new(Transport::Tcp(Box::new(tls))), shown))
        });
        dialled.await.unwrap_or(Err(AskErrorKind::Connect))
    }

    /// Fails if `shown` is not the expected peer, or is this node.
    pub(super) fn must_be(&self, shown: NodeId, expected: Option<NodeId>) -> Result<(), AskErrorKind> {
        if shown == self.auth.identity.id {
            return Err(AskErrorKind::NotAdmitted(super::ITSELF.to_owned()));
        }
        match expected {
            Some(expected) if shown != expected => {
                Err(AskErrorKind::NotAdmitted(format!("it is {shown}, not {expected}")))
            }
            _ => Ok(()),
        }
    }
}

/// Distinguishes a rejected handshake from a failed connection.
fn why_no_tls(error: &io::Error) -> AskErrorKind {
    match of_tls(error) {
        Some(error) => AskErrorKind::NotAdmitted(tls::why_failed(error)),
        None => AskErrorKind::Connect,
    }
}

/// Extracts the TLS error, if there is one.
pub(super) fn of_tls(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
