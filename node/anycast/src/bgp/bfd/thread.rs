//! The thread of BFD: its sockets and its clock.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::RngExt;
use rustix::process::setpriority_process;
use socket2::{SockFilter, Socket};
use starling_base::{listen, tasks::Tasks};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, error, info, warn};

use super::{
    super::{mark, send_as_neighbour},
    BgpError, PORT, PORT_MULTIHOP, Path, Report,
    machine::Machine,
    packet::Packet,
};

/// Ports to send from (RFC 5881 section 4).
const SOURCE_PORTS: std::ops::RangeInclusive<u16> = 49_152..=65_535;

/// Attempts to bind a source port.
const SOURCE_PORT_TRIES: usize = 16;

/// The interval of the runtime's heartbeat.
const BEAT: Duration = Duration::from_millis(100);

/// No BFD packet is longer.
const PACKET_BYTES_MAX: usize = 256;

/// Packets taken in one go, so that a flood does not keep the thread from sending.
const PACKETS_PER_TURN: usize = 64;

/// Exceeds the number of sessions that can start and stop at once.
const ORDERS_MAX: usize = 256;

/// Above normal priority (0), and below the system's highest (-20).
const NICENESS: i32 = -10;

struct Session {
    /// With the port, which tells a session over several hops from one over one (RFC 5883 section 5).
    router: SocketAddr,
    machine: Machine,
    /// A Tokio socket would lose the first packet, because it does not yet know that it is writable.
    sender: std::net::UdpSocket,
    stall_ms: u64,
    is_stalled: bool,
    report: watch::Sender<Report>,
}

/// Shows that the runtime is making progress.
struct RuntimeHeartbeat {
    started: Instant,
    last_ms: AtomicU64,
}

impl RuntimeHeartbeat {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn still_ms(&self) -> u64 {
        self.now_ms().saturating_sub(self.last_ms.load(Ordering::Relaxed))
    }
}

/// A command to the BFD thread.
enum Command {
    /// Adds a listening socket.
    Listen(Arc<Socket>),
    Begin(Path, std::net::UdpSocket, watch::Sender<Report>),
    End(IpAddr),
}

/// A handle to the BFD thread.
pub(super) struct Thread {
    orders: mpsc::Sender<Command>,
    /// The thread owns the sockets, so its end frees their ports for the next process.
    listening: Vec<(SocketAddr, Weak<Socket>)>,
}

impl Thread {
    /// Starts the thread without sessions.
    pub fn start(tasks: &TaskTracker, stop: &CancellationToken) -> Result<Self, BgpError> {
        let (orders, heard) = mpsc::channel(ORDERS_MAX);
        let beat = Arc::new(RuntimeHeartbeat { started: Instant::now(), last_ms: AtomicU64::new(0) });
        let (done, is_done) = oneshot::channel::<()>();
        tasks.start(show_movement(beat.clone(), stop.clone(), is_done));
        let stop = stop.clone();
        let thread = std::thread::Builder::new().name("bfd".to_owned()).spawn(move || {
            let _done = done;
            // On Linux this affects only the calling thread. It needs CAP_SYS_NICE or a suitable rlimit.
            if let Err(error) = setpriority_process(None, NICENESS) {
                debug!(%error, "the priority of the BFD thread cannot be raised");
            }
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    if let Err(error) = runtime.block_on(run(heard, &beat, &stop)) {
                        error!(%error, "the BFD thread ended, so the routers will consider this node down");
                    }
                }
                Err(error) => error!(%error, "the BFD runtime cannot start"),
            }
        });
        let address = SocketAddr::new(IpAddr::from([0, 0, 0, 0]), PORT);
        thread
            .map(|_| Self { orders, listening: Vec::new() })
            .map_err(|error| BgpError::Bfd { address, error })
    }

    /// Ends the sessions with some routers and begins others; on an error neither.
    pub fn renew(
        &mut self,
        gone: &[IpAddr],
        new: Vec<Path>,
    ) -> Result<Vec<(Path, watch::Receiver<Report>)>, BgpError> {
        let mut listen: Vec<SocketAddr> = new.iter().map(Path::listen).collect();
        // A wildcard socket covers the specific addresses.
        let all = listen.iter().chain(self.listening.iter().map(|(address, _)| address));
        let any: Vec<SocketAddr> = all.filter(|a| a.ip().is_unspecified()).copied().collect();
        let is_within =
            |a: &SocketAddr, any: &SocketAddr| any.is_ipv4() == a.is_ipv4() && any.port() == a.port();
        listen.retain(|a| a.ip().is_unspecified() || !any.iter().any(|any| is_within(a, any)));
        listen.retain(|a| !self.listening.iter().any(|(address, _)| a == address));
        listen.sort_unstable();
        listen.dedup();
        let mut orders: Vec<Command> = gone.iter().copied().map(Command::End).collect();
        let mut listening = Vec::new();
        for address in listen {
            // A socket bound to a specific address keeps receiving its packets.
            let within = self
                .listening
                .iter()
                .filter(|(a, _)| address.ip().is_unspecified() && is_within(a, &address));
            let within: Vec<_> = within.filter_map(|(_, socket)| socket.upgrade()).collect();
            let bound = listener(address, &within).map_err(|error| BgpError::Bfd { address, error })?;
            let bound = Arc::new(bound);
            listening.push((address, Arc::downgrade(&bound)));
            orders.push(Command::Listen(bound));
        }
        let mut begun = Vec::new();
        for path in new {
            let sender = sender(&path).map_err(|error| BgpError::Bfd { address: path.router(), error })?;
            let (report, receiver) = watch::channel(Report::default());
            orders.push(Command::Begin(path.clone(), sender, report));
            begun.push((path, receiver));
        }
        let address = SocketAddr::new(IpAddr::from([0, 0, 0, 0]), PORT);
        let busy = |_| BgpError::Bfd { address, error: io::ErrorKind::ResourceBusy.into() };
        let places = self.orders.try_reserve_many(orders.len()).map_err(busy)?;
        places.zip(orders).for_each(|(place, order)| place.send(order));
        self.listening.extend(listening);
        Ok(begun)
    }
}

/// Runs in the runtime that is watched, until the thread has ended.
async fn show_movement(
    beat: Arc<RuntimeHeartbeat>,
    stop: CancellationToken,
    mut is_done: oneshot::Receiver<()>,
) {
    let mut ticks = interval(BEAT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = ticks.tick() => beat.last_ms.store(beat.now_ms(), Ordering::Relaxed),
            _ = &mut is_done => break,
        }
    }
    debug!(on_purpose = stop.is_cancelled(), "BFD ended");
}

async fn run(
    mut orders: mpsc::Receiver<Command>,
    beat: &RuntimeHeartbeat,
    stop: &CancellationToken,
) -> io::Result<()> {
    let started = Instant::now();
    let (mut listeners, mut sessions) = (Vec::new(), Vec::<Session>::new());
    let mut owned = Vec::new();
    let mut looks = interval(BEAT);
    looks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let due_us = sessions.iter().filter_map(|session| session.machine.due_us()).min();
        let due = started + Duration::from_micros(due_us.unwrap_or(u64::from(u32::MAX)));
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(order) = orders.recv() => match order {
                Command::Listen(listener) => {
                    listeners.push(UdpSocket::from_std(listener.try_clone()?.into())?);
                    owned.push(listener);
                }
                Command::Begin(path, sender, report) => {
                    let session = Session::begin(&path, sender, report, &sessions);
                    sessions.push(session);
                }
                Command::End(peer) => {
                    for session in sessions.extract_if(.., |session| session.router.ip() == peer) {
                        session.end();
                    }
                }
            },
            // Timers come first, so that a packet flood cannot starve them.
            _ = looks.tick() => {
                let still_ms = beat.still_ms();
                sessions.iter_mut().for_each(|session| session.look(still_ms));
            }
            () = readable(&listeners) => {}
            () = sleep_until(due) => {}
        }
        // Read before checking timeouts, because packets may be queued after a stall.
        listeners.iter().for_each(|listener| on_message(listener, &mut sessions, started));
        let now_us = micros(started);
        for session in &mut sessions {
            let said = session.machine.tick(now_us, rand::random());
            session.transmit(said);
        }
    }
    sessions.into_iter().for_each(Session::end);
    Ok(())
}

impl Session {
    /// Creates a Down session with a unique discriminator.
    fn begin(
        path: &Path,
        sender: std::net::UdpSocket,
        report: watch::Sender<Report>,
        others: &[Self],
    ) -> Self {
        let mut my = rand::random();
        while my == 0 || others.iter().any(|other| other.machine.my() == my) {
            my = rand::random();
        }
        let machine = Machine::new(&path.settings, my);
        Self {
            router: path.router(),
            machine,
            sender,
            stall_ms: path.settings.stall_ms,
            is_stalled: false,
            report,
        }
    }

    /// Sends AdminDown to the router.
    fn end(mut self) {
        let bye = self.machine.leave();
        self.transmit(Some(bye));
    }

    fn transmit(&mut self, packet: Option<Packet>) {
        if let Some(packet) = packet
            // A failed send counts as packet loss. Retry once, because the error may be ICMP for an earlier packet.
            && let Err(error) = self.sender.send(&packet.encode()).or_else(|_| self.sender.send(&packet.encode()))
        {
            debug!(router = %self.router.ip(), %error, "a BFD packet was not sent");
        }
        let (now, before) = (self.machine.report(), *self.report.borrow());
        if now == before {
            return;
        }
        match now.downs > before.downs {
            true => {
                warn!(router = %self.router.ip(), "the BFD session with the router is down")
            }
            false => info!(router = %self.router.ip(), state = ?now.state, "BFD"),
        }
        self.report.send_replace(now);
    }

    fn look(&mut self, still_ms: u64) {
        let is_stalled = still_ms > self.stall_ms;
        if is_stalled != self.is_stalled {
            self.is_stalled = is_stalled;
            let router = self.router.ip();
            warn!(%router, is_stalled, still_ms, "BFD: the node's runtime stalled or resumed");
            let said = self.machine.stall(is_stalled);
            self.transmit(said);
        }
    }
}

fn on_message(listener: &UdpSocket, sessions: &mut [Session], started: Instant) {
    let mut bytes = [0; PACKET_BYTES_MAX];
    let Ok(at) = listener.local_addr() else { return };
    for _ in 0..PACKETS_PER_TURN {
        let Ok((length, from)) = listener.try_recv_from(&mut bytes) else { return };
        let Some(packet) = bytes.get(..length).and_then(Packet::decode) else { continue };
        // Demultiplex by source, since a router has one session per link (RFC 5881 section 3). The state machine checks
        // the discriminator.
        let router = SocketAddr::new(from.ip().to_canonical(), at.port());
        if let Some(session) = sessions.iter_mut().find(|session| session.router == router) {
            let said = session.machine.on_message(&packet, micros(started), rand::random());
            session.transmit(said);
        }
    }
}

async fn readable(listeners: &[UdpSocket]) {
    // Few listeners: one for each of the node's own addresses at most.
    std::future::poll_fn(|context| {
        for listener in listeners {
            if listener.poll_recv_ready(context).is_ready() {
                return std::task::Poll::Ready(());
            }
        }
        std::task::Poll::Pending
    })
    .await
}

fn micros(started: Instant) -> u64 {
    u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX)
}

/// Binds a socket that overlaps the specific addresses of `within`. The kernel requires address reuse on all of them,
/// which also lets other processes bind there while it is on.
fn listener(address: SocketAddr, within: &[Arc<Socket>]) -> io::Result<Socket> {
    let socket = socket(address)?;
    if address.port() != PORT_MULTIHOP {
        socket.attach_filter(&only_from_next_hop(address.is_ipv4()))?;
    }
    let share = |shares| {
        within.iter().map(Arc::as_ref).chain([&socket]).try_for_each(|one| one.set_reuse_address(shares))
    };
    share(!within.is_empty())?;
    let bound = socket.bind(&address.into());
    share(false)?;
    bound.map(|()| socket)
}

fn sender(path: &Path) -> io::Result<std::net::UdpSocket> {
    let mut from = path.listen();
    let socket = socket(from)?;
    send_as_neighbour(&socket, from.is_ipv4())?;
    let mut tries = 0;
    loop {
        from.set_port(rand::rng().random_range(SOURCE_PORTS));
        match socket.bind(&from.into()) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < SOURCE_PORT_TRIES => tries += 1,
            bound => break bound?,
        }
    }
    socket.connect(&path.router().into())?;
    Ok(socket.into())
}

fn socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = listen::udp(address)?;
    mark(&socket, address.is_ipv4());
    Ok(socket)
}

/// A socket filter that accepts only a TTL (hop limit) of 255. Reading the TTL from ancillary data would need `unsafe`.
fn only_from_next_hop(is_ipv4: bool) -> [SockFilter; 4] {
    // linux/filter.h: the network header, whatever the socket sees; and where the TTL is in it.
    const NETWORK_HEADER: u32 = -0x0010_0000_i32 as u32;
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let ttl_at = if is_ipv4 { 8 } else { 7 };
    [
        SockFilter::new(LOAD_BYTE, 0, 0, NETWORK_HEADER + ttl_at),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, u8::MAX.into()),
        SockFilter::new(RETURN, 0, 0, PACKET_BYTES_MAX as u32),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}

#[cfg(test)]
mod tests {
    use super::{super::State, *};

    /// Whether a loopback listener receives a packet sent with this TTL.
    async fn is_received(ttl: u32, any: &str) -> bool {
        let listener: std::net::UdpSocket =
            listener(SocketAddr::new(any.parse().unwrap(), 0), &[]).unwrap().into();
        let listener = UdpSocket::from_std(listener).unwrap();
        let to = listener.local_addr().unwrap();
        let sender = socket(to).unwrap();
        match to {
            SocketAddr::V4(_) => sender.set_ttl_v4(ttl).unwrap(),
            SocketAddr::V6(_) => sender.set_unicast_hops_v6(ttl).unwrap(),
        }
        // Loopback delivers before it returns, and what the filter drops is not to be waited for.
        sender.send_to(b"hello", &to.into()).unwrap();
        let mut bytes = [0; 8];
        match tokio::time::timeout(Duration::from_millis(300), listener.recv_from(&mut bytes)).await {
            Ok(heard) => heard.unwrap().0 == 5,
            Err(_) => false,
        }
    }

    /// RFC 4594 section 3.1: where links are full, these packets are not the first to go.
    #[test]
    fn packets_are_marked_as_network_control() {
        let path =
            |peer: &str| Path { peer: peer.parse().unwrap(), local: None, settings: Default::default() };
        let v4 = Socket::from(sender(&path("127.0.0.1")).unwrap());
        let v6 = Socket::from(sender(&path("::1")).unwrap());
        assert_eq!((v4.tos_v4().unwrap(), v6.tclass_v6().unwrap()), (0xc0, 0xc0));
    }

    /// A router whose `local` is taken out of the configuration.
    #[test]
    fn a_socket_on_all_addresses_finds_room_beside_one_on_one() {
        let one = Arc::new(listener("127.0.0.1:0".parse().unwrap(), &[]).unwrap());
        let port = one.local_addr().unwrap().as_socket().unwrap().port();
        let any = SocketAddr::from(([0, 0, 0, 0], port));
        assert_eq!(listener(any, &[]).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let all = listener(any, std::slice::from_ref(&one)).unwrap();
        assert!(!one.reuse_address().unwrap() && !all.reuse_address().unwrap());
    }

    /// RFC 5883 section 5: the multihop port does not check the TTL, so its packets must not reach a single-hop
    /// session.
    #[tokio::test]
    async fn a_session_receives_packets_on_its_own_port() {
        let listener: std::net::UdpSocket = listener("127.0.0.1:0".parse().unwrap(), &[]).unwrap().into();
        let listener = UdpSocket::from_std(listener).unwrap();
        let to = listener.local_addr().unwrap();
        let path = |multihop| {
            let settings = super::super::Settings { multihop, ..Default::default() };
            Path { peer: to.ip(), local: Some(to.ip()), settings }
        };
        assert_eq!(
            [path(false), path(true)].map(|path| (path.listen().port(), path.router().port())),
            [(PORT, PORT), (PORT_MULTIHOP, PORT_MULTIHOP)]
        );
        let session = |router| Session {
            router,
            machine: Machine::new(&path(false).settings, 7),
            sender: sender(&path(false)).unwrap(),
            stall_ms: 0,
            is_stalled: false,
            report: watch::Sender::default(),
        };
        let mut sessions = [session(SocketAddr::new(to.ip(), PORT)), session(to)];
        let router = socket(to).unwrap();
        router.set_ttl_v4(255).unwrap();
        let hello = Machine::new(&path(false).settings, 9).tick(0, 0.0).unwrap();
        router.send_to(&hello.encode(), &to.into()).unwrap();
        listener.readable().await.unwrap();
        on_message(&listener, &mut sessions, Instant::now());
        assert_eq!(sessions.map(|session| session.report.borrow().state), [State::Down, State::Init]);
    }

    #[tokio::test]
    async fn a_packet_that_crossed_a_router_is_discarded() {
        for any in ["127.0.0.1", "::1"] {
            assert!(is_received(255, any).await, "{any}");
            assert!(!is_received(254, any).await, "{any}");
            assert!(!is_received(64, any).await, "{any}");
        }
    }
}
