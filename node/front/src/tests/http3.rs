//! HTTP/3: requests and attacks as bytes on the streams of `quinn`.

mod flow;
mod handshakes;
mod order;
mod sockets;
mod transport;

use std::{
    net::{SocketAddr, UdpSocket},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use quinn::{
    Connection, ConnectionError, Endpoint, ReadError, RecvStream, SendStream, VarInt,
    crypto::rustls::QuicClientConfig,
};
use rustls::RootCertStore;
use starling_proto::http3::{
    Code,
    control::greeting,
    fields::{Fields, Writer},
    frames::{Frame, Frames},
    put_varint,
};
use tempfile::TempDir;

use super::{Running, begin, limits, run_with, tls};
use crate::{BindError, Front, Http3, Settings, settings::Limits};

const NAME: &str = "a.example";
/// As on a machine with 32 cores.
const SOCKETS: usize = 8;

/// A front, and one client of it.
struct Pair {
    front: Running,
    quic: Connection,
    /// A client must keep its control stream open.
    _control: SendStream,
    endpoint: Endpoint,
    config: quinn::ClientConfig,
}

async fn pair(limits: Limits) -> Pair {
    pair_with(|settings| Settings { limits, ..settings }).await
}

async fn pair_with(change: impl FnOnce(Settings) -> Settings) -> Pair {
    let directory = TempDir::new().unwrap();
    let (pair, der) = tls::certificate(directory.path(), "a", &[NAME]);
    let (front, _) = begin(Front::bind_queues(change(tls::settings(vec![pair])), SOCKETS, None).unwrap());
    let mut roots = RootCertStore::empty();
    roots.add(der).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h3".to_vec()];
    config.enable_early_data = true;
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()));
    let mut endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    endpoint.set_default_client_config(config.clone());
    let (quic, control) = connect(&endpoint, &front).await;
    Pair { front, quic, _control: control, endpoint, config }
}

async fn connect(endpoint: &Endpoint, front: &Running) -> (Connection, SendStream) {
    let quic = endpoint.connect(front.address, NAME).unwrap().await.unwrap();
    let mut control = quic.open_uni().await.unwrap();
    control.write_all(&greeting(1 << 16)).await.unwrap();
    (quic, control)
}

/// Encodes a HEADERS frame.
fn fields(fields: &[(&str, &str)]) -> Bytes {
    let mut writer = Writer::default();
    writer.begin();
    fields.iter().for_each(|(name, value)| writer.field(name.as_bytes(), value.as_bytes()));
    writer.end();
    writer.take()
}

fn request<'a>(method: &'a str, path: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![(":method", method), (":scheme", "https"), (":authority", NAME), (":path", path)]
}

fn get(path: &str) -> Bytes {
    fields(&request("GET", path))
}

fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    put_varint(&mut frame, kind);
    put_varint(&mut frame, payload.len() as u64);
    [frame, payload.to_vec()].concat()
}

fn code(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}

impl Pair {
    async fn send(&self, bytes: &[u8]) -> (SendStream, RecvStream) {
        let (mut send, receive) = self.quic.open_bi().await.unwrap();
        send.write_all(bytes).await.unwrap();
        (send, receive)
    }

    /// The final response, or why the stream was reset.
    async fn ask(&self, bytes: &[u8]) -> Result<Response, VarInt> {
        let (mut send, receive) = self.send(bytes).await;
        // The front may have answered and stopped reading.
        let _ = send.finish();
        answer(receive).await.map(|mut all| all.pop().unwrap())
    }

    /// Why the front ended the connection.
    async fn end(&self) -> VarInt {
        match self.quic.closed().await {
            ConnectionError::ApplicationClosed(close) => close.error_code,
            other => panic!("{other:?}"),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Response {
    status: u16,
    fields: String,
    body: String,
}

/// All responses on a stream; the last is the final one.
async fn answer(mut receive: RecvStream) -> Result<Vec<Response>, VarInt> {
    let mut frames = Frames::of_message(1 << 16);
    let mut all: Vec<Response> = Vec::new();
    loop {
        let mut input = match receive.read_chunk(usize::MAX, true).await {
            Ok(Some(chunk)) => chunk.bytes,
            Ok(None) => break,
            Err(ReadError::Reset(code)) => return Err(code),
            Err(other) => panic!("{other:?}"),
        };
        while !input.is_empty() {
            // Unlike a request, a response may have interim heads.
            if all.last().is_some_and(|last| last.status < 200) {
                frames = Frames::of_message(1 << 16);
            }
            match frames.next(&mut input).unwrap() {
                Some(Frame::Headers(section)) => {
                    let mut response = Response::default();
                    for field in Fields::read(section, usize::MAX).unwrap().map(Result::unwrap) {
                        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                        match &field.name[..] {
                            b":status" => response.status = text(&field.value).parse().unwrap(),
                            name => response.fields += &format!("{}: {}\n", text(name), text(&field.value)),
                        }
                    }
                    all.push(response);
                }
                Some(Frame::Data(piece)) => {
                    all.last_mut().unwrap().body += std::str::from_utf8(&piece).unwrap();
                }
                Some(other) => panic!("{other:?}"),
                None => {}
            }
        }
    }
    assert_eq!(frames.end(), Ok(()));
    Ok(all)
}

#[tokio::test]
async fn a_request_reaches_the_handler_in_the_form_it_has_in_http1() {
    let pair = pair(limits()).await;
    let mut sent = request("GET", "/x?y");
    sent.extend([("cookie", "a=1"), ("cookie", "b=2"), ("priority", "u=0, i")]);
    // Unknown frames are skipped.
    let response = pair.ask(&[&frame(0x21, b"grease"), &fields(&sent)[..]].concat()).await.unwrap();
    assert_eq!(response.status, 200);
    assert_eq!(response.body, "GET a.example /x?y\npriority: u=0, i\ncookie: a=1; b=2\n");
    assert!(response.fields.contains("alt-svc: h3=\":443\"; ma=86400\n"), "{response:?}");
    assert_eq!(pair.front.counters.requests_http3.get(), 1);
}

/// The front takes the field that it believes. The edge drops one that is left.
#[tokio::test]
async fn a_relay_of_udp_does_not_vouch_for_the_visitors_fields() {
    let pair =
        pair_with(|settings| Settings { trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()], ..settings })
            .await;
    let mut sent = request("GET", "/x");
    sent.push(("x-forwarded-for", "10.0.0.20"));
    assert_eq!(
        pair.ask(&fields(&sent)).await.unwrap().body,
        "GET a.example /x\nx-forwarded-for: 10.0.0.20\n"
    );
}

#[tokio::test]
async fn a_fast_path_response_skips_the_state_machine() {
    let pair = pair(limits()).await;
    let response = pair.ask(&get("/at-hand/7")).await.unwrap();
    assert_eq!((response.status, &response.body[..]), (200, "xxxxxxx"));
    assert_eq!(response.fields, "x-hand: left\ndate: D\nalt-svc: h3=\":443\"; ma=86400\ncontent-length: 7\n");
    assert_eq!(pair.front.requests(), 0);
}

#[tokio::test]
async fn a_head_in_pieces_is_one() {
    let pair = pair(limits()).await;
    let (mut send, receive) = pair.quic.open_bi().await.unwrap();
    for byte in get("/x").chunks(1) {
        send.write_all(byte).await.unwrap();
        tokio::task::yield_now().await;
    }
    send.finish().unwrap();
    assert_eq!(answer(receive).await.unwrap()[0].body, "GET a.example /x\n");
}

#[tokio::test]
async fn heads_that_contradict_themselves_are_refused() {
    let pair = pair(limits()).await;
    let with = |name, value| {
        let mut fields = request("GET", "/");
        fields.push((name, value));
        fields
    };
    let changed = |at: usize, value| {
        let mut fields = request("GET", "/");
        fields[at].1 = value;
        fields
    };
    let mut post = request("POST", "/");
    post.push(("expect", "wonders"));
    for (status, sent) in [
        (400, with("host", "b.example")),
        (400, with("x", " padded")),
        (400, with("X", "y")),
        (400, with("connection", "close")),
        (400, with("transfer-encoding", "chunked")),
        (400, with("te", "gzip")),
        (400, with("x", "a\r\nb: c")),
        (400, with(":path", "/second")),
        (400, with("content-length", "5")),
        (400, changed(3, "/a\\b")),
        (400, changed(3, "/a#b")),
        (400, changed(3, "a")),
        (400, changed(1, "http")),
        (400, changed(2, "u@a.example")),
        (405, changed(0, "TRACE")),
        (421, changed(2, "b.example")),
        (501, vec![(":method", "CONNECT"), (":authority", "a.example:443")]),
    ] {
        assert_eq!(pair.ask(&fields(&sent)).await.unwrap().status, status, "{sent:?}");
    }
    let (_send, receive) = pair.send(&fields(&post)).await;
    assert_eq!(answer(receive).await.unwrap()[0].status, 417);
    assert_eq!(pair.front.requests(), 0);
    assert_eq!(pair.ask(&fields(&with("host", "a.example"))).await.unwrap().status, 200);
}

#[tokio::test]
async fn frames_out_of_place_end_the_connection() {
    let on_control = |bytes: &[u8]| [&[0], bytes].concat();
    for (is_request, bytes, expected) in [
        (true, frame(0, b"body"), Code::FrameUnexpected),
        (true, frame(0x4, b""), Code::FrameUnexpected),
        (true, [&get("/wait")[..], &frame(0x5, b"")].concat(), Code::FrameUnexpected),
        (true, vec![1, 9, 0], Code::Frame),
        (true, frame(1, b"\x02\x00"), Code::DecompressionFailed),
        (false, on_control(&frame(0x4, b"")), Code::StreamCreation),
        (false, vec![1, 0], Code::StreamCreation),
        (false, vec![2, 0x3f, 0x01], Code::EncoderStream),
        (false, vec![3, 0x80], Code::DecoderStream),
        (false, vec![2, 0x20], Code::ClosedCriticalStream),
    ] {
        let pair = pair(limits()).await;
        let mut send = match is_request {
            true => pair.quic.open_bi().await.unwrap().0,
            false => pair.quic.open_uni().await.unwrap(),
        };
        send.write_all(&bytes).await.unwrap();
        let _ = send.finish();
        assert_eq!(pair.end().await, code(expected), "{bytes:?}");
        assert_eq!(pair.front.counters.http3_errors.get(), 1);
    }
}

#[tokio::test]
async fn a_head_without_end_is_refused_at_its_declared_length() {
    let pair = pair(limits()).await;
    let mut endless = BytesMut::from(&[1][..]);
    put_varint(&mut endless, 1 << 40);
    let (mut send, receive) = pair.send(&endless).await;
    assert_eq!(answer(receive).await.unwrap()[0].status, 431);
    assert_eq!(send.stopped().await, Ok(Some(code(Code::NoError))));
    let long = "y".repeat(40_000);
    let mut sent = request("GET", "/");
    sent.push(("x", &long));
    assert_eq!(pair.ask(&fields(&sent)).await.unwrap().status, 431);
    let mut sent = request("GET", "/");
    sent.extend([("x", "y"); 101]);
    assert_eq!(pair.ask(&fields(&sent)).await.unwrap().status, 431);
    let _ = send.finish();
}

#[tokio::test]
async fn a_head_that_does_not_come_is_not_waited_for() {
    let pair = pair(Limits { head_timeout: Duration::from_millis(50), ..limits() }).await;
    let (_send, receive) = pair.send(&frame(0x21, b"")).await;
    assert_eq!(answer(receive).await.unwrap()[0].status, 408);
    let (mut send, receive) = pair.send(&frame(0x21, b"")).await;
    send.finish().unwrap();
    assert_eq!(answer(receive).await, Err(code(Code::RequestIncomplete)));
}

#[tokio::test]
async fn a_body_that_ends_early_is_a_reset() {
    let pair = pair(limits()).await;
    for path in ["/broken", "/broken-sized", "/short", "/long"] {
        assert_eq!(pair.ask(&get(path)).await, Err(code(Code::Internal)), "{path}");
    }
    assert_eq!(pair.ask(&get("/pieces")).await.unwrap().body, "onetwothree");
    assert_eq!(pair.ask(&get("/sized")).await.unwrap().body, "onetwo");
    assert_eq!(pair.ask(&get("/none")).await.unwrap().status, 204);
    let head = pair.ask(&fields(&request("HEAD", "/sized"))).await.unwrap();
    assert_eq!((head.status, &head.body[..]), (200, ""));
}

#[tokio::test]
async fn bodies_larger_than_every_window_pass() {
    let pair = pair(limits()).await;
    let (mut send, receive) = pair.send(&fields(&request("POST", "/echo"))).await;
    let sent = "x".repeat(3 << 20);
    let sending = async {
        for piece in sent.as_bytes().chunks(1 << 20) {
            send.write_all(&frame(0, piece)).await.unwrap();
        }
        send.write_all(&fields(&[("trailer", "ignored")])).await.unwrap();
        send.finish().unwrap();
    };
    let (answered, ()) = tokio::join!(answer(receive), sending);
    assert!(answered.unwrap()[0].body == sent);
}

#[tokio::test]
async fn a_body_must_match_its_content_length() {
    let pair = pair(Limits { body_bytes_max: 1000, ..limits() }).await;
    for (length, body, status) in [("4", &b"four"[..], 200), ("5", b"four", 400), ("3", b"four", 400)] {
        let mut head = request("POST", "/echo");
        head.push(("content-length", length));
        let sent = [&fields(&head)[..], &frame(0, body)].concat();
        assert_eq!(pair.ask(&sent).await.unwrap().status, status, "{length}");
    }
    let large = [&fields(&request("POST", "/echo"))[..], &frame(0, &[b'x'; 2000])].concat();
    assert_eq!(pair.ask(&large).await.unwrap().status, 413);
}

#[tokio::test]
async fn interim_responses_precede_the_final_one() {
    let pair = pair(limits()).await;
    let (mut send, receive) = pair.send(&get("/interim")).await;
    send.finish().unwrap();
    let all = answer(receive).await.unwrap();
    assert_eq!(all.iter().map(|response| response.status).collect::<Vec<_>>(), [103, 102, 200]);
    assert!(all[0].fields.contains("link: </a.css>\n"), "{all:?}");
}

#[tokio::test]
async fn a_stream_that_the_client_resets_is_not_worked_for() {
    let pair = pair(limits()).await;
    let (mut send, mut receive) = pair.send(&get("/wait")).await;
    send.finish().unwrap();
    pair.front.seen.waiting.notified().await;
    receive.stop(code(Code::RequestCancelled)).unwrap();
    while pair.front.seen.cancelled.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_client_that_reads_nothing_is_cut() {
    let pair = pair(Limits { write_idle_timeout: Duration::from_millis(50), ..limits() }).await;
    let (mut send, mut receive) = pair.send(&get("/endless")).await;
    send.finish().unwrap();
    assert_eq!(receive.received_reset().await, Ok(Some(code(Code::RequestCancelled))));
    assert_eq!(pair.front.counters.timeout_write.get(), 1);
    assert_eq!(pair.ask(&get("/x")).await.unwrap().status, 200, "the others go on");
}

#[tokio::test]
async fn a_reset_of_every_request_costs_the_attacker_its_connection() {
    let pair = pair(limits()).await;
    for cancelled in 0.. {
        assert!(cancelled < 5000, "the front put up with all of it");
        let Ok((mut send, mut receive)) = pair.quic.open_bi().await else { break };
        let _ = send.write_all(&get("/wait")).await;
        let _ = send.reset(code(Code::RequestCancelled));
        let _ = receive.stop(code(Code::RequestCancelled));
    }
    assert_eq!(pair.end().await, code(Code::ExcessiveLoad));
}

#[tokio::test]
async fn a_drain_finishes_streams() {
    let pair = pair(limits()).await;
    let (mut send, receive) = pair.send(&get("/wait")).await;
    send.finish().unwrap();
    pair.front.seen.waiting.notified().await;
    pair.front.stop.cancel();
    // New clients are refused at once, so that they fall back to TCP.
    let refused = loop {
        match pair.endpoint.connect(pair.front.address, NAME).unwrap().await {
            Ok(_) => tokio::task::yield_now().await,
            Err(refused) => break refused,
        }
    };
    assert!(matches!(refused, ConnectionError::ConnectionClosed(_)), "{refused:?}");
    pair.front.seen.answer.notify_one();
    let response = answer(receive).await.unwrap().pop().unwrap();
    assert_eq!((response.status, &response.body[..]), (200, "waited"));
    assert!(response.fields.contains("alt-svc: clear\n"), "{response:?}");
    assert_eq!(pair.end().await, code(Code::NoError));
    assert_eq!(pair.front.ended.await.unwrap().aborted, 0);
}

#[tokio::test]
async fn a_graceful_close_sends_goaway_and_serves_new_connections() {
    let pair = pair(limits()).await;
    let mut control = pair.quic.accept_uni().await.unwrap();
    let (mut send, receive) = pair.send(&get("/wait")).await;
    send.finish().unwrap();
    pair.front.seen.waiting.notified().await;
    pair.front.graceful_close.begin();
    let mut said = Vec::new();
    while !said.ends_with(&starling_proto::http3::control::goaway((1 << 62) - 4)) {
        said.extend_from_slice(&control.read_chunk(100, true).await.unwrap().unwrap().bytes);
    }
    assert_eq!(pair.ask(&get("/late")).await.unwrap().status, 200, "it was on its way");
    pair.front.seen.answer.notify_one();
    assert_eq!(answer(receive).await.unwrap()[0].body, "waited");
    assert_eq!(pair.end().await, code(Code::NoError));
    let (after, _control) = connect(&pair.endpoint, &pair.front).await;
    let after = Pair { quic: after, ..pair };
    assert_eq!(after.ask(&get("/1")).await.unwrap().status, 200);
}

#[tokio::test]
async fn clients_over_tcp_get_alt_svc() {
    let directory = TempDir::new().unwrap();
    for (http3, host, expected) in [
        (Http3::On, "a.example:8443", Some("\r\nalt-svc: h3=\":8443\"; ma=86400\r\n")),
        (Http3::IfFree, "a.example", Some("\r\nalt-svc: h3=\":443\"; ma=86400\r\n")),
        (Http3::Off, "a.example", None),
    ] {
        let (pair, der) = tls::certificate(directory.path(), "a", &[NAME]);
        let (front, _) = run_with(Settings { http3, ..tls::settings(vec![pair]) }).await;
        let stream = tls::connect(&front, NAME, &[&der], b"http/1.1").await.unwrap();
        let answer = tls::get(stream, host).await;
        match expected {
            Some(expected) => assert!(answer.contains(expected), "{answer:?}"),
            None => assert!(!answer.contains("alt-svc"), "{answer:?}"),
        }
    }
}

#[tokio::test]
async fn a_port_that_is_taken_is_named() {
    // No other test uses this address, so the TCP port is free.
    let taken = UdpSocket::bind("127.0.0.77:0").unwrap();
    let directory = TempDir::new().unwrap();
    let (pair, _) = tls::certificate(directory.path(), "a", &[NAME]);
    let address = taken.local_addr().unwrap();
    let settings = Settings { https: vec![address], http3: Http3::On, ..tls::settings(vec![pair]) };
    match Front::bind(settings.clone()) {
        Err(error @ BindError::Http3 { .. }) => {
            let text = error.to_string();
            assert!(text.contains(&address.to_string()) && text.contains("`http3 = false`"), "{text}");
        }
        other => panic!("{:?}", other.map(drop)),
    }
    // By default, the node starts without HTTP/3.
    let front = Front::bind(Settings { http3: Http3::IfFree, ..settings }).unwrap();
    assert!(front.quic.is_empty());
}
