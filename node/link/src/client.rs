//! The client side of a request, until the peer has acknowledged it. [`response`](super::response) reads the rest.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use starling_proto::{
    NodeId,
    wire::{self, Message},
};
use tokio::time::{Instant, timeout};

use super::{
    ControlPlane, Inner, ack,
    connections::Use,
    error::{AskError, AskErrorKind},
    events::Greeting,
    fallback::{Silent, TcpState},
    frame::{self, Expect, Frame, Framed, Kind},
    peers::PeerEntry,
    policy::{Process, UNSENDABLE},
    response::{Fetching, InFlight, PendingResponse},
    settings::{Carrier, Peer},
    slots::{Slot, Slots},
    warm::{Demand, SPARES_IN_USE},
};

/// The first protocol that has [`wire::FullFetch`].
const FACTS_PROTOCOL: u8 = 9;

/// Where a request goes, and how long its first frame may take.
struct OutboundRequest<'a> {
    to: Peer,
    /// The address at which a fetch from another PoP tries TCP first.
    far_tcp: Option<SocketAddr>,
    /// Whether it may be sent again although the peer may have it.
    is_safe: bool,
    of: Use,
    control: Option<&'a ControlPlane>,
    peer: &'a Arc<PeerEntry>,
    request: Bytes,
    /// What `request` encodes, if a peer of an earlier release needs it in another form.
    full: Option<&'a wire::FullFetch>,
    within: Duration,
    /// The first protocol that has this request.
    protocol: u8,
}

impl Inner {
    pub(super) async fn ask(
        self: &Arc<Self>,
        to: Peer,
        fetch: &wire::Fetch,
        full: Option<&wire::FullFetch>,
    ) -> Result<PendingResponse, AskError> {
        let (peer, asked) = (self.peers.of(to.id), self.policy.process_of(to.id));
        let place = self.place(&peer, &peer.asking).map_err(|kind| self.failed(&peer, asked, kind))?;
        let request = full.map_or_else(|| make(Kind::Fetch, fetch), |full| make(Kind::FullFetch, full));
        let request = request.map_err(|kind| kind.of(to.id))?;
        let far_tcp = self.tcp_address(to);
        if far_tcp.is_some() {
            let mut demand = peer.demand.lock();
            *demand = Some(Demand::after_fetch(*demand, peer.asking.taken(), std::time::Instant::now()));
        }
        let outbound = OutboundRequest {
            to,
            far_tcp,
            is_safe: matches!(&*fetch.request.method, "GET" | "HEAD"),
            of: Use::Fetch,
            control: None,
            peer: &peer,
            request,
            full,
            within: self.settings.ack_timeout,
            protocol: 1,
        };
        let (framed, first, took) =
            self.put(outbound).await.map_err(|kind| self.fetch_failed(&peer, asked, kind))?;
        self.acknowledged(
            &peer,
            if to.carrier == Carrier::Tcp { ack::without_near_delay(took) } else { took },
        );
        let (link, address) = (self.clone(), far_tcp.unwrap_or(to.address));
        let quic = (far_tcp.is_some() && framed.is_connection()).then_some(to);
        let flight = InFlight { peer, address, framed: Some(framed), place, is_control: false };
        let mut request = Fetching { link, asked, quic, flight };
        match first {
            Frame::Working | Frame::Progress(_) | Frame::Answer(_) => Ok(PendingResponse { request, first }),
            other => Err(request.no_answer(other)),
        }
    }

    /// The [policy](super::policy) counts and reports its outcome.
    pub(super) async fn send_call(
        self: &Arc<Self>,
        to: Peer,
        call: &wire::Call,
        within: Duration,
    ) -> Result<(wire::Reply, Duration), AskErrorKind> {
        let (peer, wire::Handling { class, protocol, .. }) = (self.peers.of(to.id), call.handling());
        let request = async |call: &wire::Call| {
            let wire::Handling { class, protocol, .. } = call.handling();
            let control = self.control_of(class);
            let place = self.place(&peer, &peer.calling)?;
            let outbound = OutboundRequest {
                to,
                far_tcp: None,
                is_safe: false,
                of: Use::Call,
                control,
                peer: &peer,
                request: make(Kind::Call, call)?,
                full: None,
                within,
                protocol,
            };
            let (framed, first, took) = self.put(outbound).await?;
            let (peer, is_control) = (peer.clone(), control.is_some());
            let mut request = InFlight { peer, address: to.address, framed: Some(framed), place, is_control };
            match first {
                Frame::Reply(reply) => {
                    request.over();
                    Ok((reply, took))
                }
                other => Err(request.ending(other)),
            }
        };
        let exchange = async {
            if protocol > 1 && peer.protocol.load(Relaxed) < protocol {
                // A ping reveals the peer's protocol version, which an upgrade may have raised.
                Box::pin(request(&wire::Call::Ping)).await?;
                if (1..protocol).contains(&peer.protocol.load(Relaxed)) {
                    // An older peer would treat the call as a protocol error and close the connection.
                    return Err(AskErrorKind::Refused(wire::Refusal::NotServed));
                }
            }
            request(call).await
        };
        let (reply, took) = timeout(within, exchange).await.unwrap_or(Err(AskErrorKind::Silent))?;
        if class != wire::Class::Visitor {
            peer.acks.lock().add(took);
        }
        Ok((reply, took))
    }

    pub(super) async fn greet(
        self: &Arc<Self>,
        address: SocketAddr,
        expected: Option<NodeId>,
    ) -> Result<Greeting, AskError> {
        let nobody = |kind| AskError { peer: expected, kind };
        if !self.policy.admits_greeting() {
            return Err(nobody(AskErrorKind::Full));
        }
        let within = self.policy.handshake_timeout(expected);
        let (mut framed, id) = self.dial_tcp(address, expected, within).await.map_err(nobody)?;
        let (peer, asked) = (self.peers.of(id), self.policy.process_of(id));
        framed.belongs_to(&peer);
        peer.counters.connects.add(1);
        let exchange = async {
            self.auth.put_hello(&mut framed);
            framed.flush(within).await?;
            self.read_hello(&mut framed, id, address).await?;
            // The member list is sent only after the peer is authenticated.
            self.auth.put_greet(&mut framed);
            framed.flush(within).await?;
            match framed.next(Expect::Answer).await? {
                Some(Frame::Greet(hello)) => {
                    let checked = self.auth.check(&hello, id, address);
                    checked.map_err(|why| AskErrorKind::NotAdmitted(why.to_string()))?;
                    Ok(*hello)
                }
                Some(_) => Err(AskErrorKind::Protocol("a response frame is out of order".to_owned())),
                None => Err(AskErrorKind::Broken),
            }
        };
        let hello = timeout(within, exchange).await.unwrap_or(Err(AskErrorKind::Silent));
        let hello = hello.map_err(|kind| self.failed(&peer, asked, kind))?;
        if framed.is_clean() {
            if let Some(control) = &self.control {
                framed.move_to(&control.clients);
            }
            peer.pool.keep(framed, address);
        }
        Ok(Greeting { from: id, address, hello })
    }

    fn place(&self, peer: &PeerEntry, places: &Slots) -> Result<Slot, AskErrorKind> {
        peer.counters.asked.add(1);
        places.take().ok_or(AskErrorKind::Full)
    }

    /// Sends a request and waits for the first frame, and returns how long that took. If a reused connection breaks before
    /// that, it retries once on a new one. So does a fetch from another PoP whose TCP connection is silent, or is not admitted.
    async fn put(
        self: &Arc<Self>,
        mut outbound: OutboundRequest<'_>,
    ) -> Result<(Framed, Frame, Duration), AskErrorKind> {
        let peer = outbound.peer;
        let (mut may_be_stale, mut may_fall_back) = (true, true);
        loop {
            let (mut framed, is_fresh) = self.connection(&outbound, may_be_stale).await?;
            // The peer may have been rolled back since the last connection.
            if (1..outbound.protocol).contains(&peer.protocol.load(Relaxed)) {
                return Err(AskErrorKind::Refused(wire::Refusal::NotServed));
            }
            // Only a connection shows for certain which release the peer runs now.
            if peer.protocol.load(Relaxed) < FACTS_PROTOCOL
                && let Some(full) = outbound.full.take()
            {
                let former = wire::former::write_fetch(full.fetch.clone(), &full.facts).map_err(unsendable);
                outbound.request = make(Kind::Fetch, &former?)?;
            }
            framed.belongs_to(peer);
            if !is_fresh {
                peer.counters.reuses.add(1);
            }
            let sent = Instant::now();
            let is_far_tcp = outbound.far_tcp.is_some() && framed.is_connection();
            let quic = (is_far_tcp && outbound.is_safe).then_some(outbound.to);
            let outcome = {
                let exchange = pin!(self.exchange(&mut framed, &outbound, is_fresh));
                self.await_frame(quic, outbound.within, exchange).await
            };
            let is_there = matches!(outcome, Err(Silent::Connection));
            match outcome.unwrap_or(Err(AskErrorKind::Silent)) {
                Ok(frame) => {
                    if is_far_tcp && is_fresh {
                        peer.tcp.lock().set(TcpState::Working);
                    }
                    return Ok((framed, frame, sent.elapsed()));
                }
                Err(AskErrorKind::Broken) if !is_fresh && may_be_stale => {
                    may_be_stale = false;
                    peer.pool_of(outbound.control.is_some()).clear();
                }
                Err(kind @ AskErrorKind::NotAdmitted(_)) if is_far_tcp && may_fall_back => {
                    may_fall_back = false;
                    peer.tcp.lock().fail(&kind);
                }
                Err(AskErrorKind::Silent) if is_there && !may_be_stale && may_fall_back => {
                    may_fall_back = false;
                    peer.shun_tcp();
                }
                Err(AskErrorKind::Silent) if is_far_tcp => {
                    peer.doubt_tcp();
                    if !(is_there && std::mem::take(&mut may_be_stale)) {
                        return Err(AskErrorKind::Silent);
                    }
                }
                Err(kind) => return Err(kind),
            }
        }
    }

    fn acknowledged(&self, peer: &PeerEntry, took: Duration) {
        peer.acks.lock().add(took);
        let (mut reported, now) = (peer.reported.lock(), Instant::now());
        if reported.is_none_or(|at| now - at >= ack::REPORT_EVERY) {
            *reported = Some(now);
            self.policy.report_answer(peer.id, took);
        }
    }

    async fn connection(
        self: &Arc<Self>,
        outbound: &OutboundRequest<'_>,
        may_be_stale: bool,
    ) -> Result<(Framed, bool), AskErrorKind> {
        let OutboundRequest { to, far_tcp, of, control, peer, .. } = *outbound;
        // The futures that may shake hands are boxed, or each request on a pooled connection would carry their size.
        if to.carrier == Carrier::Quic && far_tcp.is_none() {
            return Box::pin(self.quic_stream(peer, to.address, of)).await;
        }
        let address = far_tcp.unwrap_or(to.address);
        let may_reuse = may_be_stale && !(far_tcp.is_some() && peer.tcp.lock().is_stalled());
        let pool = peer.pool_of(control.is_some());
        let idle = may_reuse.then(|| pool.take(address, self.settings.idle_timeout)).flatten();
        if far_tcp.is_some() && peer.pool.len() < SPARES_IN_USE {
            self.spare_taken.notify_one();
        }
        match idle {
            Some(framed) => Ok((framed, false)),
            None if far_tcp.is_some() => self.tcp_or_quic(peer, address, to.address).await,
            None => Ok((Box::pin(self.open_tcp(peer, address, control)).await?, true)),
        }
    }

    async fn exchange(
        &self,
        framed: &mut Framed,
        outbound: &OutboundRequest<'_>,
        is_fresh: bool,
    ) -> Result<Frame, AskErrorKind> {
        framed.put_made(&outbound.request);
        framed.flush(outbound.within).await?;
        framed.finish();
        if is_fresh && framed.is_connection() {
            self.read_hello(framed, outbound.to.id, outbound.far_tcp.unwrap_or(outbound.to.address)).await?;
        }
        framed.next(Expect::Answer).await?.ok_or(AskErrorKind::Broken)
    }

    pub(super) async fn read_hello(
        &self,
        framed: &mut Framed,
        id: NodeId,
        address: SocketAddr,
    ) -> Result<(), AskErrorKind> {
        let first = framed.next(Expect::Hello).await;
        let checked = self.auth.authenticate(first, id, address);
        checked.map(drop).map_err(|why| AskErrorKind::NotAdmitted(why.to_string()))
    }

    /// A fetch gives its peer `ack_timeout` whatever the pace. If that is slower, the answer may be waiting here unread.
    fn fetch_failed(&self, peer: &PeerEntry, asked: Process, kind: AskErrorKind) -> AskError {
        let waited = self.settings.ack_timeout;
        if kind != AskErrorKind::Silent || self.policy.pace(None).stretched(waited) < 2 * waited {
            return self.failed(peer, asked, kind);
        }
        peer.count_failure(&kind);
        kind.of(peer.id)
    }

    /// Counts and reports a failure.
    pub(super) fn failed(&self, peer: &PeerEntry, asked: Process, kind: AskErrorKind) -> AskError {
        peer.count_failure(&kind);
        self.policy.report_failure(asked, &kind);
        kind.of(peer.id)
    }
}

fn make<M: Message>(kind: Kind, request: &M) -> Result<Bytes, AskErrorKind> {
    frame::frame(kind, request).map_err(unsendable)
}

fn unsendable(error: wire::WireError) -> AskErrorKind {
    AskErrorKind::Protocol(format!("{UNSENDABLE} {error}"))
}
