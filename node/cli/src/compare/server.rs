//! Sends requests to one address. A request's host only names the site, in `Host` and in TLS, and is never looked up.

use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, SocketAddr},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use http::{Request, Uri};
use http_body_util::Empty;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use starling_base::http_client::root_cause;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tokio_rustls::TlsConnector;

use super::{
    CompareOptions,
    requests::Replay,
    response::{Listener, Response},
};

/// The comparison ends when a server has failed so many requests in a row.
const FAILURES_MAX: u32 = 20;
/// Timers are coarse, so a late request may catch up by this much.
const BURST: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(super) struct Address {
    host: String,
    /// Whether all requests use TLS, and their port. Without it, each request has its own scheme.
    listener: Option<(bool, u16)>,
}

pub(super) struct Server<'a> {
    flag: &'static str,
    addresses: Vec<IpAddr>,
    listener: Option<(bool, u16)>,
    options: &'a CompareOptions,
    tls: TlsConnector,
    next_start: Cell<Instant>,
    /// The failures since the last response, and the last one's cause.
    failures: RefCell<(u32, String)>,
}

/// At most one open connection to a server.
pub(super) struct Connection<'a> {
    server: &'a Server<'a>,
    open: Option<Open>,
}

struct Open {
    /// The host for which TLS was set up.
    tls_host: Option<String>,
    sender: SendRequest<Empty<Bytes>>,
    /// Dropping it closes the connection.
    _driver: JoinSet<hyper::Result<()>>,
}

#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

pub(super) fn tls(mut config: ClientConfig, is_insecure: bool) -> TlsConnector {
    if is_insecure {
        let schemes = config.crypto_provider().signature_verification_algorithms.supported_schemes();
        config.dangerous().set_certificate_verifier(Arc::new(AnyCertificate(schemes)));
    }
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config).into()
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const WRONG: &str =
            "give a host such as 192.0.2.1, or a URL without a path such as http://127.0.0.1:8080";
        if text.parse::<IpAddr>().is_ok() {
            return Ok(Self { host: text.to_owned(), listener: None });
        }
        let url: Uri = text.trim_end_matches('/').parse().map_err(|_| WRONG)?;
        if text.contains(['@', '?']) || !matches!(url.path(), "" | "/") {
            return Err(WRONG);
        }
        let host = url.host().ok_or(WRONG)?;
        let listener = match (url.scheme_str(), url.port_u16()) {
            (_, None) if url.authority().is_some_and(|authority| authority.as_str() != host) => {
                return Err(WRONG);
            }
            (None, port) => port.map(|port| (port == 443, port)),
            (Some("http"), port) => Some((false, port.unwrap_or(80))),
            (Some("https"), port) => Some((true, port.unwrap_or(443))),
            _ => return Err(WRONG),
        };
        Ok(Self { host: host.trim_matches(['[', ']']).to_owned(), listener })
    }
}

impl<'a> Server<'a> {
    /// Looks the address up, once, and checks that something listens there.
    pub async fn find(
        flag: &'static str,
        address: &Address,
        options: &'a CompareOptions,
        tls: TlsConnector,
    ) -> Result<Self> {
        let Address { host, listener } = address;
        let found = lookup_host((host.as_str(), 0)).await.with_context(|| format!("{flag} {host}"))?;
        let server = Self {
            flag,
            addresses: found.map(|one| one.ip()).collect(),
            listener: *listener,
            options,
            tls,
            next_start: Instant::now().into(),
            failures: RefCell::default(),
        };
        let probe = async |is_tls| timeout(options.timeout, server.dial(is_tls)).await?.map(drop);
        let probed = match probe(true).await {
            Err(_) if listener.is_none() => probe(false).await,
            probed => probed,
        };
        probed.with_context(|| format!("no server answers at {flag} {host}"))?;
        Ok(server)
    }

    /// A server that is compared with itself proves nothing.
    pub fn is_at(&self, other: &Self) -> bool {
        self.listener == other.listener
            && self.addresses.iter().any(|address| other.addresses.contains(address))
    }

    pub fn check(&self) -> Result<()> {
        let (count, cause) = &*self.failures.borrow();
        ensure!(*count < FAILURES_MAX, "{} has failed {count} requests in a row: {cause}", self.flag);
        Ok(())
    }

    async fn wait_for_turn(&self) {
        let start = self.next_start.get().max(Instant::now() - BURST);
        self.next_start.set(start + self.options.rate);
        sleep_until(start).await;
    }

    fn port(&self, is_tls: bool) -> u16 {
        self.listener.map_or(if is_tls { 443 } else { 80 }, |(_, port)| port)
    }

    async fn dial(&self, is_tls: bool) -> Result<TcpStream> {
        let port = self.port(is_tls);
        let addresses: Vec<_> =
            self.addresses.iter().map(|address| SocketAddr::new(*address, port)).collect();
        TcpStream::connect(&addresses[..]).await.map_err(|error| anyhow!("port {port}: {error}"))
    }

    async fn connect(&self, tls_host: Option<String>) -> Result<Open> {
        let stream = self.dial(tls_host.is_some()).await?;
        stream.set_nodelay(true)?;
        let Some(host) = tls_host else { return Open::over(stream, None).await };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let stream = self.tls.connect(name, stream).await.map_err(|error| {
            let is_certificate = error.to_string().starts_with("invalid peer certificate");
            anyhow!("TLS: {error}{}", if is_certificate { " (see --ca-file and --insecure)" } else { "" })
        })?;
        Open::over(stream, Some(host)).await
    }
}

impl Open {
    async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        tls_host: Option<String>,
    ) -> Result<Self> {
        let (sender, connection) =
            http1::Builder::new().max_headers(512).handshake(TokioIo::new(stream)).await?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Self { tls_host, sender, _driver: driver })
    }
}

impl<'a> Connection<'a> {
    pub fn to(server: &'a Server<'a>) -> Self {
        Self { server, open: None }
    }

    /// The error is the cause, in words that are the same for all URLs.
    pub async fn send(&mut self, replay: &Replay) -> Result<Response, String> {
        let server = self.server;
        let limit = self.server.options.timeout;
        server.wait_for_turn().await;
        let result = match timeout(limit, self.exchange(replay)).await {
            Ok(result) => result.map_err(|error| root_cause(&*error).to_string()),
            Err(_) => Err(format!("no complete response within {limit:?}")),
        };
        let mut failures = server.failures.borrow_mut();
        *failures =
            result.as_ref().err().map_or_else(Default::default, |cause| (failures.0 + 1, cause.clone()));
        result
    }

    async fn exchange(&mut self, replay: &Replay) -> Result<Response> {
        let is_tls =
            self.server.listener.map_or(replay.url.scheme_str() == Some("https"), |(is_tls, _)| is_tls);
        let tls_host = if is_tls { replay.url.host().map(str::to_owned) } else { None };
        let mut kept = self.open.take().filter(|open| open.tls_host == tls_host);
        loop {
            let is_reused = kept.is_some();
            let mut open = match kept.take() {
                Some(open) => open,
                None => self.server.connect(tls_host.clone()).await?,
            };
            let target = replay.url.path_and_query().map_or("/", |target| target.as_str());
            let mut request = Request::builder().method(&replay.method).uri(target).body(Empty::new())?;
            *request.headers_mut() = replay.headers.clone();
            let head = async {
                open.sender.ready().await?;
                open.sender.send_request(request).await
            };
            match head.await {
                // The server may have closed the idle connection.
                Err(_) if is_reused => {}
                head => {
                    let listener = Listener { is_tls, port: self.server.port(is_tls) };
                    let response = Response::read(head?, replay, listener, self.server.options).await?;
                    self.open = if response.body.is_partial { None } else { Some(open) };
                    return Ok(response);
                }
            }
        }
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_one_listener_or_follows_each_request() {
        for (text, host, listener) in [
            ("192.0.2.1", "192.0.2.1", None),
            ("::1", "::1", None),
            ("old.test", "old.test", None),
            ("old.test:8080", "old.test", Some((false, 8080))),
            ("old.test:443", "old.test", Some((true, 443))),
            ("https://[::1]/", "::1", Some((true, 443))),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!((address.host.as_str(), address.listener), (host, listener));
        }
        for wrong in ["", "ftp://a", "http://a/b", "http://u@a", "a:99999", "/a"] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }
}
