//! Tests the DNS server on real sockets.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    sync::watch,
    task::JoinHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::dns::{BindError, Counters, Server};

/// Only fails a test that hangs.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Open {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) counters: Arc<Counters>,
    pub(super) weights: watch::Sender<Arc<Weights>>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Open {
    pub(super) fn server(settings: &Settings) -> Self {
        Self::with(settings, three())
    }

    /// Starts with these initial weights.
    fn with(settings: &Settings, weights: Weights) -> Self {
        let (weights, receiver) = watch::channel(Arc::new(weights));
        let server = Server::bind(settings, receiver).unwrap();
        let (addresses, counters) = (server.addresses(), server.counters());
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(server.run(shutdown.clone()));
        Self { addresses, counters, weights, shutdown, task }
    }

    pub(super) async fn close(self) {
        self.shutdown.cancel();
        timeout(TEST_TIMEOUT, self.task).await.expect("the door closes").unwrap();
    }

    async fn tcp(&self) -> TcpStream {
        TcpStream::connect(self.addresses[0]).await.unwrap()
    }
}

pub(super) fn loopback() -> Settings {
    let listen = vec!["127.0.0.1:0".parse().unwrap()];
    Settings { listen, udp_sockets: 2, ..settings() }
}

fn framed(ask: &Ask) -> Vec<u8> {
    let bytes = ask.bytes();
    [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()
}

fn numbered(id: u16) -> Ask {
    Ask { id, ..Ask::a("www.cdn.example.") }
}

async fn read_reply(stream: &mut TcpStream) -> Message {
    let length = timeout(TEST_TIMEOUT, stream.read_u16()).await.expect("in time").unwrap();
    let mut reply = vec![0; usize::from(length)];
    timeout(TEST_TIMEOUT, stream.read_exact(&mut reply)).await.expect("in time").unwrap();
    Message::from_vec(&reply).unwrap()
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    // A reset is an end too.
    timeout(TEST_TIMEOUT, stream.read(&mut [0])).await.expect("in time").unwrap_or(0) == 0
}

async fn ask_udp(address: SocketAddr, ask: &Ask) -> Message {
    let unspecified: SocketAddr = if address.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(unspecified).await.unwrap();
    socket.connect(address).await.unwrap();
    socket.send(&ask.bytes()).await.unwrap();
    let mut reply = [0; 2048];
    let length = timeout(TEST_TIMEOUT, socket.recv(&mut reply)).await.expect("in time").unwrap();
    Message::from_vec(&reply[..length]).unwrap()
}

#[tokio::test]
async fn every_address_answers_over_udp_and_tcp() {
    let mut settings = loopback();
    settings.listen.push("[::1]:0".parse().unwrap());
    settings.listen.push("127.0.0.2:0".parse().unwrap());
    let open = Open::server(&settings);
    assert_eq!(open.addresses.len(), 3);
    for &address in &open.addresses {
        for id in 0..20 {
            let reply = ask_udp(address, &numbered(id)).await;
            assert_eq!((reply.metadata.id, reply.answers.len()), (id, 1));
        }
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&framed(&numbered(7))).await.unwrap();
        assert_eq!(read_reply(&mut stream).await.answers.len(), 1);
    }
    assert_eq!((open.counters.udp_messages.get(), open.counters.tcp_messages.get()), (60, 3));
    open.close().await;
}

/// Regression: replies left from the machine's first address, so clients of other addresses dropped them.
#[tokio::test]
async fn on_all_addresses_a_reply_leaves_from_the_one_that_was_asked() {
    let listen = ["0.0.0.0:0", "[::]:0"].map(|address| address.parse().unwrap()).to_vec();
    let open = Open::server(&Settings { listen, ..loopback() });
    let [v4, v6] = [open.addresses[0].port(), open.addresses[1].port()];
    for address in [([127, 0, 0, 1], v4).into(), ([127, 0, 0, 2], v4).into(), ([127, 9, 9, 9], v4).into()] {
        assert_eq!(ask_udp(address, &numbered(1)).await.answers.len(), 1, "{address}");
    }
    let localhost = SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, v6));
    assert_eq!(ask_udp(localhost, &numbered(1)).await.answers.len(), 1);
    open.close().await;
}

/// The system may hand over several datagrams of one client as one.
#[tokio::test]
async fn queries_that_come_joined_are_answered_each() {
    let open = Open::server(&loopback());
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let state = quinn_udp::UdpSocketState::new((&client).into()).unwrap();
    let query_bytes = numbered(0).bytes().len();
    let queries: Vec<u8> = (0..9).flat_map(|id| numbered(id).bytes()).collect();
    // Where the system cannot send several at once, they come one by one.
    let joined = if state.max_gso_segments() > 1 { queries.len() } else { query_bytes };
    for contents in queries.chunks(joined) {
        let transmit = quinn_udp::Transmit {
            destination: open.addresses[0],
            ecn: None,
            contents,
            segment_size: Some(query_bytes),
            src_ip: None,
        };
        client.writable().await.unwrap();
        client.try_io(tokio::io::Interest::WRITABLE, || state.try_send((&client).into(), &transmit)).unwrap();
    }
    for id in 0..9 {
        let mut reply = [0; 2048];
        let length = timeout(TEST_TIMEOUT, client.recv(&mut reply)).await.expect("in time").unwrap();
        assert_eq!(Message::from_vec(&reply[..length]).unwrap().metadata.id, id);
    }
    open.close().await;
}

#[tokio::test]
async fn octets_that_are_no_query_leave_the_listener_open() {
    let open = Open::server(&loopback());
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(open.addresses[0]).await.unwrap();
    for octets in [&[][..], &[0; 11], &[0xff; 100], &[0; 5000]] {
        socket.send(octets).await.unwrap();
    }
    let reply = ask_udp(open.addresses[0], &numbered(1)).await;
    assert_eq!(reply.answers.len(), 1);
    open.close().await;
}

#[tokio::test]
async fn new_weights_hold_from_the_next_query_on() {
    let open = Open::server(&loopback());
    for last in [1, 2, 3, 1] {
        open.weights.send_replace(Arc::new(weights([pop("only", last, 1, &[])])));
        let expected = [format!("198.51.100.{last}")];
        let changed = async {
            while answers(&ask_udp(open.addresses[0], &numbered(1)).await) != expected {
                tokio::task::yield_now().await;
            }
        };
        timeout(TEST_TIMEOUT, changed).await.expect("the new PoP is answered");
    }
    open.close().await;
}

/// Regression: a starting node answered with the fallback CDN until its first decision.
#[tokio::test]
async fn until_the_first_weights_there_is_no_answer_and_then_there_is() {
    let open = Open::with(&loopback(), Weights::default());
    for name in ["www.cdn.example.", "x.fall.example.", "fall.example."] {
        for kind in [RecordType::A, RecordType::AAAA] {
            let reply = ask_udp(open.addresses[0], &Ask::new(name, kind)).await;
            assert_eq!((code(&reply), reply.answers.len()), (ResponseCode::ServFail, 0), "{name} {kind}");
        }
    }
    let soa = ask_udp(open.addresses[0], &Ask::new("fall.example.", RecordType::SOA)).await;
    assert_eq!(soa.answers.len(), 1, "the zone is there");
    // A decision that no PoP is available counts too.
    open.weights.send_replace(Arc::new(down()));
    let fallen = async {
        while answers(&ask_udp(open.addresses[0], &Ask::a("x.fall.example.")).await)
            != ["www.othercdn.example."]
        {
            tokio::task::yield_now().await;
        }
    };
    timeout(TEST_TIMEOUT, fallen).await.expect("the other CDN is answered");
    open.close().await;
}

/// Regression: such a client blocked shutdown.
#[tokio::test]
async fn the_listener_closes_despite_a_client_that_never_pauses() {
    let open = Open::server(&loopback());
    let (mut read, mut write) = open.tcp().await.into_split();
    let queries = framed(&numbered(1)).repeat(2_000);
    let asking = tokio::spawn(async move { while write.write_all(&queries).await.is_ok() {} });
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let taking = tokio::spawn(async move {
        let mut begun = Some(begun);
        let mut replies = vec![0; 1 << 16];
        while matches!(read.read(&mut replies).await, Ok(1..)) {
            begun.take().map(|begun| begun.send(()));
        }
    });
    timeout(TEST_TIMEOUT, has_begun).await.expect("in time").unwrap();
    open.close().await;
    for task in [asking, taking] {
        timeout(TEST_TIMEOUT, task).await.expect("the connection ends").unwrap();
    }
}

#[tokio::test]
async fn queries_on_one_connection_are_answered_all_however_they_are_cut() {
    let open = Open::server(&loopback());
    let all: Vec<u8> = (0..500).flat_map(|id| framed(&numbered(id))).collect();
    for size in [all.len(), 11] {
        let mut stream = open.tcp().await;
        stream.set_nodelay(true).unwrap();
        let (mut read, mut write) = stream.split();
        let writing = async {
            for piece in all.chunks(size) {
                write.write_all(piece).await.unwrap();
            }
        };
        let reading = async {
            let mut ids = Vec::new();
            for _ in 0..500 {
                let length = read.read_u16().await.unwrap();
                let mut reply = vec![0; usize::from(length)];
                read.read_exact(&mut reply).await.unwrap();
                ids.push(u16::from_be_bytes([reply[0], reply[1]]));
            }
            ids
        };
        let (_, ids) =
            timeout(TEST_TIMEOUT, async { tokio::join!(writing, reading) }).await.expect("in time");
        assert_eq!(ids, (0..500).collect::<Vec<u16>>());
    }
    open.close().await;
}

/// The reply to the previous query shows that the server has read the first part.
#[tokio::test]
async fn a_query_cut_anywhere_waits_for_its_rest() {
    let open = Open::server(&loopback());
    let mut stream = open.tcp().await;
    let (first, second) = (framed(&numbered(1)), framed(&numbered(2)));
    for cut in 0..=second.len() {
        stream.write_all(&[&first, &second[..cut]].concat()).await.unwrap();
        assert_eq!(read_reply(&mut stream).await.metadata.id, 1, "cut at {cut}");
        stream.write_all(&second[cut..]).await.unwrap();
        let reply = read_reply(&mut stream).await;
        assert_eq!((reply.metadata.id, reply.answers.len()), (2, 1), "cut at {cut}");
    }
    open.close().await;
}

/// Regression: connections closed after 100,000 queries, losing pipelined ones.
#[tokio::test]
async fn a_connection_has_as_many_queries_as_it_likes() {
    const QUERIES: usize = 100_100;
    let open = Open::server(&loopback());
    let mut stream = open.tcp().await;
    stream.write_all(&framed(&numbered(1))).await.unwrap();
    let reply_bytes = usize::from(stream.read_u16().await.unwrap());
    stream.read_exact(&mut vec![0; reply_bytes]).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let all = framed(&numbered(1)).repeat(QUERIES);
    let writing = tokio::spawn(async move { write.write_all(&all).await.map(|()| write) });
    let mut replies = vec![0; QUERIES * (2 + reply_bytes)];
    for some in replies.chunks_mut(64 << 10) {
        timeout(TEST_TIMEOUT, read.read_exact(some)).await.expect("it goes on").expect("all are answered");
    }
    writing.await.unwrap().unwrap();
    open.close().await;
}

#[tokio::test]
async fn a_silent_or_slow_connection_is_closed() {
    let mut settings = loopback();
    settings.tcp.idle_timeout_ms = 50;
    let open = Open::server(&settings);
    let mut silent = open.tcp().await;
    let mut half = open.tcp().await;
    half.write_all(&framed(&numbered(1))[..9]).await.unwrap();
    assert!(is_closed(&mut silent).await && is_closed(&mut half).await);
    assert_eq!(open.counters.tcp_timeouts.get(), 2);
    open.close().await;
}

#[tokio::test]
async fn a_client_that_takes_no_replies_is_closed_and_others_are_served() {
    let mut settings = loopback();
    settings.tcp.write_timeout_ms = 100;
    settings.zones[0].addresses_max = 32;
    let open = Open::server(&settings);
    let mut many = pop("ams", 1, 1, &[]);
    many.ipv4 = (0..32).map(|last| [192, 0, 2, last].into()).collect();
    open.weights.send_replace(Arc::new(weights([many])));
    let mut greedy = open.tcp().await;
    let query = framed(&numbered(1)).repeat(1000);
    // Fails when the server has closed the connection.
    let flood = async { while greedy.write_all(&query).await.is_ok() {} };
    timeout(TEST_TIMEOUT, flood).await.expect("the door closes the connection");
    assert_eq!(open.counters.tcp_timeouts.get(), 1);
    assert_eq!(ask_udp(open.addresses[0], &numbered(1)).await.answers.len(), 0, "TC");
    open.close().await;
}

#[tokio::test]
async fn more_connections_than_may_be_are_closed_at_once() {
    for (all, each) in [(2, 100), (100, 2)] {
        let mut settings = loopback();
        (settings.tcp.connections_max, settings.tcp.connections_per_address_max) = (all, each);
        let open = Open::server(&settings);
        let mut streams = Vec::new();
        for id in 0..2 {
            let mut stream = open.tcp().await;
            stream.write_all(&framed(&numbered(id))).await.unwrap();
            read_reply(&mut stream).await;
            streams.push(stream);
        }
        assert!(is_closed(&mut open.tcp().await).await);
        assert_eq!((open.counters.tcp_refused.get(), open.counters.tcp_open.get()), (1, 2));
        drop(streams.pop());
        let freed = async {
            while open.counters.tcp_open.get() > 1 {
                tokio::task::yield_now().await;
            }
        };
        timeout(TEST_TIMEOUT, freed).await.expect("the place is given back");
        let mut stream = open.tcp().await;
        stream.write_all(&framed(&numbered(9))).await.unwrap();
        assert_eq!(read_reply(&mut stream).await.metadata.id, 9);
        open.close().await;
    }
}

#[tokio::test]
async fn a_malformed_query_closes_the_connection_after_earlier_replies() {
    let open = Open::server(&loopback());
    let mut stream = open.tcp().await;
    stream.write_all(&[&framed(&numbered(1))[..], &[0, 3, 1, 2, 3]].concat()).await.unwrap();
    assert_eq!(read_reply(&mut stream).await.metadata.id, 1);
    assert!(is_closed(&mut stream).await);
    open.close().await;
}

#[tokio::test]
async fn the_listener_closes_with_connections_open_and_frees_its_addresses() {
    let open = Open::server(&loopback());
    let address = open.addresses[0];
    let mut stream = open.tcp().await;
    stream.write_all(&framed(&numbered(1))).await.unwrap();
    read_reply(&mut stream).await;
    let counters = open.counters.clone();
    open.close().await;
    assert!(is_closed(&mut stream).await);
    assert_eq!(counters.tcp_open.get(), 0);
    Open::server(&Settings { listen: vec![address], ..loopback() }).close().await;
}

#[tokio::test]
async fn an_address_that_another_has_is_named() {
    let open = Open::server(&loopback());
    let address = open.addresses[0];
    let (_weights, receiver) = watch::channel(Arc::default());
    let refused = Server::bind(&Settings { listen: vec![address], ..loopback() }, receiver);
    let Err(BindError::Listen { address: named, .. }) = refused else { panic!("bound twice") };
    assert_eq!(named, address);
    open.close().await;
}
