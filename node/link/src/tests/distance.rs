//! Tests of fetches between PoPs: warm TCP, and the fallback to QUIC.

use starling_proto::{members::Member, ring::Ring};
use tokio::{io::copy_bidirectional, net::TcpStream, task::JoinSet};

use super::*;
use crate::warm::SPARES;

/// What a firewall does to TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tcp {
    Passes,
    IsRefused,
    IsDropped,
}

/// An edge, and a shield in another PoP behind a firewall.
struct Pair {
    edge: Node,
    shield: Node,
    firewall: watch::Sender<Tcp>,
}

fn roomy() -> Settings {
    Settings { connections_max: 1_024, requests_max: 128, ..settings() }
}

impl Pair {
    async fn start(settings: Settings, tcp: Tcp) -> Self {
        let edge = Node::start_with(settings.clone(), Limits::default(), Keypair::generate_ed25519()).await;
        let mut far = identity(Keypair::generate_ed25519());
        far.ticket = issued(Claim { pop: "nyc".to_owned(), ..claim(far.id) }, &cluster());
        let mut shield = Node::start_as(settings, Limits::default(), far);
        shield.serve();
        let mut calls = std::mem::replace(&mut shield.events.calls, mpsc::channel(1).1);
        tokio::spawn(async move {
            while let Some(call) = calls.recv().await {
                drop(call.reply.send(wire::Reply::Pong));
            }
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let (behind, link_quic) = shield.link.addresses();
        let addresses = Addresses { mesh: listener.local_addr().expect("bound"), link_quic };
        let (firewall, rule) = watch::channel(tcp);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(filter(stream, behind, rule.clone()));
            }
        });
        let profile = Profile { addresses, ..shield.hello.borrow().state.profile.clone() };
        let view = View {
            me: edge.identity.id,
            members: [(shield.identity.id, Member::new(profile, Status::Alive))].into(),
            ring: Arc::new(Ring::default()),
            previous: None,
            hot: Arc::default(),
            pops: Arc::default(),
        };
        edge.link.set_shields(vec![shield.identity.id]);
        edge.link.follow(watch::channel(Arc::new(view)).1);
        Self { edge, shield, firewall }
    }

    fn peer(&self) -> Arc<peers::PeerEntry> {
        self.edge.link.0.peers.of(self.shield.identity.id)
    }

    async fn warm(&self) {
        eventually(|| self.peer().pool.len() >= SPARES).await;
    }

    /// Begins downloads side by side.
    async fn begin(&self, count: usize, bytes: usize) -> Vec<Body> {
        let mut begun = JoinSet::new();
        for _ in 0..count {
            let (link, to) = (self.edge.link.clone(), self.shield.peer(Carrier::Quic));
            begun.spawn(async move { link.ask(to, &fetch(&format!("/{bytes}"))).await?.answer().await });
        }
        soon(begun.join_all()).await.into_iter().map(|begun| begun.expect("answered").body).collect()
    }

    /// Downloads side by side, and returns how many took TCP.
    async fn over_tcp(&self, count: usize) -> usize {
        let mut over_tcp = 0;
        for mut body in self.begin(count, 1_000).await {
            over_tcp += usize::from(body.is_over_tcp());
            assert_eq!(read(&mut body).await.expect("whole"), pattern(1_000));
        }
        over_tcp
    }
}

async fn filter(mut stream: TcpStream, behind: SocketAddr, mut rule: watch::Receiver<Tcp>) {
    let mut inner = TcpStream::connect(behind).await.expect("it listens");
    let mut copying = std::pin::pin!(copy_bidirectional(&mut stream, &mut inner));
    loop {
        let tcp = *rule.borrow_and_update();
        if tcp == Tcp::IsRefused {
            return;
        }
        tokio::select! {
            biased;
            Ok(()) = rule.changed() => {}
            _ = &mut copying, if tcp == Tcp::Passes => return,
            else => return,
        }
    }
}

#[tokio::test]
async fn a_body_outlasts_a_silence_of_tcp_while_the_peer_answers_pings() {
    let pair =
        Pair::start(Settings { silence_timeout: Duration::from_secs(2), ..roomy() }, Tcp::Passes).await;
    pair.warm().await;
    let mut body = pair.begin(1, 40 << 20).await.remove(0);
    pair.firewall.send_replace(Tcp::IsDropped);
    let heal = async {
        // The fetch and two pings, of which the second follows a whole timeout.
        eventually(|| pair.peer().counters.asked.get() >= 3).await;
        pair.firewall.send_replace(Tcp::Passes);
    };
    let (whole, ()) = tokio::join!(read(&mut body), heal);
    assert_eq!(whole.map(|whole| whole.len()), Ok(40 << 20));
}

#[tokio::test]
async fn after_a_stalled_body_fetches_take_quic_although_handshakes_work() {
    let pair =
        Pair::start(Settings { silence_timeout: Duration::from_secs(2), ..roomy() }, Tcp::Passes).await;
    pair.warm().await;
    let mut body = pair.begin(1, 40 << 20).await.remove(0);
    pair.firewall.send_replace(Tcp::IsDropped);
    while body.next().await.expect("it breaks off").is_ok() {}
    pair.firewall.send_replace(Tcp::Passes);
    assert_eq!(pair.over_tcp(3).await, 0);
    assert!(pair.peer().tcp.lock().is_stalled());
}

#[tokio::test]
async fn the_first_fetch_and_one_beside_downloads_find_a_warm_connection() {
    let pair = Pair::start(roomy(), Tcp::Passes).await;
    pair.warm().await;
    let _downloads = pair.begin(SPARES, 1_000).await;
    pair.warm().await;
    assert_eq!(pair.over_tcp(1).await, 1);
    assert_eq!(pair.peer().counters.reuses.get(), SPARES as u64 + 1);
    assert!(pair.peer().path_stats().rtt.is_some());
}

#[tokio::test]
async fn a_durable_node_that_is_no_shield_gets_spares_only_by_its_fetches() {
    let pair = Pair::start(roomy(), Tcp::Passes).await;
    pair.edge.link.set_shields(Vec::new());
    let link = &pair.edge.link.0;
    let spares = || {
        let view = link.policy.view.get().expect("it follows one").borrow().clone();
        Vec::from_iter(link.targets(&view).iter().map(|target| target.spares))
    };
    assert!(spares().is_empty());
    pair.over_tcp(1).await;
    assert_eq!(spares(), [2]);
    let _downloads = pair.begin(5, 1_000).await;
    assert_eq!(spares(), [5]);
    eventually(|| pair.peer().pool.len() >= 5).await;
}

#[tokio::test]
async fn spare_connections_outlive_the_idle_timeout() {
    let idle_timeout = Duration::from_secs(4);
    let pair = Pair::start(Settings { idle_timeout, requests_max: 1, ..roomy() }, Tcp::Passes).await;
    eventually(|| pair.peer().pool.len() == 1).await;
    // Each ping follows a third of the timeout.
    eventually(|| pair.shield.entry_of(&pair.edge).counters.answered.get() >= 3).await;
    assert_eq!(pair.peer().counters.connects.get(), 1);
}

#[tokio::test]
async fn the_blocks_of_eight_downloads_get_a_connection_each_and_reuse_it() {
    let pair = Pair::start(Settings { connect_timeout: SOON, ..roomy() }, Tcp::Passes).await;
    pair.warm().await;
    assert_eq!(pair.over_tcp(64).await, 64);
    let reuses = pair.peer().counters.reuses.get();
    assert_eq!(pair.over_tcp(64).await, 64);
    assert_eq!(pair.peer().counters.reuses.get(), reuses + 64);
}

#[tokio::test]
async fn fetches_take_quic_while_tcp_fails_and_then_return() {
    for fault in [Tcp::IsRefused, Tcp::IsDropped] {
        for before in [fault, Tcp::Passes] {
            let pair = Pair::start(Settings { ack_timeout: Duration::from_secs(2), ..roomy() }, before).await;
            if before != fault {
                pair.warm().await;
                pair.firewall.send_replace(fault);
            }
            assert_eq!(pair.over_tcp(3).await, 0, "{before:?}, then {fault:?}");
            assert!(pair.peer().path_stats().is_fallback);
            assert!(pair.peer().counters.failures.iter().all(|failures| failures.get() == 0));
            pair.firewall.send_replace(Tcp::Passes);
            pair.warm().await;
            assert_eq!(pair.over_tcp(3).await, 3);
        }
    }
}

#[tokio::test]
async fn downloads_of_other_pops_leave_connections_for_calls() {
    for tcp in [Tcp::Passes, Tcp::IsRefused] {
        let pair = Pair::start(Settings { connections_max: 8, ..roomy() }, tcp).await;
        eventually(|| pair.peer().pool.len() > 0 || pair.peer().path_stats().is_fallback).await;
        let mut downloads = Vec::new();
        for _ in 0..20 {
            downloads.extend(pair.begin(1, 1_000).await);
        }
        let reply = pair.edge.link.call(pair.shield.peer(Carrier::Quic), wire::Call::Ping, SOON).await;
        assert_eq!(reply, Ok(wire::Reply::Pong), "{tcp:?}");
    }
}

#[tokio::test]
async fn paused_downloads_keep_no_request_out_and_end_when_they_are_dropped() {
    for tcp in [Tcp::Passes, Tcp::IsRefused] {
        let pair = Pair::start(Settings { requests_max: 2, ..roomy() }, tcp).await;
        let mut paused = Vec::new();
        for _ in 0..6 {
            let (mut body, mut bytes) = (pair.begin(1, 20 << 20).await.remove(0), 0);
            while bytes < 100_000 {
                bytes += soon(body.next()).await.expect("more").expect("sound").len();
            }
            paused.push(body);
        }
        pair.over_tcp(2).await;
        assert_eq!(pair.edge.in_flight(&pair.shield).0, 6);
        drop(paused);
        eventually(|| pair.shield.in_flight(&pair.edge).1 == 0).await;
    }
}
