//! TLS test origins with self-signed certificates.

use super::{
    super::{pool::Pool, settings::PoolSettings},
    script::{pool_of, read_head},
};
use bytes::Bytes;
use rcgen::{CertificateParams, KeyPair};
use rustls::{
    server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier},
    sign::CertifiedKey,
};
use rustls_pki_types::PrivateKeyDer;
use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

/// An origin with a certificate for `localhost`.
pub(super) struct Secure {
    pub(super) url: String,
    pub(super) ca_file: NamedTempFile,
    /// The origin accepts its own certificate as a client's.
    pub(super) key_file: NamedTempFile,
    pub(super) requests: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

/// A test origin's TLS identity.
pub(super) struct Shown {
    pub(super) alpn: &'static [u8],
    pub(super) certificate: CertificateParams,
    /// Whether it rejects other SNI names.
    pub(super) is_choosy: bool,
}

pub(super) type TlsStream = tokio_rustls::server::TlsStream<tokio::net::TcpStream>;

impl Secure {
    /// Negotiates one of the comma-separated `alpn`, and has `talk` serve each connection, which counts the requests.
    pub(super) async fn start<T>(
        alpn: &'static [u8],
        talk: impl Fn(TlsStream, Arc<AtomicUsize>) -> T + Send + 'static,
    ) -> Self
    where
        T: Future<Output = ()> + Send + 'static,
    {
        let certificate = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        Self::show(Shown { alpn, certificate, is_choosy: false }, talk).await
    }

    /// Starts an origin with a custom TLS identity.
    pub(super) async fn show<T>(
        shown: Shown,
        talk: impl Fn(TlsStream, Arc<AtomicUsize>) -> T + Send + 'static,
    ) -> Self
    where
        T: Future<Output = ()> + Send + 'static,
    {
        let key = KeyPair::generate().expect("a key");
        let certificate = shown.certificate.self_signed(&key).expect("a certificate");
        let mut ca_file = NamedTempFile::new().expect("a file");
        ca_file.write_all(certificate.pem().as_bytes()).expect("written");
        let mut key_file = NamedTempFile::new().expect("a file");
        key_file.write_all(key.serialize_pem().as_bytes()).expect("written");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let key = provider.key_provider.load_private_key(key).expect("a key");
        let chosen = Chosen {
            key: Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)),
            is_choosy: shown.is_choosy,
        };
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate.der().clone()).expect("a root");
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let clients = clients.allow_unauthenticated().build().expect("a verifier");
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(chosen));
        config.alpn_protocols = shown.alpn.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let url = format!("https://localhost:{}", listener.local_addr().expect("bound").port());
        let requests = Arc::new(AtomicUsize::new(0));
        let count = requests.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut talks = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.expect("accepted");
                // One after the other, so that connections are served in the order in which they were made.
                if let Ok(stream) = acceptor.accept(stream).await {
                    talks.spawn(talk(stream, count.clone()));
                }
            }
        });
        Self { url, ca_file, key_file, requests, _tasks: tasks }
    }

    /// A pool of this origin, whose certificate it trusts.
    pub(super) fn trusted(&self) -> Pool {
        self.pool(|_| ())
    }

    /// A pool of this origin with custom settings.
    pub(super) fn pool(&self, change: impl FnOnce(&mut PoolSettings)) -> Pool {
        pool_of(&[&self.url], |settings| {
            settings.ca_file = Some(self.ca_file.path().to_owned());
            change(settings);
        })
    }
}

#[derive(Debug)]
struct Chosen {
    key: Arc<CertifiedKey>,
    is_choosy: bool,
}

impl ResolvesServerCert for Chosen {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        (!self.is_choosy || hello.server_name() == Some("localhost")).then(|| self.key.clone())
    }
}

/// Says `secure` to each request.
pub(super) async fn http1(mut stream: TlsStream, count: Arc<AtomicUsize>) {
    while read_head(&mut stream).await.is_some() {
        count.fetch_add(1, SeqCst);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nsecure").await.expect("written");
        stream.flush().await.expect("flushed");
    }
}

/// Responds with the SNI name.
pub(super) async fn name(mut stream: TlsStream, count: Arc<AtomicUsize>) {
    let name = stream.get_ref().1.server_name().unwrap_or("nobody").to_owned();
    while read_head(&mut stream).await.is_some() {
        count.fetch_add(1, SeqCst);
        let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
        stream.write_all(answer.as_bytes()).await.expect("written");
        stream.flush().await.expect("flushed");
    }
}

/// Refuses the first `refuses` requests, and echoes the later ones.
pub(super) async fn http2(stream: TlsStream, count: Arc<AtomicUsize>, refuses: usize) {
    let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        if count.fetch_add(1, SeqCst) < refuses {
            respond.send_reset(h2::Reason::REFUSED_STREAM);
            continue;
        }
        let (parts, _) = request.into_parts();
        let mut body = respond.send_response(http::Response::new(()), false).expect("a head");
        let host = parts.headers.contains_key("host");
        let told = format!("{} {} host={host}", parts.method, parts.uri);
        body.send_data(Bytes::from(told), true).expect("a body");
    }
}

/// A minimal HTTP/2 frame (RFC 9113 section 4.1).
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) stream: u32,
}

pub(super) const HEADERS: u8 = 1;
pub(super) const SETTINGS: u8 = 4;
pub(super) const GOAWAY: u8 = 7;
/// END_STREAM, or ACK of SETTINGS.
pub(super) const END: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
/// `:status: 200` in the static table of HPACK.
pub(super) const STATUS_200: &[u8] = &[0x88];

/// Exchanges the HTTP/2 preface, for origins that write raw frames.
pub(super) async fn greet(stream: &mut TlsStream) {
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await.expect("a preface");
    write_frame(stream, SETTINGS, 0, 0, &[]).await;
}

/// The next frame; none when the connection ends. Settings are acknowledged.
pub(super) async fn read_frame(stream: &mut TlsStream) -> Option<Frame> {
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.ok()?;
    let mut bytes = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    stream.read_exact(&mut bytes).await.ok()?;
    let id = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
    if head[3] == SETTINGS && head[4] & END == 0 {
        write_frame(stream, SETTINGS, END, 0, &[]).await;
    }
    Some(Frame { kind: head[3], stream: id })
}

/// Sends a frame; failing means that the client is gone, which the next read says.
pub(super) async fn write_frame(stream: &mut TlsStream, kind: u8, flags: u8, id: u32, bytes: &[u8]) {
    let mut frame = (bytes.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(id.to_be_bytes());
    frame.extend(bytes);
    drop(stream.write_all(&frame).await);
    drop(stream.flush().await);
}
