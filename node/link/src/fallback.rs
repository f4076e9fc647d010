//! The carrier of a fetch from another PoP: TCP if it works, and otherwise QUIC.
//!
//! | TCP is | a fetch without an idle connection |
//! | --- | --- |
//! | `Unknown` | dials, and takes QUIC after a few round trips |
//! | `Working` | dials, and waits long enough for a lost SYN to be repeated |
//! | `Failed` | takes QUIC at once, while [`warm`](super::warm) retries TCP |
//! | `Stalled` | takes QUIC for some minutes, since a handshake would prove nothing |

use std::{
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::{Duration, Instant},
};

use starling_proto::wire;
use tokio::time::{sleep, timeout};

use super::{
    Inner,
    connections::Use,
    error::AskErrorKind,
    frame::Framed,
    peers::PeerEntry,
    settings::{Carrier, Peer},
};

/// TCP has this long, and three round trips, before QUIC is dialled too.
const HEAD_START: Duration = Duration::from_millis(200);
const UNKNOWN_RTT: Duration = Duration::from_millis(100);
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(30);
pub(super) const STALLED_FOR: Duration = Duration::from_secs(300);

/// What has been silent for too long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Silent {
    Peer,
    Connection,
}

/// Whether TCP reaches a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TcpState {
    #[default]
    Unknown,
    Working,
    Failed {
        since: Instant,
        retry_at: Instant,
        /// The peer closed the connection after the handshake, as it does when it has too many.
        is_full: bool,
    },
    /// Connections open but carry no body, as where large packets are lost.
    Stalled {
        until: Instant,
    },
}

impl TcpState {
    pub(super) fn is_stalled(self) -> bool {
        matches!(self, Self::Stalled { until } if Instant::now() < until)
    }

    pub(super) fn set(&mut self, state: Self) {
        if !self.is_stalled() {
            *self = state;
        }
    }

    /// The pause before a retry is as long as the failure has lasted.
    pub(super) fn fail(&mut self, kind: &AskErrorKind) {
        let now = Instant::now();
        let since = if let Self::Failed { since, .. } = *self { since } else { now };
        let retry_at = now + (now - since).clamp(RETRY_MIN, RETRY_MAX);
        self.set(Self::Failed { since, retry_at, is_full: matches!(kind, AskErrorKind::NotAdmitted(_)) });
    }

    /// The QUIC connection that takes the place of TCP.
    pub(super) fn fallback(self) -> Option<Use> {
        match self {
            Self::Failed { is_full: true, .. } => Some(Use::Overflow),
            Self::Failed { .. } | Self::Stalled { .. } => Some(Use::Fetch),
            Self::Unknown | Self::Working => None,
        }
    }
}

impl Inner {
    /// The connections that one node may always have at another. If all choose the same peer, they take a quarter of its limit.
    pub(super) fn fair_share(&self) -> usize {
        let members = self.policy.view.get().map_or(1, |view| view.borrow().members.len().max(1));
        self.settings.connections_max / 4 / members
    }

    /// The TCP address of a peer that is addressed by QUIC.
    pub(super) fn tcp_address(&self, to: Peer) -> Option<SocketAddr> {
        let view = self.policy.view.get().filter(|_| to.carrier == Carrier::Quic)?;
        Peer::over_tcp(&view.borrow(), to.id).map(|peer| peer.address)
    }

    /// Connects by either carrier within `connect_timeout`. Also returns whether the connection is new.
    #[starling_base::boxed]
    pub(super) async fn tcp_or_quic(
        self: &Arc<Self>,
        peer: &Arc<PeerEntry>,
        tcp: SocketAddr,
        quic: SocketAddr,
    ) -> Result<(Framed, bool), AskErrorKind> {
        let fallback = peer.tcp.lock().fallback();
        if let Some(of) = fallback {
            return self.quic_stream(peer, quic, of).await;
        }
        let Ok(_waiting) = peer.awaiting_dial.try_acquire() else {
            // A burst would wait longer for its handshakes than for its bodies.
            return self.quic_stream(peer, quic, Use::Overflow).await;
        };
        let within = self.settings.connect_timeout;
        let rtt = peer.path.lock().rtt().unwrap_or(UNKNOWN_RTT);
        let late = async {
            let patience = sleep(within * 3 / 4);
            sleep((HEAD_START + 3 * rtt).min(within / 2)).await;
            let stream = self.quic_stream(peer, quic, Use::Fetch).await;
            if *peer.tcp.lock() == TcpState::Working {
                patience.await;
            }
            stream
        };
        let either = async {
            let opened = tokio::select! {
                biased;
                dialled = self.open_tcp(peer, tcp, None) => match dialled {
                    Ok(framed) => return Ok((framed, true)),
                    Err(_) => None,
                },
                Ok(stream) = late => Some(stream),
            };
            peer.tcp.lock().fail(&AskErrorKind::Connect);
            match opened {
                Some(stream) => Ok(stream),
                None => self.quic_stream(peer, quic, Use::Fetch).await,
            }
        };
        timeout(within, either).await.unwrap_or(Err(AskErrorKind::Connect))
    }

    /// Waits `within` for a frame over TCP. If it is late, a ping over QUIC shows meanwhile whether the peer is there. Only a
    /// silent connection, and not a silent peer, is then worth more time.
    pub(super) async fn await_frame<T>(
        self: &Arc<Self>,
        quic: Option<Peer>,
        within: Duration,
        frame: impl Future<Output = T>,
    ) -> Result<T, Silent> {
        let mut frame = pin!(frame);
        let Some(to) = quic else { return timeout(within, frame).await.map_err(|_| Silent::Peer) };
        if let Ok(frame) = timeout(within / 2, &mut frame).await {
            return Ok(frame);
        }
        let mut rest = pin!(timeout(within / 2, frame));
        tokio::select! {
            biased;
            frame = &mut rest => frame.map_err(|_| Silent::Peer),
            true = self.ping(to, within) => rest.await.map_err(|_| Silent::Connection),
        }
    }

    /// It is boxed because a call takes the same steps as a fetch.
    fn ping<'a>(
        self: &'a Arc<Self>,
        to: Peer,
        within: Duration,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        Box::pin(async move {
            let peer = self.peers.of(to.id);
            // Late fetches share a ping, or they would take all slots for calls.
            let mut answered = peer.pinged.lock().await;
            if answered.is_none_or(|at| at.elapsed() > within / 2) {
                *answered = super::policy::call_directly(self, to, wire::Call::Ping, within)
                    .await
                    .ok()
                    .map(|_| Instant::now());
            }
            answered.is_some()
        })
    }
}
