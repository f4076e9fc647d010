//! What depends on single packets: early data, lost acknowledgements and restarts.

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use starling_base::secret::ClusterSecret;

use super::*;

/// Relays and records a client's packets. Replies pass only once it is opened.
struct Relay {
    address: SocketAddr,
    packets: Arc<Mutex<Vec<Vec<u8>>>>,
    is_open: Arc<AtomicBool>,
    far: Arc<tokio::net::UdpSocket>,
}

impl Relay {
    async fn start(front: SocketAddr) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (near, far) = (tokio::net::UdpSocket::bind(any).await, tokio::net::UdpSocket::bind(any).await);
        let (near, far) = (near.unwrap(), Arc::new(far.unwrap()));
        far.connect(front).await.unwrap();
        let relay = Self {
            address: near.local_addr().unwrap(),
            packets: Arc::default(),
            is_open: Arc::default(),
            far: Arc::clone(&far),
        };
        let (packets, is_open) = (Arc::clone(&relay.packets), Arc::clone(&relay.is_open));
        tokio::spawn(async move {
            let (mut asked, mut answered, mut client) = ([0; 2048], [0; 2048], None);
            loop {
                tokio::select! {
                    Ok((length, from)) = near.recv_from(&mut asked) => {
                        client = Some(from);
                        packets.lock().push(asked[..length].to_vec());
                        let _ = far.send(&asked[..length]).await;
                    }
                    Ok(length) = far.recv(&mut answered) => {
                        if let Some(client) = client.filter(|_| is_open.load(Ordering::SeqCst)) {
                            let _ = near.send_to(&answered[..length], client).await;
                        }
                    }
                }
            }
        });
        relay
    }
}

#[tokio::test]
async fn a_client_that_comes_back_is_answered_before_its_handshake_and_nobody_can_repeat_it() {
    let pair = pair(limits()).await;
    assert_eq!(pair.ask(&get("/")).await.unwrap().status, 200);
    let relay = Relay::start(pair.front.address).await;
    let Ok((early, _)) = pair.endpoint.connect(relay.address, NAME).unwrap().into_0rtt() else {
        panic!("it has no ticket");
    };
    let mut answers = Vec::new();
    for sent in [request("POST", "/echo"), request("GET", "/wait")] {
        let (mut send, receive) = early.open_bi().await.unwrap();
        send.write_all(&fields(&sent)).await.unwrap();
        send.finish().unwrap();
        answers.push(answer(receive));
    }
    pair.front.seen.waiting.notified().await;
    assert_eq!(pair.front.requests(), 2, "what changes something waits for the handshake");

    let thief = tokio::net::UdpSocket::bind(("127.0.0.1", 0)).await.unwrap();
    let stolen = relay.packets.lock().clone();
    for packet in stolen {
        thief.send_to(&packet, pair.front.address).await.unwrap();
    }
    assert_eq!(pair.ask(&get("/")).await.unwrap().status, 200);
    assert_eq!(pair.front.requests(), 3, "a ticket is good once");

    pair.front.seen.answer.notify_one();
    relay.is_open.store(true, Ordering::SeqCst);
    for answer in answers {
        assert_eq!(answer.await.unwrap()[0].status, 200);
    }
    assert_eq!(pair.front.requests(), 4);
    assert_eq!(pair.front.counters.http3_early.get(), 2);
}

#[tokio::test]
async fn a_request_in_early_data_is_marked_for_the_origin() {
    let pair = pair(limits()).await;
    assert!(!pair.ask(&get("/")).await.unwrap().body.contains("early-data"));
    let Ok((early, _)) = pair.endpoint.connect(pair.front.address, NAME).unwrap().into_0rtt() else {
        panic!("it has no ticket");
    };
    let (mut send, receive) = early.open_bi().await.unwrap();
    send.write_all(&get("/")).await.unwrap();
    send.finish().unwrap();
    assert!(answer(receive).await.unwrap()[0].body.contains("early-data: 1"));
}

#[tokio::test]
async fn a_small_response_enters_a_send_window_that_a_download_has_filled() {
    let pair = pair(limits()).await;
    let relay = Relay::start(pair.front.address).await;
    relay.is_open.store(true, Ordering::SeqCst);
    let quic = pair.endpoint.connect(relay.address, NAME).unwrap().await.unwrap();
    let pair = Pair { quic, ..pair };
    pair.ask(&get("/")).await.unwrap();
    relay.is_open.store(false, Ordering::SeqCst);
    let sent = || pair.front.counters.bytes_out.get();
    let mut streams = Vec::new();
    for (path, bytes) in [("/endless", 65_000), ("/at-hand/20000", 20_000)] {
        let before = sent();
        let (mut send, receive) = pair.send(&get(path)).await;
        send.finish().unwrap();
        streams.push(receive);
        while sent() < before + bytes {
            assert_eq!(pair.front.counters.timeout_write.get(), 0, "{path} waited");
            assert_eq!(pair.quic.close_reason(), None, "{path} waited");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A write to a stopped stream fails only once the connection's window has room.
#[tokio::test]
async fn a_client_that_leaves_a_full_send_window_frees_the_body() {
    let pair = pair(limits()).await;
    let relay = Relay::start(pair.front.address).await;
    relay.is_open.store(true, Ordering::SeqCst);
    let quic = pair.endpoint.connect(relay.address, NAME).unwrap().await.unwrap();
    let pair = Pair { quic, ..pair };
    pair.ask(&get("/")).await.unwrap();
    relay.is_open.store(false, Ordering::SeqCst);
    let (_, receive) = pair.send(&get("/endless")).await;
    while pair.front.counters.bytes_out.get() < 65_000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    drop(receive);
    crate::tests::without_stall(pair.front.seen.body_dropped.notified()).await;
}

#[tokio::test]
async fn a_node_with_the_same_key_resets_a_connection_that_it_does_not_know() {
    let reset_secret = Some(ClusterSecret::derive(b"node.key"));
    let with_key = |settings| Settings { reset_secret: reset_secret.clone(), ..settings };
    let (pair, restarted) = (pair_with(with_key).await, pair_with(with_key).await);
    let relay = Relay::start(pair.front.address).await;
    relay.is_open.store(true, Ordering::SeqCst);
    let quic = pair.endpoint.connect(relay.address, NAME).unwrap().await.unwrap();
    let pair = Pair { quic, ..pair };
    pair.ask(&get("/")).await.unwrap();
    relay.far.connect(restarted.front.address).await.unwrap();
    let _request = pair.send(&get("/a-request-that-is-longer-than-a-reset")).await;
    assert_eq!(pair.quic.closed().await, ConnectionError::Reset);
}

#[tokio::test]
async fn unfinished_handshakes_count_against_their_own_address_only() {
    let patience = Duration::from_secs(300);
    let limits = Limits {
        handshake_timeout: patience,
        idle_timeout: patience,
        connections_per_address_max: 520,
        ..limits()
    };
    let pair = pair(limits).await;
    let counters = &pair.front.counters;
    // Clients behind this relay have another address. They can prove it, and hear nothing else.
    let relay = tokio::net::UdpSocket::bind("127.0.0.2:0").await.unwrap();
    let (client, front) = (pair.endpoint.local_addr().unwrap(), pair.front.address);
    let mut packet = [0; 2048];
    let mut unfinished = Vec::new();
    while counters.refused_address.get() == 0 {
        let accepted = counters.connections_accepted.get();
        unfinished.push(pair.endpoint.connect(relay.local_addr().unwrap(), NAME).unwrap());
        while counters.connections_accepted.get() == accepted {
            let (length, from) = relay.recv_from(&mut packet).await.unwrap();
            let is_retry = packet[0] & 0xb0 == 0xb0;
            if from == client || is_retry {
                relay.send_to(&packet[..length], if from == client { front } else { client }).await.unwrap();
            }
        }
        assert_eq!(counters.refused_total.get(), 0);
        assert!(unfinished.len() < 1_000, "their number has no bound");
    }
    let (quic, _control) = connect(&pair.endpoint, &pair.front).await;
    assert_eq!(Pair { quic, ..pair }.ask(&get("/")).await.unwrap().status, 200);
}
