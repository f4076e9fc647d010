//! Downloads of every kind that the node can be in the middle of, and a WebSocket.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use starling_tests::{Check, H3Client, H3Stream, Node, RawConn, Received, Reply, Request, Site, TestCa};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// More than the buffers between a node and a client that does not read.
pub const BYTES: usize = 12 << 20;

/// The first part of a path. A `file` can be fetched again by range, a `plain` body has no validator, and a `private` one is not stored.
pub const KINDS: [&str; 3] = ["file", "plain", "private"];

pub fn reply(request: &Received, body: &Bytes) -> Option<Reply> {
    Some(match request.path().strip_prefix("/long/")?.split('/').next()? {
        "file" => Reply::file(request, body.clone(), "\"1\""),
        "plain" => Reply::cacheable(body.clone()),
        _ => Reply::new(200).header("cache-control", "no-store").body(body.clone()),
    })
}

enum Stream {
    Http1(RawConn),
    Http2(h2::RecvStream),
    Http3 { stream: H3Stream, _client: H3Client },
}

/// A response whose head has arrived.
pub struct Download {
    name: String,
    stream: Stream,
    check: Check,
}

impl Download {
    /// HTTP/3 needs the authority.
    pub async fn begin(node: &Node, ca: Option<&TestCa>, version: usize, path: &str, body: &Bytes) -> Self {
        let stream = match (version, ca) {
            (3, Some(ca)) => {
                let client = H3Client::connect_patiently(ca, node.https(), Site::HOST).await.unwrap();
                let mut stream = client.open(&Site::get(path)).await.unwrap();
                stream.finish().unwrap();
                assert_eq!(stream.read_head().await.unwrap().status, 200);
                Stream::Http3 { stream, _client: client }
            }
            (2, _) => {
                let tcp = TcpStream::connect(node.http()).await.unwrap();
                tcp.set_nodelay(true).unwrap();
                let (mut client, connection) = h2::client::handshake(tcp).await.unwrap();
                tokio::spawn(connection);
                let request = http::Request::get(Site::url(path)).body(()).unwrap();
                Stream::Http2(client.send_request(request, true).unwrap().0.await.unwrap().into_body())
            }
            _ => {
                let mut connection = node.connect().await;
                assert_eq!(connection.begin(&Site::get(path)).await.unwrap().status, 200);
                Stream::Http1(connection)
            }
        };
        Self {
            name: format!("{path} over HTTP/{version} at {}", node.name()),
            stream,
            check: Check::against(body.clone()),
        }
    }

    pub async fn read_to(&mut self, bytes: usize) -> Result<(), String> {
        while self.check.bytes() < bytes {
            let read = self.read_piece().await;
            read.map_err(|error| format!("{}: {error} after {} bytes", self.name, self.check.bytes()))?;
        }
        assert!(self.check.is_prefix(), "{}: {}", self.name, self.check.describe());
        Ok(())
    }

    /// Reads the rest, at an even pace over this time.
    pub async fn finish(mut self, time: Duration) -> Result<(), String> {
        let (begun, steps) = (tokio::time::Instant::now(), time.as_secs().max(1));
        for step in 1..=steps {
            tokio::time::sleep_until(begun + time.min(Duration::from_secs(step))).await;
            self.read_to(BYTES * step as usize / steps as usize).await?;
        }
        Ok(())
    }

    async fn read_piece(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        match &mut self.stream {
            Stream::Http1(connection) => {
                connection.read_exactly(16 << 10, &mut |piece| self.check.push(piece)).await?
            }
            Stream::Http2(stream) => {
                let piece = stream.data().await.ok_or("it ends")??;
                stream.flow_control().release_capacity(piece.len())?;
                self.check.push(&piece);
            }
            Stream::Http3 { stream, .. } => self.check.push(&stream.read().await?.ok_or("it ends")?),
        }
        Ok(())
    }
}

/// An origin that agrees to every upgrade, and echoes.
pub async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let converse = async |mut stream: TcpStream| {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        stream
            .write_all(
                b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
            )
            .await?;
        let (mut from, mut to) = stream.split();
        tokio::io::copy(&mut from, &mut to).await
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(converse(stream));
        }
    });
    address
}

pub struct Chat(pub RawConn);

impl Chat {
    pub async fn open(node: &Node) -> Self {
        let mut connection = node.connect().await;
        let request = Request::get("/").header("connection", "upgrade").header("upgrade", "websocket");
        connection.write(request.encode("chat.test")).await.unwrap();
        assert_eq!(connection.read_head().await.unwrap().status, 101);
        Self(connection)
    }

    pub async fn expect_echo(&mut self) {
        self.0.write("!").await.expect("the WebSocket is open");
        self.0.read_exactly(1, &mut |piece| assert_eq!(piece, b"!")).await.expect("the WebSocket is open");
    }
}
