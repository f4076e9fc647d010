//! Inbound connections: listeners, greetings, requests and shutdown.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::OptionFuture;
use quinn::Connection;
use starling_base::clock;
use starling_base::listen::{self, ConnectionLimiter, ConnectionPermit, log_panic};
use starling_proto::UnixMs;
use tokio::{
    io::BufReader,
    net::{TcpListener, TcpStream},
    runtime::Handle,
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::{TlsAcceptor, TlsStream};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{
    Inner,
    auth::HandshakeError,
    control::run_on,
    dial,
    events::Greeting,
    frame::{Expect, Frame, FrameError, Framed},
    metrics::ConnectionIn,
    path::{SAMPLE_EVERY, Sample},
    peers::PeerEntry,
    quic, tls,
    transport::Transport,
};

/// The interval for pruning idle connections and inactive peers.
const PRUNE_EVERY: Duration = Duration::from_secs(1);
/// The server's read buffer, which only holds requests.
const READ_BYTES: usize = 4 << 10;
/// The server keeps idle connections this much longer than the client, so that the client rarely picks a closed one.
const IDLE_GRACE: Duration = Duration::from_secs(5);

/// An authenticated peer on one connection.
struct Admitted {
    peer: Arc<PeerEntry>,
    address: SocketAddr,
    /// It is in this PoP.
    is_near: bool,
    _counted: ConnectionIn,
}

impl Inner {
    pub(super) async fn run(self: &Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let runtime = self.control.as_ref().map_or_else(Handle::current, |control| control.runtime.clone());
        let upkeep = async { tokio::join!(self.prune(), self.keep_warm()) };
        tokio::join!(
            run_on(&runtime, self.clone().accept(listener, stop.clone())),
            stop.run_until_cancelled(upkeep)
        );
    }

    /// Accepts until `stop`, then closes each connection when its requests finish or time out.
    async fn accept(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let tcp = listen::accept(&listener, &stop, None, |(stream, address)| {
            let handshake = self.handshake_permit(address)?;
            Some(self.clone().serve_tcp(stream, address, handshake))
        });
        let quic = listen::accept(&self.endpoint, &stop, None, |incoming| {
            let (incoming, handshake) = self.admit_quic(incoming)?;
            Some(self.clone().serve_quic(incoming, handshake))
        });
        // Without a control plane there is no measure, since visitors alone can make timers late.
        let lateness = OptionFuture::from(self.control.as_ref().map(|_| self.policy.budget.watch()));
        let watch = async { tokio::join!(self.watch_clients(), lateness) };
        let (tcp, quic, _) = tokio::join!(tcp, quic, stop.run_until_cancelled(watch));
        drop(listener);
        self.stopping.cancel();
        if self.overlap.has_begun() {
            // Bodies go on over TCP. QUIC mostly carries calls, and the next process needs its port.
            quic.drain(self.settings.ack_timeout).await;
            self.close_idle_and_quic().await;
            if let Err(error) = self.dialler.leave_port() {
                warn!(%error, "this process may take packets of the mesh from the next one");
            }
            self.ports_left.cancel();
            tcp.drain_until(self.overlap.drain_limit(self.settings.silence_timeout)).await;
        } else {
            tokio::join!(tcp.drain(self.settings.silence_timeout), quic.drain(self.settings.silence_timeout));
            self.close_idle_and_quic().await;
        }
    }

    async fn close_idle_and_quic(&self) {
        self.peers.close();
        self.endpoint.close(0u8.into(), b"");
        // Peers that miss the close will time out.
        let _ = timeout(self.settings.ack_timeout, self.endpoint.wait_idle()).await;
    }

    async fn prune(&self) {
        let mut ticks = clock::ticks(PRUNE_EVERY);
        loop {
            ticks.tick().await;
            self.peers.prune(self.settings.idle_timeout, self.policy.pace(None).stretched(self.dead_after()));
        }
    }

    fn permit(&self, limiter: &ConnectionLimiter, address: SocketAddr) -> Option<ConnectionPermit> {
        limiter.admit(address.ip()).inspect_err(|_| self.totals.connections_refused.add(1)).ok()
    }

    fn handshake_permit(&self, address: SocketAddr) -> Option<ConnectionPermit> {
        if !self.policy.accepts_handshake(self.handshakes.count()) {
            self.totals.connections_refused.add(1);
            return None;
        }
        self.permit(&self.handshakes, address)
    }

    fn admit_quic(&self, incoming: quinn::Incoming) -> Option<(quinn::Incoming, ConnectionPermit)> {
        if self.handshakes.is_over_half_full() && !incoming.remote_address_validated() && incoming.may_retry()
        {
            // A spoofed address never answers the retry, so it takes no permit.
            if incoming.retry().is_err() {
                self.totals.connections_refused.add(1);
            }
            return None;
        }
        let Some(permit) = self.handshake_permit(incoming.remote_address()) else {
            incoming.refuse();
            return None;
        };
        Some((incoming, permit))
    }

    async fn serve_tcp(self: Arc<Self>, stream: TcpStream, address: SocketAddr, handshake: ConnectionPermit) {
        dial::prepare(&stream);
        let acceptor = TlsAcceptor::from(self.tls.server.clone());
        let within = self.policy.handshake_timeout(None);
        let deadline = Instant::now() + within;
        let tls =
            match timeout_at(deadline, acceptor.accept(BufReader::with_capacity(READ_BYTES, stream))).await {
                Ok(Ok(tls)) => TlsStream::Server(tls),
                // Health checks and scans end here.
                Ok(Err(error)) => {
                    let why = dial::of_tls(&error).map_or_else(|| error.to_string(), tls::why_failed);
                    return self.auth.log_rejection(address, None, &HandshakeError::Handshake(why));
                }
                Err(_) => return self.auth.log_rejection(address, None, &HandshakeError::Late),
            };
        if tls.get_ref().1.alpn_protocol() == Some(tls::JOIN) {
            return self.pass_join(tls, handshake);
        }
        let greeted = timeout_at(deadline, async {
            let id = dial::peer_of(&tls).map_err(|why| (None, HandshakeError::Certificate(why)))?;
            let mut framed = Framed::new(Transport::Tcp(Box::new(tls)));
            let first = framed.next(Expect::Hello).await;
            let checked = self.auth.authenticate(first, id, address);
            checked.map(|(hello, expires_ms)| (framed, id, hello, expires_ms)).map_err(|why| (Some(id), why))
        });
        let (mut framed, id, hello, expires_ms) =
            match greeted.await.unwrap_or(Err((None, HandshakeError::Late))) {
                Ok(greeted) => greeted,
                Err((id, why)) => return self.auth.log_rejection(address, id, &why),
            };
        drop(handshake);
        // Other PoPs can fall back to QUIC. The rest is for that, for calls, for this PoP, and for peers that have few.
        let is_far = !hello.state.profile.ticket.claim.shares_pop(&self.auth.identity.ticket.claim);
        let held = self.peers.get(id).map_or(0, |peer| peer.counters.connections_in.get() as usize);
        if is_far && self.connections.is_over_half_full() && held >= self.fair_share() {
            return self.totals.connections_refused.add(1);
        }
        let Some(_permit) = self.permit(&self.connections, address) else { return };
        let admitted = self.admit(Greeting { from: id, address, hello: *hello }, expires_ms);
        framed.belongs_to(&admitted.peer);
        self.auth.put_hello(&mut framed);
        // If the first request came with the greeting, both responses leave together.
        if framed.is_clean()
            && let Err(error) = framed.flush(within).await
        {
            return debug!(%address, node = %id, %error, "a peer disconnected during the handshake");
        }
        let mut next = self.next_request(&mut framed, &admitted).await;
        while let Some(request) = next.take_if(|request| !self.is_for_clients(request)) {
            next = self.answer_and_read(&mut framed, &admitted, request).await;
        }
        let Some(control) = self.control.clone().filter(|_| next.is_some()) else { return };
        framed.move_to(&control.clients);
        let rest = async move {
            while let Some(request) = next {
                next = self.answer_and_read(&mut framed, &admitted, request).await;
            }
        };
        run_on(&control.clients, Box::pin(rest)).await;
    }

    /// Whether a request takes its connection off the control plane.
    fn is_for_clients(&self, request: &Frame) -> bool {
        self.control.is_some()
            && match request {
                Frame::Call(call) => self.control_of(call.class()).is_none(),
                other => matches!(other, Frame::Fetch(..)) && !self.is_behind.load(Relaxed),
            }
    }

    /// Answers a request over TCP, and returns the next one unless the connection ends.
    async fn answer_and_read(
        self: &Arc<Self>,
        framed: &mut Framed,
        admitted: &Admitted,
        request: Frame,
    ) -> Option<Frame> {
        self.answer(framed, admitted, request).await.map_err(|cut| self.cut(admitted, &cut)).ok()?;
        if self.stopping.is_cancelled() { None } else { self.next_request(framed, admitted).await }
    }

    async fn next_request(&self, framed: &mut Framed, admitted: &Admitted) -> Option<Frame> {
        let request = tokio::select! {
            biased;
            request = timeout(self.settings.idle_timeout + IDLE_GRACE, framed.next(Expect::Request)) => request.ok()?,
            () = self.stopping.cancelled() => return None,
        };
        request.map_err(|error| self.cut(admitted, &Cut::Frame(error))).ok()?
    }

    async fn serve_quic(self: Arc<Self>, incoming: quinn::Incoming, handshake: ConnectionPermit) {
        let address = incoming.remote_address();
        let within = self.policy.handshake_timeout(None);
        let connected = timeout(within, async { incoming.accept()?.await }).await;
        let Ok(Ok(connection)) = connected else {
            return self.auth.log_rejection(address, None, &HandshakeError::Late);
        };
        let greeted = timeout(within, async {
            let id = quic::peer_of(&connection).map_err(|why| (None, HandshakeError::Certificate(why)))?;
            let stream = connection.accept_bi().await.map_err(|_| (Some(id), HandshakeError::Closed))?;
            let mut framed = Framed::new(Transport::quic(stream));
            let first = framed.next(Expect::Hello).await;
            match self.auth.authenticate(first, id, address) {
                Ok((hello, expires_ms)) => Ok((framed, id, hello, expires_ms)),
                Err(why) => {
                    framed.abort();
                    Err((Some(id), why))
                }
            }
        });
        let (mut framed, id, hello, expires_ms) =
            match greeted.await.unwrap_or(Err((None, HandshakeError::Late))) {
                Ok(greeted) => greeted,
                Err((id, why)) => {
                    quic::close(&connection);
                    return self.auth.log_rejection(address, id, &why);
                }
            };
        drop(handshake);
        let Some(_permit) = self.permit(&self.connections, address) else { return };
        let admitted = Arc::new(self.admit(Greeting { from: id, address, hello: *hello }, expires_ms));
        framed.belongs_to(&admitted.peer);
        quic::open_up(&connection, self.settings.requests_max);
        self.auth.put_hello(&mut framed);
        if framed.flush(within).await.is_err() {
            return;
        }
        framed.finish();
        let mut requests = JoinSet::new();
        let (mut samples, mut sample) = (clock::ticks(SAMPLE_EVERY), Sample::default());
        loop {
            tokio::select! {
                biased;
                Some(ended) = requests.join_next() => log_panic(ended),
                _ = samples.tick() => admitted.peer.path.lock().add(&mut sample, Sample::of_quic(&connection)),
                stream = connection.accept_bi() => match stream {
                    Ok(stream) => {
                        // Quinn allocates for every stream that it allows, so the limit follows the use.
                        quic::allow_streams(&connection, requests.len(), self.settings.requests_max);
                        let framed = Framed::new(Transport::quic(stream));
                        let (link, admitted) = (self.clone(), admitted.clone());
                        requests.spawn(link.serve_stream(connection.clone(), framed, admitted));
                    }
                    // The connection's requests end with it.
                    Err(_) => break,
                },
                () = self.stopping.cancelled() => {
                    while let Some(ended) = requests.join_next().await {
                        log_panic(ended);
                    }
                    return quic::close(&connection);
                }
            }
        }
        while let Some(ended) = requests.join_next().await {
            log_panic(ended);
        }
    }

    async fn serve_stream(
        self: Arc<Self>,
        connection: Connection,
        mut framed: Framed,
        admitted: Arc<Admitted>,
    ) {
        framed.belongs_to(&admitted.peer);
        let request = timeout(self.settings.ack_timeout, framed.next(Expect::Request)).await;
        let answered = match request {
            Ok(Ok(Some(request))) => self.answer(&mut framed, &admitted, request).await,
            // The peer abandoned the stream before sending a request.
            Ok(Ok(None)) | Err(_) => Ok(()),
            Ok(Err(error)) => Err(Cut::Frame(error)),
        };
        match answered {
            Ok(()) => {
                framed.finish();
                // At shutdown the connection closes after its last request, so wait for delivery.
                let _ = timeout(self.limits.stall_timeout, framed.delivered()).await;
            }
            // Only the request fails. The connection stays open.
            Err(Cut::Frame(FrameError::Broken(_) | FrameError::Stalled)) => framed.abort(),
            Err(cut) => {
                framed.abort();
                self.cut(&admitted, &cut);
                quic::close(&connection);
            }
        }
    }

    /// Registers a verified peer, and reports it unless this run of it was seen recently.
    fn admit(&self, greeting: Greeting, expires_ms: UnixMs) -> Admitted {
        let peer = self.peers.of(greeting.from);
        let incarnation = greeting.hello.state.profile.incarnation;
        let is_new = peer.incarnation.lock().replace(incarnation) != Some(incarnation);
        let address = greeting.address;
        let is_near = greeting.hello.state.profile.ticket.claim.shares_pop(&self.auth.identity.ticket.claim);
        if is_new {
            self.senders.greeted(greeting);
        }
        peer.admitted_ms.fetch_max(expires_ms, Relaxed);
        Admitted { _counted: ConnectionIn::new(&peer), peer, address, is_near }
    }

    /// Answers one request. An error closes the connection.
    async fn answer(
        self: &Arc<Self>,
        framed: &mut Framed,
        admitted: &Admitted,
        request: Frame,
    ) -> Result<(), Cut> {
        let Admitted { peer, address, .. } = admitted;
        if self.auth.is_expired(peer.admitted_ms.load(Relaxed)) || self.auth.is_revoked(peer.id) {
            return Err(Cut::Expired);
        }
        if !self.peers.is_within_rate(peer) {
            return Err(Cut::TooFast);
        }
        peer.counters.answered.add(1);
        match request {
            Frame::Fetch(fetch, facts) => {
                self.answer_fetch(framed, peer, *fetch, facts, admitted.is_near).await?
            }
            Frame::Call(call) => self.answer_call(framed, peer, call).await?,
            Frame::Greet(hello) => {
                let checked = self.auth.check(&hello, peer.id, *address);
                let expires_ms = checked.map_err(|why| Cut::Frame(FrameError::Protocol(why.to_string())))?;
                peer.admitted_ms.fetch_max(expires_ms, Relaxed);
                self.senders.greeted(Greeting { from: peer.id, address: *address, hello: *hello });
                self.auth.put_greet(framed);
                framed.flush(self.limits.stall_timeout).await?;
            }
            _ => return Err(Cut::Frame(FrameError::Protocol("the frame is not a request".to_owned()))),
        }
        Ok(())
    }

    fn cut(&self, admitted: &Admitted, why: &Cut) {
        let Admitted { peer, address, .. } = admitted;
        match why {
            // A disconnect, a cancelled request or a paused download is not a protocol violation.
            Cut::Frame(FrameError::Broken(_) | FrameError::Stalled) => {
                debug!(node = %peer.id, %address, %why, "a peer disconnected")
            }
            Cut::Expired => {
                self.totals.cut_off.add(1);
                info!(node = %peer.id, %address, "a peer's ticket has expired");
            }
            _ => {
                self.totals.cut_off.add(1);
                warn!(node = %peer.id, %address, %why, "a peer was cut off");
            }
        }
    }
}

/// Why the server closes a connection.
#[derive(Debug, thiserror::Error)]
enum Cut {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("it exceeds the request rate limit")]
    TooFast,
    #[error("its ticket has expired")]
    Expired,
}
