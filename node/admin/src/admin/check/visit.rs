//! Requests URLs at one node as a browser would. It follows the redirects that stay in the mesh, and connects to nothing else.

use std::{
    collections::BTreeMap,
    future::pending,
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, header, response::Parts};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use starling_api::check::CheckState::{Failed, Passed, Unchecked, Waiting, Warning};
use starling_edge::check::{Depth, FIELD};
use starling_origin::visitor::{self, CertificateFault};
use starling_proto::{AddressClass, HostPattern};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};
use url::{Position, Url};

use super::{listeners::Listeners, outcome::Outcome};
use crate::admin::{AdminState, Answer, HostCertificate, ServiceViews, calls::NodeCall};

/// No visit of an order begins after this time.
const START_TIMEOUT: Duration = Duration::from_secs(4);
const VISIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The two above, and the way to the node that runs the order.
pub(super) const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A body may be an endless stream, so only its start is read.
const BODY_TIMEOUT: Duration = Duration::from_millis(500);
const BODY_BYTES_MAX: usize = 64 << 10;
const VISITS_MAX: usize = 16;
const REDIRECTS_MAX: usize = 10;
const COOKIES_MAX: usize = 32;
const SHOWN_BYTES_MAX: usize = 120;
/// Stands for the `*` of a host.
pub(super) const ANY_LABEL: &str = "starling-check";

/// The visits of one node at one address.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(super) listeners: Listeners,
    /// There is none if the node visits itself.
    pub(super) address: Option<IpAddr>,
    pub(super) urls: Vec<(String, Depth)>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

struct Visit<'a> {
    order: &'a Order,
    services: &'a ServiceViews,
    depth: Depth,
    /// By host and name. A site may redirect until it gets its cookie back.
    cookies: BTreeMap<(String, String), String>,
    /// The redirects so far.
    steps: Vec<String>,
    is_untrusted: bool,
}

impl NodeCall for Order {
    const PATH: &[&str] = &["check", "visit"];
    type Reply = Vec<Outcome>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let order = &self;
        let services = &*state.service_views();
        let began = Instant::now();
        let visit = |(url, depth): (String, Depth)| async move {
            match Url::parse(&url) {
                Ok(url) if began.elapsed() < START_TIMEOUT => {
                    let (cookies, steps) = Default::default();
                    Visit { order, services, depth, cookies, steps, is_untrusted: false }.run(url).await
                }
                Ok(_) => Outcome::new(Unchecked, "late", ""),
                Err(error) => Outcome::new(Unchecked, "no-checker", "").because(error),
            }
        };
        // One slow site must not hold up the others.
        let visits = stream::iter(self.urls.clone())
            .enumerate()
            .map(|(at, url)| async move { (at, visit(url).await) });
        let outcomes: BTreeMap<_, _> = visits.buffer_unordered(VISITS_MAX).boxed().collect().await;
        Ok(outcomes.into_values().collect())
    }
}

impl Visit<'_> {
    async fn run(mut self, url: Url) -> Outcome {
        let mut outcome = match timeout(VISIT_TIMEOUT, self.follow(url)).await {
            Ok(Ok(outcome) | Err(outcome)) => outcome,
            Err(_) => Outcome::new(Failed, "timeout", VISIT_TIMEOUT.as_secs()),
        };
        if outcome.is_page() && self.is_untrusted {
            outcome =
                Outcome { status: outcome.status, ..Outcome::new(Warning, "certificate-untrusted", "") };
        } else if matches!(outcome.state, Failed | Warning) && !outcome.is_unreachable() {
            outcome.detail.splice(..0, self.steps.into_iter().take(3));
        }
        outcome
    }

    async fn follow(&mut self, start: Url) -> Result<Outcome, Outcome> {
        let mut url = start.clone();
        for _ in 0..=REDIRECTS_MAX {
            let head = self.get(&url).await?;
            let text =
                |name: &str| head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
            let (status, mark) = (head.status.as_u16(), text(FIELD).unwrap_or_default());
            let (reason, rule) = match mark.split_once(' ') {
                Some((reason, rule)) => (reason, Some(format!("the rule `{rule}`"))),
                None => (&*mark, None),
            };
            let ended = |outcome| Outcome { status: Some(status), ..outcome };
            if !matches!(status, 301..=303 | 307 | 308) {
                let outcome = match status == 404 && url.path() != start.path() {
                    true => ended(Outcome::new(Failed, "redirect-dead-end", "")),
                    false => Outcome::of_response(status, reason),
                };
                return Ok(Outcome {
                    detail: Vec::from_iter(rule.filter(|_| status >= 400).map(|rule| rule + " answers")),
                    ..outcome
                });
            }
            let next = text("location").and_then(|location| url.join(&location).ok());
            let next = next.ok_or_else(|| ended(Outcome::new(Failed, "redirect-invalid", "")))?;
            let author = rule
                .unwrap_or_else(|| format!("the {}", if reason == "redirect" { "service" } else { reason }));
            let step = format!("{author} redirects {} to {}", shown(&url), shown(&next));
            if !self.keep_cookies(&url, &head) && self.steps.contains(&step) && next.query().is_none() {
                break;
            }
            self.steps.push(step);
            if let Some(outcome) = self.leaves(&url, &next) {
                return Ok(ended(outcome));
            }
            url = next;
        }
        Err(Outcome::new(Failed, "redirect-loop", ""))
    }

    /// Judges a redirect that the node would not get.
    fn leaves(&self, from: &Url, to: &Url) -> Option<Outcome> {
        let host = host_of(to);
        // A handshake for a name that was made up could order a certificate.
        let is_named = |written: &String| {
            written == host || (!host.contains(ANY_LABEL) && HostPattern(written).names(host))
        };
        let is_served = matches!(to.scheme(), "http" | "https")
            && (host == host_of(from)
                || self.services.for_host(host).is_some_and(|service| service.hosts.iter().any(is_named)));
        let listeners = self.order.listeners.of(to.scheme() == "https");
        if is_served && to.port().is_none_or(|port| listeners.iter().any(|bound| bound.port() == port)) {
            return None;
        }
        let is_private = match to.host() {
            Some(url::Host::Ipv4(ip)) => AddressClass::of(ip.into()).is_internal(),
            Some(url::Host::Ipv6(ip)) => AddressClass::of(ip.into()).is_internal(),
            _ => host == "localhost",
        };
        Some(match is_served || is_private {
            true => Outcome::new(Warning, "redirect-private", &to[Position::BeforeHost..Position::AfterPort]),
            false => Outcome::new(Passed, "redirect-away", host),
        })
    }

    /// Returns whether one of them is new.
    fn keep_cookies(&mut self, url: &Url, head: &Parts) -> bool {
        let before = self.cookies.len();
        for line in head.headers.get_all(header::SET_COOKIE) {
            let pair = line.to_str().ok().and_then(|line| line.split(';').next()?.split_once('='));
            if let Some((name, value)) = pair.filter(|_| self.cookies.len() < COOKIES_MAX) {
                self.cookies.insert((host_of(url).to_owned(), name.to_owned()), value.to_owned());
            }
        }
        self.cookies.len() > before
    }

    async fn get(&mut self, url: &Url) -> Result<Parts, Outcome> {
        let (socket, stream) = self.connect(url).await?;
        let authority = &url[Position::BeforeHost..Position::AfterPort];
        let target = &url[Position::BeforePath..Position::AfterQuery];
        let mut request = Request::get(target)
            .header(header::HOST, authority)
            .header(header::USER_AGENT, FIELD)
            .header(header::ACCEPT, "text/html,*/*;q=0.8")
            .header(FIELD, self.depth.sign(&self.order.listeners.key, authority, target).to_string());
        let cookies = self.cookies.iter().filter(|((host, _), _)| host == host_of(url));
        let cookies = Vec::from_iter(cookies.map(|((_, name), value)| format!("{name}={value}")));
        if !cookies.is_empty() {
            request = request.header(header::COOKIE, cookies.join("; ").into_bytes());
        }
        let request =
            request.body(Empty::<Bytes>::new()).map_err(|_| Outcome::new(Failed, "redirect-invalid", ""))?;
        let lost = |_| Outcome::new(Failed, "connection-lost", socket);
        let handshake =
            hyper::client::conn::http1::Builder::new().max_headers(1_000).handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(lost)?;
        let exchange = async {
            let (head, body) = sender.send_request(request).await.map_err(lost)?.into_parts();
            if !head.headers.contains_key(FIELD) {
                return Err(Outcome::new(Failed, "other-server", socket).because(head.status));
            }
            match timeout(BODY_TIMEOUT, fault_of_body(&head, body)).await {
                Ok(Some(code)) => Err(Outcome::new(Failed, code, "")),
                _ => Ok(head),
            }
        };
        let drive = async {
            // The exchange gets the error.
            let _ = connection.await;
            pending().await
        };
        tokio::select! {
            head = exchange => head,
            never = drive => never,
        }
    }

    async fn connect(&mut self, url: &Url) -> Result<(SocketAddr, Box<dyn Stream>), Outcome> {
        let (listeners, is_tls) = (&self.order.listeners, url.scheme() == "https");
        let socket =
            listeners.socket(self.order.address, is_tls).ok_or_else(|| match listeners.of(is_tls) {
                [] if is_tls && listeners.is_behind_proxy() => Outcome::new(Unchecked, "proxy-tls", ""),
                [] => Outcome::new(Failed, "no-listener", url.scheme().to_uppercase()),
                all if all.iter().all(|bound| bound.ip().is_loopback()) => {
                    Outcome::new(Failed, "loopback", all[0])
                }
                _ => Outcome::new(Failed, "no-listener", "the IP version of one of its addresses"),
            })?;
        let silent = |_| Outcome::new(Failed, "port-silent", socket);
        let lost = |error: std::io::Error| Outcome::new(Failed, "connection-lost", socket).because(error);
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await.map_err(silent)?;
        let mut stream = connected.map_err(|error| match error.kind() {
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => {
                Outcome::new(Failed, "port-closed", socket)
            }
            ErrorKind::HostUnreachable | ErrorKind::PermissionDenied | ErrorKind::TimedOut => {
                Outcome::new(Failed, "port-silent", socket)
            }
            ErrorKind::NetworkUnreachable if socket.is_ipv4() => Outcome::new(Failed, "port-silent", socket),
            // This node lacks IPv6, or descriptors.
            _ => Outcome::new(Unchecked, "no-checker", "").because(error),
        })?;
        stream.set_nodelay(true).map_err(lost)?;
        let own = stream.local_addr().map_err(lost)?.ip();
        if listeners.needs_proxy_header && listeners.proxies.iter().any(|network| network.contains(&own)) {
            stream.write_all(b"PROXY UNKNOWN\r\n").await.map_err(lost)?;
        }
        if !is_tls {
            return Ok((socket, Box::new(stream)));
        }
        match listeners.certificates.get(host_of(url)) {
            Some(HostCertificate::Awaited) => return Err(Outcome::new(Waiting, "certificate-awaited", "")),
            Some(HostCertificate::Absent) if url.domain().is_some() => {
                return Err(Outcome::new(Failed, "no-certificate", ""));
            }
            _ => {}
        }
        let handshake = timeout(CONNECT_TIMEOUT, visitor::handshake(host_of(url), stream));
        let (stream, fault) = handshake.await.map_err(|late| lost(late.into()))?.map_err(lost)?;
        match fault {
            Some(CertificateFault::OtherName) => return Err(Outcome::new(Failed, "no-certificate", "")),
            Some(CertificateFault::OutOfDate) => return Err(Outcome::new(Failed, "certificate-invalid", "")),
            Some(CertificateFault::Untrusted) => self.is_untrusted = true,
            None => {}
        }
        Ok((socket, Box::new(stream)))
    }
}

async fn fault_of_body(head: &Parts, mut body: Incoming) -> Option<&'static str> {
    let is_gzip = head.headers.get(header::CONTENT_ENCODING).is_some_and(|coding| coding == "gzip");
    let mut read_bytes = 0;
    while head.status.is_success() && read_bytes < BODY_BYTES_MAX {
        let Ok(frame) = body.frame().await? else { return Some("body-broken") };
        let data = frame.into_data().ok()?;
        // RFC 1952 section 2.3.1.
        if is_gzip && read_bytes == 0 && data.first().is_some_and(|byte| *byte != 0x1f) {
            return Some("body-coding");
        }
        read_bytes += data.len();
    }
    None
}

fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default()
}

/// A password or a query may be a secret.
fn shown(url: &Url) -> String {
    let rest = &url[Position::BeforeHost..Position::AfterPath];
    format!("{}://{}", url.scheme(), &rest[..rest.floor_char_boundary(SHOWN_BYTES_MAX)])
}
