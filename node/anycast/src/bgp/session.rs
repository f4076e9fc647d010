//! Drives one session's state machine with a connection and a clock.
//!
//! The task never blocks on the router. While the send buffer is not empty, route changes and refreshes are deferred,
//! and only the latest routes are kept. A router that stops reading is dropped after the send hold time (RFC 9687).
//!
//! Each iteration reads once and then runs due timers. A chatty router thus starves nothing, and received messages
//! count before the hold timer expires.

use std::{io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use socket2::SockRef;
use starling_api::bgp::Phase;
use starling_proto::traffic::Advert;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::{
    super::wait::until,
    PeerState, bfd, idle_state,
    machine::{Input, Machine, Output},
    mark,
    message::{self, MESSAGE_BYTES_MAX},
    send_as_neighbour,
    settings::{PeerSettings, Settings},
};

/// The router is not read while this many bytes wait to be sent to it.
const UNSENT_BYTES_MAX: usize = 256 * 1024;

/// Time to flush the last messages, and for the router to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The send hold time is never shorter.
const SEND_HOLD_MIN: Duration = Duration::from_secs(10);

/// The send hold time of a session without a hold time (RFC 9687 section 4.4).
const SEND_HOLD_ENDLESS: Duration = Duration::from_secs(8 * 60);

/// A router that sends this many UPDATEs causes one warning per session.
const UPDATES_WARN: u64 = 1_000;

type Connecting = Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send>>;

/// A session with one router.
pub(super) struct Session {
    peer: PeerSettings,
    machine: Machine,
    wanted: watch::Receiver<Arc<Vec<Advert>>>,
    bfd: Option<watch::Receiver<bfd::Report>>,
    report: watch::Sender<PeerState>,
    started: Instant,
    connecting: Option<Connecting>,
    stream: Option<TcpStream>,
    read_buffer: BytesMut,
    unsent: BytesMut,
    /// When the router stopped reading.
    stuck_since: Option<Instant>,
    warned_in: u64,
    /// The last session for which missing BFD was logged.
    unwatched_in: u64,
}

enum Event {
    Connected(io::Result<TcpStream>),
    Readable(io::Result<()>),
    Written(io::Result<usize>),
    Wanted,
    NoneWanted,
    Bfd,
    Stop,
    Due,
    Stuck,
}

impl Session {
    pub fn new(
        settings: &Settings,
        peer: PeerSettings,
        mut wanted: watch::Receiver<Arc<Vec<Advert>>>,
        bfd: Option<watch::Receiver<bfd::Report>>,
    ) -> (Self, watch::Receiver<PeerState>) {
        let first = wanted.borrow_and_update().clone();
        let machine = Machine::new(settings.asn, settings.router_id, peer.clone(), first);
        let (report, reports) = watch::channel(idle_state(&peer));
        let session = Self {
            peer,
            machine,
            wanted,
            bfd,
            report,
            started: Instant::now(),
            connecting: None,
            stream: None,
            read_buffer: BytesMut::new(),
            unsent: BytesMut::new(),
            stuck_since: None,
            warned_in: 0,
            unwatched_in: 0,
        };
        (session, reports)
    }

    /// Runs until `stop`, then closes the session gracefully.
    pub async fn run(mut self, stop: CancellationToken) {
        let (mut has_wanted, mut downs) = (true, 0);
        while self.machine.phase() != Phase::Stopped {
            match self.next(has_wanted, &stop).await {
                Event::Connected(Ok(stream)) => self.connected(stream).await,
                Event::Connected(Err(error)) => {
                    self.connecting = None;
                    self.handle(Input::Ended(format!("the node cannot connect: {error}"))).await;
                }
                Event::Readable(Err(error)) | Event::Written(Err(error)) => {
                    self.lost(format!("the connection broke: {error}")).await;
                }
                Event::Readable(Ok(())) => {}
                Event::Written(Ok(length)) => {
                    self.unsent.advance(length);
                    self.stuck_since = (!self.unsent.is_empty()).then(Instant::now);
                }
                Event::Wanted => self.update_routes().await,
                // The sender is gone, so the last routes stay.
                Event::NoneWanted => has_wanted = false,
                Event::Bfd => {
                    let report = self.bfd.as_mut().map(|bfd| *bfd.borrow_and_update()).unwrap_or_default();
                    self.handle(Input::Watched(report.state == bfd::State::Up)).await;
                    if report.downs > downs {
                        downs = report.downs;
                        self.handle(Input::PathDown).await;
                    }
                }
                Event::Stop => self.handle(Input::Stop).await,
                Event::Due => {}
                Event::Stuck => self.lost("the router has stopped reading".to_owned()).await,
            }
            self.read().await;
            self.on_message().await;
            if self.machine.due_ms().is_some_and(|due_ms| due_ms <= self.now_ms()) {
                self.handle(Input::Tick).await;
            }
            if self.unsent.is_empty() {
                // Route changes come first, so that endless refresh requests cannot starve them.
                if self.wanted.has_changed().unwrap_or(false) {
                    self.update_routes().await;
                }
                if self.machine.is_asked() {
                    self.handle(Input::Flushed).await;
                }
            }
            if self.machine.is_unwatched(self.now_ms()) && self.unwatched_in < self.machine.sessions() {
                self.unwatched_in = self.machine.sessions();
                let router = self.peer.address;
                warn!(%router, "the router has the routes, but BFD is down: check that the router enables it, with the \
                 same `multihop`");
            }
            self.publish();
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn update_routes(&mut self) {
        let wanted = self.wanted.borrow_and_update().clone();
        self.handle(Input::Wanted(wanted)).await;
    }

    async fn next(&mut self, has_wanted: bool, stop: &CancellationToken) -> Event {
        let due = self.machine.due_ms().map(|due_ms| self.started + Duration::from_millis(due_ms));
        let stuck = self.stuck_since.map(|since| since + self.send_hold());
        let (may_read, may_write) = (self.unsent.len() < UNSENT_BYTES_MAX, !self.unsent.is_empty());
        let stream = self.stream.as_ref();
        // Reads come last, so that they cannot starve other events.
        tokio::select! {
            biased;
            () = stop.cancelled() => Event::Stop,
            connected = wait(self.connecting.as_mut()) => Event::Connected(connected),
            () = changed(self.bfd.as_mut()) => Event::Bfd,
            Some(written) = write(stream, &self.unsent), if may_write => Event::Written(written),
            changed = self.wanted.changed(), if has_wanted && !may_write => {
                if changed.is_ok() { Event::Wanted } else { Event::NoneWanted }
            }
            () = until(stuck) => Event::Stuck,
            () = until(due) => Event::Due,
            Some(readable) = async { Some(stream?.readable().await) }, if may_read => Event::Readable(readable),
        }
    }

    fn send_hold(&self) -> Duration {
        match self.machine.hold_ms() {
            0 if self.machine.phase() == Phase::Established => SEND_HOLD_ENDLESS,
            hold_ms => SEND_HOLD_MIN.max(Duration::from_millis(2 * hold_ms)),
        }
    }

    async fn connected(&mut self, stream: TcpStream) {
        self.connecting = None;
        // Nagle's algorithm could delay a withdrawal.
        let local = stream.set_nodelay(true).and_then(|()| stream.local_addr());
        match local {
            Ok(local) => {
                self.stream = Some(stream);
                self.handle(Input::Connected(local.ip())).await;
            }
            Err(error) => self.handle(Input::Ended(format!("the connection broke: {error}"))).await,
        }
    }

    /// Reads what is there, once.
    async fn read(&mut self) {
        let Some(stream) = self.stream.as_ref().filter(|_| self.unsent.len() < UNSENT_BYTES_MAX) else {
            return;
        };
        self.read_buffer.reserve(MESSAGE_BYTES_MAX);
        match stream.try_read_buf(&mut self.read_buffer) {
            Ok(0) => self.lost("the router closed the connection".to_owned()).await,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => self.lost(format!("the connection broke: {error}")).await,
        }
    }

    /// Takes whole messages from what was read, as long as there is room for answers.
    async fn on_message(&mut self) {
        while self.stream.is_some() && self.unsent.len() < UNSENT_BYTES_MAX {
            match message::take(&mut self.read_buffer) {
                Ok(Some(said)) => self.handle(Input::Received(said)).await,
                Ok(None) => return,
                Err(fault) => self.handle(Input::Malformed(fault)).await,
            }
        }
    }

    /// Handles a lost connection, discarding unsent data.
    async fn lost(&mut self, why: String) {
        self.drop_stream();
        self.handle(Input::Ended(why)).await;
    }

    async fn handle(&mut self, input: Input) {
        let before = self.machine.phase();
        let now_ms = self.now_ms();
        for output in self.machine.handle(input, now_ms, rand::random()) {
            match output {
                Output::Connect => self.connecting = Some(Box::pin(connect(self.peer.clone()))),
                Output::Send(message) => {
                    self.stuck_since.get_or_insert_with(Instant::now);
                    self.unsent.extend_from_slice(&message);
                }
                Output::Close => self.close_gracefully().await,
            }
        }
        self.log(before);
    }

    /// Flushes and waits for the router to close. Closing with unread input would reset the connection and lose the
    /// last messages.
    async fn close_gracefully(&mut self) {
        self.connecting = None;
        if let Some(mut stream) = self.stream.take() {
            let unsent = self.unsent.split();
            let last_words = async {
                stream.write_all(&unsent).await?;
                stream.shutdown().await?;
                let mut unread = [0; MESSAGE_BYTES_MAX];
                while stream.read(&mut unread).await? > 0 {}
                io::Result::Ok(())
            };
            let ended = timeout(CLOSE_TIMEOUT, last_words).await;
            debug!(router = %self.peer.address, ?ended, "closed");
        }
        self.drop_stream();
    }

    fn drop_stream(&mut self) {
        self.stream = None;
        self.read_buffer.clear();
        self.unsent.clear();
        self.stuck_since = None;
    }

    fn log(&mut self, before: Phase) {
        let (router, machine) = (self.peer.address, &self.machine);
        let why = machine.fault().unwrap_or_default();
        match (before, machine.phase()) {
            (Phase::Established, Phase::Established)
                if machine.updates_ignored() >= UPDATES_WARN && self.warned_in < machine.sessions() =>
            {
                self.warned_in = machine.sessions();
                warn!(%router, "the router announces many routes, which are ignored: give it an export filter");
            }
            (Phase::Established, Phase::Established) => {}
            (Phase::Established, Phase::Stopped) => info!(%router, "the router was notified of the shutdown"),
            (Phase::Established, _) => warn!(%router, "the router does not have the routes any more: {why}"),
            (_, Phase::Established) => {
                let (routes, hold_ms) = (machine.advertised().len(), machine.hold_ms());
                info!(%router, routes, hold_ms, "the router has the routes of this node");
            }
            // Log a repeated failure only once.
            (before, Phase::Idle)
                if before != Phase::Idle && self.report.borrow().fault.as_deref() != Some(why) =>
            {
                warn!(%router, "the BGP session failed and will be retried: {why}");
            }
            _ => {}
        }
    }

    fn publish(&self) {
        let bfd = self.bfd.as_ref().map(|bfd| bfd.borrow().state);
        self.report.send_modify(|state| {
            // Routes count as advertised only once they are flushed.
            if self.unsent.is_empty() || self.machine.phase() != Phase::Established {
                state.advertised = self.machine.advertised();
            }
            state.phase = self.machine.phase();
            state.withheld = self.machine.withheld();
            state.families = self.machine.families();
            state.hold_ms = self.machine.hold_ms();
            state.sessions = self.machine.sessions();
            state.updates_ignored = self.machine.updates_ignored();
            state.fault = self.machine.fault().map(str::to_owned);
            state.bfd = bfd;
        });
    }
}

/// Waits until some bytes can be written, and writes them.
async fn write(stream: Option<&TcpStream>, bytes: &[u8]) -> Option<io::Result<usize>> {
    let stream = stream?;
    loop {
        if let Err(error) = stream.writable().await {
            return Some(Err(error));
        }
        match stream.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Some(written),
        }
    }
}

async fn connect(peer: PeerSettings) -> io::Result<TcpStream> {
    let to = SocketAddr::new(peer.address, peer.port);
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    mark(&SockRef::from(&socket), to.is_ipv4());
    send_as_neighbour(&SockRef::from(&socket), to.is_ipv4())?;
    if let Some(password) = &peer.password {
        password.sign(&socket, peer.address)?;
    }
    if let Some(local) = peer.local {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    socket.connect(to).await
}

async fn wait(connecting: Option<&mut Connecting>) -> io::Result<TcpStream> {
    match connecting {
        Some(connecting) => connecting.await,
        None => std::future::pending().await,
    }
}

async fn changed(bfd: Option<&mut watch::Receiver<bfd::Report>>) {
    let is_over = match bfd {
        Some(bfd) => bfd.changed().await.is_err(),
        None => true,
    };
    if is_over {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 5082: a router with TTL security silently drops packets with a lower TTL.
    #[tokio::test]
    async fn a_session_sends_with_a_ttl_of_255() {
        for any in ["127.0.0.1:0", "[::1]:0"] {
            let router = tokio::net::TcpListener::bind(any).await.unwrap();
            let address = router.local_addr().unwrap();
            let peer = PeerSettings { port: address.port(), ..PeerSettings::new(address.ip(), 64500) };
            let stream = connect(peer).await.unwrap();
            let socket = SockRef::from(&stream);
            let ttl = if address.is_ipv4() { socket.ttl_v4() } else { socket.unicast_hops_v6() };
            assert_eq!(ttl.unwrap(), 255, "{address}");
        }
    }
}
