//! Clients of HTTP/1.1, HTTP/2 and HTTP/3 that do no more than they must, and a server that speaks QUIC and no HTTP.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use nix::sys::socket::{setsockopt, sockopt};
use quinn::{Endpoint, RecvStream, SendStream, crypto::rustls::QuicClientConfig};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs, pki_types::ServerName};
use starling_proto::http3::{
    control,
    fields::Writer,
    frames::{Frame, Frames},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpSocket,
    sync::Mutex,
    task::JoinSet,
};
use tokio_rustls::TlsConnector;

use crate::{
    client, origin,
    servers::{Identity, Kind, Server, Setup},
};

/// Connections from one address; a server may allow only so many.
const PER_ADDRESS: usize = 100;

/// The stream window of HTTP/2 and HTTP/3, in bytes.
const WINDOW: u32 = 6 << 20;

/// The protocol, over TLS 1.3 unless the client is [in cleartext](Client::in_cleartext).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    One,
    Two,
    Three,
    /// QUIC alone: the path goes over a stream, and the body comes back.
    Quic,
}

impl Version {
    pub const ALL: [Self; 4] = [Self::One, Self::Two, Self::Three, Self::Quic];

    pub fn name(self) -> &'static str {
        match self {
            Self::One => "HTTP/1.1",
            Self::Two => "HTTP/2",
            Self::Three => "HTTP/3",
            Self::Quic => "QUIC alone",
        }
    }

    fn protocol(self) -> &'static [u8] {
        match self {
            Self::One => b"http/1.1",
            Self::Two => b"h2",
            Self::Three => b"h3",
            Self::Quic => b"plain",
        }
    }
}

/// A client for one server and protocol.
#[derive(Clone)]
pub struct Client {
    version: Version,
    server: SocketAddr,
    tls: Arc<ClientConfig>,
    is_cleartext: bool,
}

/// TCP, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// The headers of requests, in the form for each version, and the status of their responses.
pub struct Question {
    lines: String,
    fields: http::HeaderMap,
    status: http::StatusCode,
}

impl Question {
    /// Each header is `Name: value`.
    pub fn new(headers: &[String], status: u16) -> Result<Self> {
        let mut fields = http::HeaderMap::new();
        for (name, value) in headers.iter().filter_map(|header| header.split_once(": ")) {
            fields.append(name.parse::<http::HeaderName>()?, value.parse()?);
        }
        let lines = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
        Ok(Self { lines, fields, status: status.try_into()? })
    }
}

/// An open connection. Clones ask over the same one at the same time; it ends with the last.
#[derive(Clone)]
pub enum Connection {
    /// A request at a time: clones take turns.
    One(Arc<Mutex<dyn Stream>>),
    /// The task moves its bytes.
    Two(h2::client::SendRequest<Bytes>, Arc<JoinSet<()>>),
    /// The connection and its control stream.
    Three(quinn::Connection, Arc<SendStream>),
    /// See [`Version::Quic`].
    Quic(quinn::Connection),
}

impl Client {
    /// Creates a client that trusts only `identity`.
    pub fn new(version: Version, server: SocketAddr, identity: &Identity) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(identity.certificate.clone())?;
        let mut tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls.alpn_protocols = vec![version.protocol().to_vec()];
        Ok(Self { version, server, tls: Arc::new(tls), is_cleartext: false })
    }

    /// Makes a client of HTTP/1.1 leave out TLS.
    pub fn in_cleartext(self) -> Self {
        Self { is_cleartext: true, ..self }
    }

    /// An endpoint for connections over QUIC, each from `host`.
    fn endpoint(&self, host: Ipv4Addr) -> Result<Option<Endpoint>> {
        if matches!(self.version, Version::One | Version::Two) {
            return Ok(None);
        }
        let socket = std::net::UdpSocket::bind((host, 0))?;
        setsockopt(&socket, sockopt::RcvBuf, &(WINDOW as usize))?;
        let mut endpoint = Endpoint::new(Default::default(), None, socket, Arc::new(quinn::TokioRuntime))?;
        let crypto = QuicClientConfig::try_from(Arc::clone(&self.tls))?;
        let (mut config, mut transport) =
            (quinn::ClientConfig::new(Arc::new(crypto)), quinn::TransportConfig::default());
        transport.stream_receive_window(WINDOW.into());
        config.transport_config(Arc::new(transport));
        endpoint.set_default_client_config(config);
        Ok(Some(endpoint))
    }

    async fn connect(&self, host: Ipv4Addr, endpoint: Option<&Endpoint>) -> Result<Connection> {
        if let Some(endpoint) = endpoint {
            let quic = endpoint.connect(self.server, client::HOST)?.await?;
            if self.version == Version::Quic {
                return Ok(Connection::Quic(quic));
            }
            let mut control = quic.open_uni().await?;
            control.write_all(&control::greeting(1 << 16)).await?;
            return Ok(Connection::Three(quic, Arc::new(control)));
        }
        let socket = TcpSocket::new_v4()?;
        if !host.is_unspecified() {
            socket.bind((host, 0).into())?;
        }
        let tcp = socket.connect(self.server).await?;
        tcp.set_nodelay(true)?;
        if self.is_cleartext {
            return Ok(Connection::One(Arc::new(Mutex::new(tcp))));
        }
        let name = ServerName::try_from(client::HOST)?;
        let tls = TlsConnector::from(Arc::clone(&self.tls)).connect(name, tcp).await?;
        if self.version == Version::One {
            return Ok(Connection::One(Arc::new(Mutex::new(tls))));
        }
        // Use large windows, as browsers do, to avoid constant window updates.
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(WINDOW).initial_connection_window_size(2 * WINDOW);
        let (sender, connection) = settings.handshake(tls).await?;
        let mut moving = JoinSet::new();
        moving.spawn(async move { drop(connection.await) });
        Ok(Connection::Two(sender, Arc::new(moving)))
    }

    /// Opens one connection, from any address.
    pub async fn dial(&self) -> Result<Connection> {
        self.connect(Ipv4Addr::UNSPECIFIED, self.endpoint(Ipv4Addr::UNSPECIFIED)?.as_ref()).await
    }

    /// Opens connections, each of which has asked once, and leaves them open.
    pub async fn open(&self, count: usize, path: &str) -> Result<Vec<Connection>> {
        let mut open = Vec::with_capacity(count);
        for first in (0..count).step_by(PER_ADDRESS) {
            let host = u8::try_from(1 + first / PER_ADDRESS).context("there are too many connections")?;
            let host = Ipv4Addr::new(127, 0, 0, host);
            let endpoint = self.endpoint(host)?;
            for _ in first..count.min(first + PER_ADDRESS) {
                let connection = self.connect(host, endpoint.as_ref()).await?;
                connection.ask(path, &Question::new(&[], 200)?).await?;
                open.push(connection);
            }
        }
        Ok(open)
    }
}

/// The resident memory that an idle connection adds to a fresh server after one request, in bytes.
pub fn idle_bytes(kind: Kind, setup: &Setup, version: Version, connections: usize) -> Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let server = Server::start(kind, setup)?;
    let client = Client::new(version, server.https.context("it has no TLS")?, &setup.identity)?;
    let path = origin::path(1 << 10);
    runtime.block_on(async {
        // Keep one-time allocations out of the per-connection cost.
        drop(client.open(100, &path).await?);
        let before = server.process.resident_bytes();
        let open = client.open(connections, &path).await?;
        // Idle connections release memory.
        tokio::time::sleep(Duration::from_secs(4)).await;
        Ok(server.process.resident_bytes().saturating_sub(before) as f64 / open.len() as f64)
    })
}

impl Connection {
    /// Requests a path and returns the length of the response.
    pub(crate) async fn ask(&self, path: &str, question: &Question) -> Result<usize> {
        match self {
            Self::One(stream) => ask_one(&mut *stream.lock().await, path, question).await,
            Self::Two(sender, _) => ask_two(sender, path, question).await,
            Self::Three(quic, _) => ask_three(quic.open_bi().await?, path, question).await,
            Self::Quic(quic) => ask_quic(quic.open_bi().await?, path).await,
        }
    }
}

async fn ask_one(mut stream: &mut dyn Stream, path: &str, question: &Question) -> Result<usize> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n{}\r\n", client::HOST, question.lines);
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = Vec::with_capacity(32 << 10);
    let head = loop {
        ensure!((&mut stream).read_buf(&mut answer).await? > 0, "the server closed");
        if let Some(end) = answer.windows(4).position(|four| four == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let text = std::str::from_utf8(&answer[..head])?;
    ensure!(text.split(' ').nth(1) == Some(question.status.as_str()), "{text}");
    if question.status == 304 {
        return Ok(0);
    }
    let length = text.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("content-length").then(|| value.parse::<usize>().ok())?
    });
    let length = length.context("the answer has no length")?;
    let mut left = (head + length).saturating_sub(answer.len());
    while left > 0 {
        answer.clear();
        answer.reserve(left.min(128 << 10));
        let read = (&mut stream).read_buf(&mut answer).await?;
        ensure!(read > 0, "the server closed");
        left = left.saturating_sub(read);
    }
    Ok(length)
}

async fn ask_two(sender: &h2::client::SendRequest<Bytes>, path: &str, question: &Question) -> Result<usize> {
    let mut request = http::Request::get(format!("https://{}{path}", client::HOST)).body(())?;
    request.headers_mut().clone_from(&question.fields);
    let mut ready = sender.clone().ready().await?;
    let (answer, _) = ready.send_request(request, true)?;
    let answer = answer.await?;
    ensure!(answer.status() == question.status, "{}", answer.status());
    let (mut body, mut length) = (answer.into_body(), 0);
    while let Some(piece) = body.data().await {
        let piece = piece?;
        length += piece.len();
        body.flow_control().release_capacity(piece.len())?;
    }
    Ok(length)
}

async fn ask_three(
    (mut send, mut receive): (SendStream, RecvStream),
    path: &str,
    question: &Question,
) -> Result<usize> {
    let mut writer = Writer::default();
    writer.begin();
    let host = client::HOST.as_bytes();
    for (name, value) in [
        (&b":method"[..], &b"GET"[..]),
        (b":scheme", b"https"),
        (b":authority", host),
        (b":path", path.as_bytes()),
    ] {
        writer.field(name, value);
    }
    for (name, value) in &question.fields {
        writer.field(name.as_ref(), value.as_bytes());
    }
    writer.end();
    send.write_chunk(writer.take()).await?;
    send.finish()?;
    let (mut frames, mut length, mut has_head) = (Frames::of_message(1 << 16), 0, false);
    while let Some(chunk) = receive.read_chunk(usize::MAX, true).await? {
        let mut input = chunk.bytes;
        while !input.is_empty() {
            match frames.next(&mut input) {
                Ok(Some(Frame::Headers(_))) => has_head = true,
                Ok(Some(Frame::Data(piece))) => length += piece.len(),
                Ok(_) => {}
                Err(error) => bail!("the answer is no HTTP/3: {error:?}"),
            }
        }
    }
    ensure!(has_head, "there was no answer");
    Ok(length)
}

async fn ask_quic((mut send, mut receive): (SendStream, RecvStream), path: &str) -> Result<usize> {
    send.write_all(path.as_bytes()).await?;
    send.finish()?;
    let mut length = 0;
    while let Some(chunk) = receive.read_chunk(usize::MAX, true).await? {
        length += chunk.bytes.len();
    }
    Ok(length)
}

/// Answers every stream with a body of `bytes`, until the process ends; prints where.
pub async fn serve_quic(identity: &Identity, bytes: usize) -> Result<()> {
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![identity.certificate.clone()], identity.key()?)?;
    tls.alpn_protocols = vec![Version::Quic.protocol().to_vec()];
    let crypto = quinn::crypto::rustls::QuicServerConfig::try_from(tls)?;
    let config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    let endpoint = Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into())?;
    println!("listening {}", endpoint.local_addr()?);
    let body = Bytes::from(vec![b'x'; bytes]);
    let mut serving = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        let body = body.clone();
        serving.spawn(async move {
            let Ok(connection) = incoming.await else { return };
            let mut streams = JoinSet::new();
            while let Ok((mut send, mut receive)) = connection.accept_bi().await {
                let body = body.clone();
                streams.spawn(async move {
                    // The client may have disconnected.
                    if receive.read_to_end(1 << 10).await.is_ok() && send.write_chunk(body).await.is_ok() {
                        let _ = send.finish();
                    }
                });
                while streams.try_join_next().is_some() {}
            }
        });
    }
    Ok(())
}
