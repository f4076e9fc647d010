//! Hop-by-hop features: protocol upgrades and trailers.

use std::net::SocketAddr;

use starling_tests::{H2Client, Node, RawConn, Received, Reply, Request, TestOrigin};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

const HANDSHAKE: &str = "GET /chat HTTP/1.1\r\nHost: chat.test\r\nConnection: keep-alive, Upgrade\r\n\
                         Upgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";

/// An origin that accepts any upgrade, sends a greeting, and echoes. It reports each request head and each closed
/// connection.
async fn echo() -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("bound");
    let (sender, told) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(converse(stream, sender.clone()));
        }
    });
    (address, told)
}

async fn converse(mut stream: TcpStream, told: mpsc::UnboundedSender<String>) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    let _ = told.send(String::from_utf8_lossy(&head).to_ascii_lowercase());
    let agreed =
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nA: b\r\n\r\nhello";
    stream.write_all(agreed.as_bytes()).await?;
    let mut buffer = [0; 1024];
    loop {
        match stream.read(&mut buffer).await? {
            0 => break,
            bytes => stream.write_all(&buffer[..bytes]).await?,
        }
    }
    let _ = told.send("over".to_owned());
    stream.write_all(b"bye").await
}

async fn read(connection: &mut RawConn, bytes: u64) -> String {
    let mut text = Vec::new();
    connection.read_exactly(bytes, &mut |piece| text.extend_from_slice(piece)).await.expect("so much comes");
    String::from_utf8(text).expect("text")
}

#[tokio::test]
async fn a_chat_goes_both_ways_until_both_have_ended() {
    let (origin, mut told) = echo().await;
    let node = Node::builder().origin(format!("http://{origin}")).start().await;
    let mut client = node.connect().await;
    // The first data is sent with the handshake.
    client.write([HANDSHAKE, "early"].concat()).await.expect("the node reads");
    let head = client.read_head().await.expect("an answer");
    assert_eq!((head.status, head.header("upgrade"), head.header("a")), (101, Some("websocket"), Some("b")));
    assert_eq!(head.joined("connection"), "upgrade");
    assert_eq!(read(&mut client, 10).await, "helloearly");
    let seen = told.recv().await.expect("the origin was asked");
    for line in ["connection: upgrade\r\n", "upgrade: websocket\r\n", "x-forwarded-for: 127.0.0.1\r\n"] {
        assert!(seen.contains(line), "{line:?} is not in {seen}");
    }
    let long = "x".repeat(100_000);
    client.write(&long).await.expect("the node reads");
    assert_eq!(read(&mut client, 100_000).await, long);
    client.finish_writing().await.expect("open");
    assert_eq!(told.recv().await.as_deref(), Some("over"), "the origin hears that the client has ended");
    assert_eq!(client.read_to_close(1024).await.bytes, b"bye", "what it says then still arrives");
}

#[tokio::test]
async fn a_chat_in_which_nobody_speaks_is_ended() {
    let (origin, mut told) = echo().await;
    let limits = "[limits]\ntunnel_idle_timeout_ms = 300\n";
    let node = Node::builder().origin(format!("http://{origin}")).toml(limits).start().await;
    let mut client = node.connect().await;
    client.write(HANDSHAKE).await.expect("the node reads");
    assert_eq!(client.read_head().await.expect("an answer").status, 101);
    assert_eq!(client.read_to_close(1024).await.bytes, b"hello");
    told.recv().await.expect("the origin was asked");
    assert_eq!(told.recv().await.as_deref(), Some("over"));
}

#[tokio::test]
async fn another_http_is_asked_of_nobody() {
    let origin = TestOrigin::start(|_: &Received| Reply::cacheable("page")).await;
    let node = Node::before(&origin).await;
    for (at, protocol) in ["h2c", "websocket, H2C", "HTTP/2.0", "TLS/1.2"].into_iter().enumerate() {
        let target = format!("/{at}");
        let request = Request::get(&target)
            .header("connection", "upgrade, http2-settings")
            .header("upgrade", protocol)
            .header("http2-settings", "AAMAAABkAARAAAAAAAIAAAAA");
        node.send(request).await.expect_status(200);
        let seen = origin.last(&target).expect("forwarded");
        assert_eq!((seen.header("upgrade"), seen.header("http2-settings")), (None, None), "{protocol}");
    }
}

#[tokio::test]
async fn an_origin_that_will_not_change_answers_as_ever() {
    let origin = TestOrigin::start(|_: &Received| Reply::cacheable("page")).await;
    let node = Node::before(&origin).await;
    for _ in 0..2 {
        let request = Request::get("/").header("connection", "upgrade").header("upgrade", "websocket");
        let page = node.send(request).await.expect_status(200);
        assert_eq!((page.text().as_str(), page.is_hit()), ("page", false));
    }
    node.get("/").await.expect_status(200);
    assert!(node.get("/").await.is_hit());
}

#[tokio::test]
async fn fields_after_a_body_go_to_who_asks_for_them() {
    let origin = TestOrigin::start(|_: &Received| {
        Reply::raw(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: Grpc-Status\r\n\r\n4\r\nbody\r\n0\r\n\
             Grpc-Status: 0\r\nContent-Length: 9\r\n\r\n",
        )
    })
    .await;
    let node = Node::before(&origin).await;
    let client = H2Client::connect(node.http()).await;
    let call = Request::new("POST", "/call").body("question");
    let answer = client.send(&call.clone().header("te", "trailers")).await.expect("an answer");
    assert_eq!(
        (answer.text().as_str(), &answer.trailers[..]),
        ("body", &[("grpc-status".to_owned(), "0".to_owned())][..])
    );
    assert_eq!(origin.last("/call").expect("forwarded").header("te"), Some("trailers"));
    let answer = client.send(&call).await.expect("an answer");
    assert_eq!((answer.text().as_str(), answer.trailers.len()), ("body", 0));
    assert_eq!(origin.last("/call").expect("forwarded").header("te"), None);

    // The node speaks HTTP/2 in cleartext, as gRPC servers do: here it is the origin.
    let before = Node::builder().origin(format!("h2c://{}", node.http())).start().await;
    let client = H2Client::connect(before.http()).await;
    let answer = client.send(&call.header("te", "trailers")).await.expect("an answer");
    assert_eq!((answer.text().as_str(), answer.trailers.len()), ("body", 1));
    assert_eq!(before.metrics().await.get("starling_origin_connects_total", &[]), Some(1.0));

    let mut connection = node.connect().await;
    let call = "POST /call HTTP/1.1\r\nHost: a.test\r\nConnection: te, close\r\nTE: trailers\r\nContent-Length: 0\r\n\r\n";
    connection.write(call).await.expect("the node reads");
    let answer = connection.read_to_close(4096).await.text();
    assert!(answer.ends_with("4\r\nbody\r\n0\r\ngrpc-status: 0\r\n\r\n"), "{answer}");
}

#[tokio::test]
async fn a_load_balancer_supplies_the_client_address() {
    let origin = TestOrigin::start(|_: &Received| Reply::new(200)).await;
    let of_v2 = [
        &b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14"[..],
        &[192, 0, 2, 8, 127, 0, 0, 1, 1, 1, 1, 1],
        &[0x20, 0, 5, 1, 0, 0, 0, 0],
    ]
    .concat();
    for (trusted, header, target, seen) in [
        ("127.0.0.1", &b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 80\r\n"[..], "/v1", Some(("192.0.2.7", "http"))),
        ("127.0.0.1", &of_v2, "/v2", Some(("192.0.2.8", "https"))),
        ("127.0.0.1", b"", "/none", Some(("127.0.0.1", "http"))),
        ("10.0.0.1", b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 80\r\n", "/stranger", None),
    ] {
        let toml = format!("[node]\ntrusted_proxies = [\"{trusted}\"]\n");
        let node = Node::builder().origin(origin.url()).toml(toml).start().await;
        let mut connection = node.connect().await;
        let request = format!("GET {target} HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n");
        connection.write([header, request.as_bytes()].concat()).await.expect("the node reads");
        let status = if seen.is_some() { 200 } else { 400 };
        assert_eq!(connection.read_to_close(4096).await.statuses(), [status], "{target}");
        let told = origin.last(target);
        let told =
            told.as_ref().map(|told| (told.joined("x-forwarded-for"), told.joined("x-forwarded-proto")));
        assert_eq!(told, seen.map(|(address, scheme)| (address.to_owned(), scheme.to_owned())), "{target}");
    }
}

#[tokio::test]
async fn the_operator_can_demand_or_forbid_a_proxy_header() {
    const HEADER: &str = "PROXY TCP4 192.0.2.7 127.0.0.1 4711 80\r\n";
    let origin = TestOrigin::start(|_: &Received| Reply::new(200)).await;
    for (is_sent, with_header, without) in [(true, &[200][..], &[][..]), (false, &[400], &[200])] {
        let toml = format!("[node]\ntrusted_proxies = ['127.0.0.1']\nproxy_protocol = {is_sent}\n");
        let node = Node::builder().origin(origin.url()).toml(toml).start().await;
        for (header, statuses) in [(HEADER, with_header), ("", without)] {
            let mut connection = node.connect().await;
            let request = format!("{header}GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n");
            connection.write(request).await.expect("the node reads");
            assert_eq!(connection.read_to_close(4096).await.statuses(), statuses, "{is_sent} {header}");
        }
    }
}

/// A gRPC server rejects a call with a Trailers-Only response. Clients treat a separate end of stream as an error.
#[tokio::test]
async fn an_answer_that_ends_with_its_head_does_so_for_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let origin = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await?;
        let mut connection = h2::server::handshake(stream).await.map_err(std::io::Error::other)?;
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            let head = http::Response::builder().header("grpc-status", "5").body(()).expect("a head");
            respond.send_response(head, true).map_err(std::io::Error::other)?;
        }
        std::io::Result::Ok(())
    });
    let node = Node::builder().origin(format!("h2c://{origin}")).start().await;
    let stream = TcpStream::connect(node.http()).await.expect("the node listens");
    let (mut client, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    let uri = format!("http://{}/call", node.http());
    let call = http::Request::post(uri).header("te", "trailers").body(()).expect("a request");
    let (answer, mut body) = client.send_request(call, false).expect("sent");
    body.send_data("question".into(), true).expect("sent");
    let answer = answer.await.expect("an answer");
    assert_eq!(answer.headers().get("grpc-status").map(|status| status.as_bytes()), Some(&b"5"[..]));
    assert!(answer.body().is_end_stream(), "something seems to follow the head");
}
