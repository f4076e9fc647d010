//! Tests the BGP speaker against a scripted router on loopback. Messages are literal octets, so the codec does not
//! check itself.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use starling_proto::traffic::{Advert, Attributes, Community, LargeCommunity};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::bgp::{Bgp, PeerSettings, PeerState, Phase, Settings};

/// A timeout that should never expire.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval for polling a session's state.
const LOOK: Duration = Duration::from_millis(2);

const OPEN: u8 = 1;
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;
const REFRESH: u8 = 5;

fn advert(prefix: &str, med: u32) -> Advert {
    let attributes = Some(Attributes { med, ..Attributes::default() });
    Advert { prefix: prefix.parse().unwrap(), attributes, reason: String::new() }
}

/// A speaker with one router on loopback, which is played by the test.
struct Fixture {
    listener: TcpListener,
    speaker: Bgp,
    adverts: watch::Sender<Arc<Vec<Advert>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Fixture {
    async fn new(hold_s: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = PeerSettings::new([127, 0, 0, 1].into(), 64500);
        peer.port = listener.local_addr().unwrap().port();
        peer.next_hop_v4 = Some([10, 0, 0, 2].into());
        peer.hold_s = hold_s;
        peer.retry_min_ms = 10;
        let settings = Settings { asn: 64512, router_id: [10, 0, 0, 2].into(), peers: vec![peer] };
        let (adverts, wanted) = watch::channel(Arc::new(vec![advert("192.0.2.0/24", 1)]));
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let speaker = Bgp::start(&settings, &wanted, &tasks, &stop).unwrap();
        Self { listener, speaker, adverts, tasks, stop }
    }

    async fn router(&self) -> Router {
        let (stream, _) = timeout(TEST_TIMEOUT, self.listener.accept()).await.expect("it connects").unwrap();
        Router(stream)
    }

    /// A router that has completed the handshake.
    async fn agreed(&self, hold_s: u16) -> Router {
        let mut router = self.router().await;
        assert_eq!(router.receive().await.0, OPEN);
        router.send(OPEN, &open(64500, hold_s)).await;
        assert_eq!(router.receive().await.0, KEEPALIVE);
        router.send(KEEPALIVE, &[]).await;
        router
    }

    async fn state(&self, is_so: impl Fn(&PeerState) -> bool) -> PeerState {
        let look = async {
            loop {
                match self.speaker.state().remove(0) {
                    state if is_so(&state) => return state,
                    _ => sleep(LOOK).await,
                }
            }
        };
        timeout(TEST_TIMEOUT, look).await.expect("it comes to that")
    }

    async fn end(self) {
        self.stop.cancel();
        self.tasks.close();
        timeout(TEST_TIMEOUT, self.tasks.wait()).await.expect("it ends");
    }
}

/// The body of an OPEN of a router with the usual capabilities.
fn open(asn: u16, hold_s: u16) -> Vec<u8> {
    let [a, b] = asn.to_be_bytes();
    let [h, l] = hold_s.to_be_bytes();
    vec![4, a, b, h, l, 10, 0, 0, 1, 16, 2, 14, 1, 4, 0, 1, 0, 1, 2, 0, 65, 4, 0, 0, a, b]
}

struct Router(TcpStream);

impl Router {
    async fn send(&mut self, kind: u8, body: &[u8]) {
        let length = u16::try_from(19 + body.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&[0xff; 16], &length[..], &[kind], body].concat()).await.unwrap();
    }

    /// The next message; 0 at the end.
    async fn receive(&mut self) -> (u8, Vec<u8>) {
        let heard = async {
            let mut header = [0; 19];
            if self.0.read_exact(&mut header).await.is_err() {
                return (0, Vec::new());
            }
            assert_eq!(header[..16], [0xff; 16]);
            let mut body = vec![0; usize::from(u16::from_be_bytes([header[16], header[17]])) - 19];
            self.0.read_exact(&mut body).await.unwrap();
            (header[18], body)
        };
        timeout(TEST_TIMEOUT, heard).await.expect("it says something")
    }

    /// The next message that is no KEEPALIVE.
    async fn receive_skipping_keepalives(&mut self) -> (u8, Vec<u8>) {
        loop {
            let (kind, body) = self.receive().await;
            if kind != KEEPALIVE {
                return (kind, body);
            }
        }
    }

    async fn expect_route(&mut self, prefix: &[u8], med: u8) {
        let (kind, body) = self.receive_skipping_keepalives().await;
        assert!(kind == UPDATE && body.ends_with(prefix), "{kind} {body:x?}");
        assert!(body.windows(7).any(|part| part == [0x80, 4, 4, 0, 0, 0, med]), "{body:x?}");
    }
}

const PREFIX: [u8; 4] = [24, 192, 0, 2];

#[tokio::test]
async fn routes_are_advertised_changed_refreshed_and_withdrawn() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    let state =
        fixture.state(|state| state.phase == Phase::Established && !state.advertised.is_empty()).await;
    assert_eq!((state.hold_ms, state.sessions, state.fault), (9_000, 1, None));
    fixture.adverts.send_replace(Arc::new(vec![advert("192.0.2.0/24", 2)]));
    router.expect_route(&PREFIX, 2).await;
    router.send(REFRESH, &[0, 1, 0, 1]).await;
    router.expect_route(&PREFIX, 2).await;
    fixture.adverts.send_replace(Arc::default());
    assert_eq!(router.receive_skipping_keepalives().await, (UPDATE, vec![0, 4, 24, 192, 0, 2, 0, 0]));
    fixture.stop.cancel();
    let (kind, body) = router.receive_skipping_keepalives().await;
    assert_eq!((kind, &body[..2], &body[3..]), (NOTIFICATION, &[6, 2][..], &b"the node leaves"[..]));
    assert_eq!(router.receive().await.0, 0);
    drop(router);
    fixture.end().await;
}

#[tokio::test]
async fn a_router_of_another_as_is_refused_and_named() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.router().await;
    router.receive().await;
    router.send(OPEN, &open(64501, 90)).await;
    assert_eq!(router.receive().await, (NOTIFICATION, vec![2, 2]));
    let state = fixture.state(|state| state.fault.is_some()).await;
    assert!(state.fault.unwrap().contains("AS 64501, not 64500"));
    drop(router);
    // The speaker reconnects.
    fixture.agreed(90).await.expect_route(&PREFIX, 1).await;
    fixture.end().await;
}

#[tokio::test]
async fn a_silent_router_is_left_after_the_hold_time() {
    let fixture = Fixture::new(3).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    assert_eq!(router.receive_skipping_keepalives().await, (NOTIFICATION, vec![4, 0]));
    let state = fixture.state(|state| state.fault.is_some()).await;
    assert!(state.fault.unwrap().contains("hold timer expired"));
    assert!(state.advertised.is_empty());
    fixture.end().await;
}

#[tokio::test]
async fn the_shutdown_message_of_a_router_is_reported() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    router.send(NOTIFICATION, &[&[6, 2, 5][..], b"lunch"].concat()).await;
    assert_eq!(router.receive().await.0, 0, "it is not answered");
    let state = fixture.state(|state| state.fault.is_some()).await;
    assert!(state.fault.unwrap().contains("\"lunch\""));
    fixture.end().await;
}

#[tokio::test]
async fn a_router_that_closes_the_session_receives_all_routes_again() {
    let fixture = Fixture::new(9).await;
    for session in 1..=3 {
        let mut router = fixture.agreed(90).await;
        router.expect_route(&PREFIX, 1).await;
        let state = fixture.state(|state| state.sessions == session).await;
        assert_eq!(state.phase, Phase::Established);
    }
    fixture.end().await;
}

#[tokio::test]
async fn a_giant_is_refused_before_it_has_come() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    router.0.write_all(&[&[0xff; 16][..], &[0xff, 0xff, UPDATE]].concat()).await.unwrap();
    assert_eq!(router.receive_skipping_keepalives().await, (NOTIFICATION, vec![1, 2, 0xff, 0xff]));
    drop(router);
    fixture.end().await;
}

#[tokio::test]
async fn noise_is_refused_and_the_speaker_goes_on() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.router().await;
    router.receive().await;
    router.0.write_all(b"GET / HTTP/1.1\r\nHost: router\r\n\r\n").await.unwrap();
    assert_eq!(router.receive().await, (NOTIFICATION, vec![1, 1]));
    drop(router);
    fixture.agreed(90).await.expect_route(&PREFIX, 1).await;
    fixture.end().await;
}

#[tokio::test]
async fn any_update_from_the_router_is_ignored() {
    let fixture = Fixture::new(9).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    for n in 0..2_000_u32 {
        // Attributes and prefixes that no one can read.
        router.send(UPDATE, &[&[0, 0, 0, 3][..], &n.to_be_bytes(), &[99]].concat()).await;
    }
    let state = fixture.state(|state| state.updates_ignored == 2_000).await;
    assert_eq!(state.phase, Phase::Established);
    fixture.adverts.send_replace(Arc::new(vec![advert("192.0.2.0/24", 2)]));
    router.expect_route(&PREFIX, 2).await;
    drop(router);
    fixture.end().await;
}

/// A router floods refresh requests without reading. The speaker coalesces them, so that new routes do not queue behind
/// hours of responses.
#[tokio::test]
async fn a_router_that_only_asks_is_not_answered_without_end() {
    let fixture = Fixture::new(60).await;
    let many: Vec<Advert> =
        (0..1_000_u32).map(|n| advert(&format!("{}/32", Ipv4Addr::from(0x0a00_0000 + n)), n)).collect();
    let mut router = fixture.agreed(90).await;
    fixture.adverts.send_replace(Arc::new(many));
    fixture.state(|state| state.advertised.len() == 1_000).await;
    let refresh = [&[0xff; 16][..], &[0, 23, REFRESH, 0, 1, 0, 1]].concat().repeat(1_000);
    for _ in 0..200 {
        timeout(TEST_TIMEOUT, router.0.write_all(&refresh)).await.expect("it listens").unwrap();
    }
    // The session is alive, and what changed meanwhile comes.
    fixture.adverts.send_replace(Arc::new(vec![advert("198.51.100.0/24", 9)]));
    let (mut last, mut heard) = ([0; 4], 0_usize);
    let hear = async {
        let mut bytes = vec![0; 1 << 16];
        while last != [24, 198, 51, 100] {
            let length = router.0.read(&mut bytes).await.unwrap();
            assert!(length > 0, "it closed the connection");
            heard += length;
            for byte in &bytes[..length] {
                if last == [24, 198, 51, 100] {
                    break;
                }
                last = [last[1], last[2], last[3], *byte];
            }
        }
    };
    timeout(TEST_TIMEOUT, hear).await.expect("the latest routes come");
    assert!(heard < 64 << 20, "{heard} bytes; one by one, the answers would have been 10 GB");
    drop(router);
    fixture.end().await;
}

/// Regression: a router that never paused starved the speaker's updates and keepalives.
#[tokio::test(flavor = "multi_thread")]
async fn a_router_that_sends_without_pause_still_receives_updates() {
    let fixture = Fixture::new(3).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    let (reader, mut writer) = router.0.into_split();
    let update = [&[0xff; 16][..], &[0, 23, UPDATE, 0, 0, 0, 0]].concat().repeat(4_000);
    fixture.tasks.spawn(async move { while writer.write_all(&update).await.is_ok() {} });
    let mut reader = tokio::io::BufReader::new(reader);
    let mut hear = async || {
        let mut header = [0; 19];
        reader.read_exact(&mut header).await.unwrap();
        let mut body = vec![0; usize::from(u16::from_be_bytes([header[16], header[17]])) - 19];
        reader.read_exact(&mut body).await.unwrap();
        (header[18], body)
    };
    fixture.state(|state| state.updates_ignored > 100_000).await;
    fixture.adverts.send_replace(Arc::default());
    let (mut is_withdrawn, mut keepalives) = (false, 0);
    let told = async {
        while !is_withdrawn || keepalives < 2 {
            match hear().await {
                (UPDATE, body) => is_withdrawn |= body == [0, 4, 24, 192, 0, 2, 0, 0],
                (kind, _) => keepalives += u32::from(kind == KEEPALIVE),
            }
        }
    };
    timeout(TEST_TIMEOUT, told).await.expect("it is told");
    let state = fixture.state(|state| state.advertised.is_empty()).await;
    assert_eq!((state.phase, state.sessions), (Phase::Established, 1));
    fixture.end().await;
}

/// Regression: queued updates counted as sent, so the node could exit before its router had them.
#[tokio::test]
async fn an_unsent_update_does_not_count_as_advertised() {
    let fixture = Fixture::new(60).await;
    let mut router = fixture.agreed(90).await;
    router.expect_route(&PREFIX, 1).await;
    fixture.state(|state| state.advertised.len() == 1).await;
    // A message for each, and with all its communities 1 KiB: more than a connection takes while nobody reads.
    let long = |n: u32| {
        let mut advert = advert(&format!("{}/32", Ipv4Addr::from(0x0a00_0000 + n)), n);
        let attributes = advert.attributes.as_mut().unwrap();
        attributes.communities = (0..64).map(|part| Community(64512, part)).collect();
        attributes.large_communities = (0..64).map(|part| LargeCommunity(64512, part, n)).collect();
        advert
    };
    fixture.adverts.send_replace(Arc::new((0..4_000).map(long).collect()));
    assert_eq!(router.receive_skipping_keepalives().await.0, UPDATE, "it is being written");
    assert_eq!(fixture.speaker.state()[0].advertised, ["192.0.2.0/24".parse().unwrap()]);
    let read = async {
        let mut bytes = vec![0; 1 << 16];
        while fixture.speaker.state()[0].advertised.len() != 4_000 {
            tokio::select! {
                read = router.0.read(&mut bytes) => assert!(read.unwrap() > 0, "it closed the connection"),
                () = tokio::task::yield_now() => {}
            }
        }
    };
    timeout(TEST_TIMEOUT, read).await.expect("all is written in the end");
    drop(router);
    fixture.end().await;
}

#[tokio::test]
async fn a_router_that_is_not_there_is_tried_again_and_the_end_does_not_wait_for_it() {
    let mut fixture = Fixture::new(9).await;
    fixture.listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let state = fixture.state(|state| state.fault.is_some()).await;
    assert!(state.fault.unwrap().contains("cannot connect"));
    fixture.end().await;
}
