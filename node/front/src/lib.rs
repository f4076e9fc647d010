#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | configuration |
//! | [`accept`] | listeners, connections and their end |
//! | [`tls`] | handshakes, certificates by name, client certificates |
//! | [`h1`] | HTTP/1.1 |
//! | [`h2`] | HTTP/2, on the codec of `starling_proto` |
//! | [`h3`] | HTTP/3, on the streams of `quinn` |
//! | [`stream`] | what HTTP/2 and HTTP/3 have in common |
//! | [`alt_svc`] | advertises HTTP/3 |
//! | [`target`] | the host and the path of a request, the same for all |
//! | [`forwarded`], [`proxy_protocol`] | the client's address behind a trusted proxy |
//! | [`refusal`] | reasons for rejecting a request |
//! | [`refused_connects`] | the clients that take the node for a forward proxy |
//! | [`round_trips`] | samples from which DNS learns |
//! | [`metrics`] | what is counted |

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod accept;
mod alt_svc;
mod client;
mod cookies;
mod forwarded;
#[doc(hidden)]
pub mod fuzz;
mod h1;
mod h2;
mod h3;
pub mod metrics;
mod progress;
mod proxy_protocol;
pub mod refusal;
mod refused_connects;
mod respond;
mod round_trips;
pub mod settings;
mod slow_reader;
mod stream;
mod target;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests;
pub mod tls;
mod transport;

use std::{io, net::SocketAddr, os::fd::BorrowedFd, sync::Arc};

use starling_base::timer;
use starling_base::{
    handler::Handler,
    listen::{Overlap, PassedSocket},
    machine::Machine,
};
use starling_flows::Flows;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

pub use metrics::Counters;
pub use refusal::Refusal;
pub use settings::{CertificateSettings, Http3, Limits, Settings};
pub use starling_base::listen::Drained;
pub use tls::{
    Demand, Managed,
    certificates::{CertificateError, Validity as CertificateValidity, check as check_certificate},
};

use self::{
    accept::{Acceptor, Listener},
    alt_svc::Offer,
    client::Shared,
    tls::TlsError,
};

/// The listeners of a node, bound and not yet accepting.
pub struct Front {
    listeners: Vec<Listener>,
    quic: Vec<h3::Listener>,
    tls: Option<tls::Tls>,
    shared: Arc<Shared>,
    is_outlived: bool,
}

/// Why the front cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// An address cannot be listened on.
    #[error("the node cannot listen on {address}: {source}{}", starling_base::output::low_port(*address, source))]
    Listen { address: SocketAddr, source: io::Error },
    /// The UDP port beside a TLS listener cannot be listened at.
    #[error(
        "the node cannot listen on UDP {address} for HTTP/3: {source}{}; `http3 = false` in [node] \
         disables it",
        starling_base::output::low_port(*address, source)
    )]
    Http3 { address: SocketAddr, source: io::Error },
    /// Certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl Front {
    /// Binds all listeners and loads all certificates; on failure nothing is left bound. It is to be called
    /// inside a runtime.
    pub fn bind(settings: Settings) -> Result<Self, BindError> {
        Self::bind_with_flows(settings, None)
    }

    /// With `flows`, the HTTP/3 listeners pass on the datagrams of other nodes' connections, and let clients migrate.
    #[doc(hidden)]
    pub fn bind_with_flows(settings: Settings, flows: Option<&Flows>) -> Result<Self, BindError> {
        Self::bind_queues(settings, Machine::current().queues(), flows)
    }

    /// Each TCP port gets `queues` tasks that accept, and each UDP port as many sockets.
    fn bind_queues(settings: Settings, queues: usize, flows: Option<&Flows>) -> Result<Self, BindError> {
        let tls = match settings.https.is_empty() {
            true => None,
            false => {
                let protocols: &[&[u8]] = &[b"h2", b"http/1.1", b"http/1.0"];
                let tls = tls::Tls::new(
                    settings.certificates.clone(),
                    Some(Arc::clone(&settings.managed)),
                    settings.secret.clone(),
                    protocols,
                );
                Some(tls?)
            }
        };
        let shared = Arc::new(Shared::new(
            settings.limits.clone(),
            settings.trusted_proxies.clone(),
            settings.proxy_protocol,
            Arc::default(),
        ));
        let (mut listeners, mut quic) = (Vec::new(), Vec::new());
        let is_missed =
            |error: &BindError| settings.http3 == Http3::IfFree && matches!(error, BindError::Http3 { .. });
        for &address in &settings.http {
            listeners.push(listen(address, false, queues)?);
        }
        for &address in &settings.https {
            let tls = tls.as_ref().filter(|_| settings.http3 != Http3::Off);
            match tls
                .map(|tls| listen_twice(address, tls, &settings, queues, &shared.overlap, flows))
                .transpose()
            {
                Ok(Some((listener, beside))) => {
                    listeners.push(listener);
                    quic.push(beside);
                }
                Ok(None) => listeners.push(listen(address, true, queues)?),
                Err(error) if is_missed(&error) => {
                    tracing::warn!("{error}; without HTTP/3 there");
                    listeners.push(listen(address, true, queues)?);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Self { listeners, quic, tls, shared, is_outlived: false })
    }

    /// The addresses bound, with the ports that the system chose for port 0: cleartext first, in the order
    /// of the settings.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().map(Listener::address).collect()
    }

    /// The listening sockets, by their addresses.
    pub fn sockets(&self) -> impl Iterator<Item = (SocketAddr, BorrowedFd<'_>)> {
        self.listeners.iter().map(|listener| (listener.address(), listener.socket()))
    }

    /// The addresses of the HTTP/3 listeners.
    #[doc(hidden)]
    pub fn quic_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.quic.iter().map(h3::Listener::address)
    }

    /// The sockets of HTTP/3, in the order in which another process must adopt them.
    #[doc(hidden)]
    pub fn copy_quic_sockets(&self) -> io::Result<Vec<PassedSocket>> {
        self.quic.iter().flat_map(h3::Listener::copy_sockets).collect()
    }

    #[doc(hidden)]
    pub fn overlap(&self) -> Overlap {
        self.shared.overlap.clone()
    }

    /// Declares that the listening sockets stay open for the next process. Clients that connect during the drain are
    /// then served until the earlier ones are gone, instead of waiting for that process.
    pub fn outlive(&mut self) {
        self.is_outlived = true;
    }

    /// Hands the TLS connections that offer this ALPN protocol to `divert`.
    #[doc(hidden)]
    pub fn divert(&mut self, protocol: &'static [u8], divert: tls::Divert) {
        if let Some(tls) = &mut self.tls {
            tls.diverted = Some((protocol, divert));
        }
    }

    /// Asks the TLS clients of some hosts for a certificate. Only the first call counts.
    #[doc(hidden)]
    pub fn ask_for_certificates(&self, authorities_of: tls::AuthoritiesOf) {
        if let Some(tls) = &self.tls {
            tls.guarded.0.get_or_init(|| authorities_of);
        }
    }

    pub fn counters(&self) -> Arc<Counters> {
        self.shared.counters.clone()
    }

    /// A handle that closes connections gracefully, also while [`Self::run`] runs.
    pub fn graceful_close(&self) -> GracefulClose {
        GracefulClose(self.shared.clone())
    }

    /// A handle that loads the certificates again, also while [`Self::run`] runs.
    pub fn certificates(&self) -> Certificates {
        Certificates(self.tls.clone())
    }

    /// Serves until `shutdown`, then drains: no new connections (but see [`Self::outlive`]), idle ones close, requests under
    /// way have `drain_timeout` to finish.
    pub async fn run<H: Handler>(self, handler: H, shutdown: CancellationToken) -> Drained {
        // Advertise HTTP/3 only if every HTTPS port has it.
        let https = self.listeners.iter().filter(|listener| listener.is_tls).count();
        let offer = if https > 0 && https == self.quic.len() { Offer::Made } else { Offer::None };
        let acceptor =
            Acceptor::new(Arc::new(move |request| handler.begin(request)), self.tls, self.shared, offer);
        acceptor.run(self.listeners, self.quic, self.is_outlived, shutdown).await
    }
}

fn listen(address: SocketAddr, is_tls: bool, queues: usize) -> Result<Listener, BindError> {
    Listener::bind(address, is_tls, queues).map_err(|source| BindError::Listen { address, source })
}

/// Listens on the TCP and UDP ports of one number.
fn listen_twice(
    address: SocketAddr,
    tls: &tls::Tls,
    settings: &Settings,
    queues: usize,
    overlap: &Overlap,
    flows: Option<&Flows>,
) -> Result<(Listener, h3::Listener), BindError> {
    /// A port that the system chooses is only known to be free for TCP.
    const CHOICES_MAX: usize = 16;
    let mut choices = 1;
    loop {
        let listener = listen(address, true, queues)?;
        let address_of_both = listener.address();
        match h3::Listener::bind(address_of_both, tls, settings, queues, overlap, flows) {
            Ok(quic) => return Ok((listener, quic)),
            Err(h3::ListenError::Tls(error)) => return Err(error.into()),
            Err(h3::ListenError::Socket(source)) => {
                let may_choose = address.port() == 0 && source.kind() == io::ErrorKind::AddrInUse;
                if !may_choose || choices == CHOICES_MAX {
                    return Err(BindError::Http3 { address: address_of_both, source });
                }
                choices += 1;
            }
        }
    }
}

/// Asks the current clients to reconnect.
#[derive(Clone)]
pub struct GracefulClose(Arc<Shared>);

impl GracefulClose {
    /// Closes the open connections. HTTP/2 gets GOAWAY at once (RFC 9113 section 6.8). HTTP/1.1 gets `Connection:
    /// close` on the current or next response, since an idle connection may have a request in transit. New connections
    /// are served normally.
    pub fn begin(&self) {
        self.0.close_gracefully();
    }
}

/// An HTTP/1.1 TLS acceptor for a listener outside the front, and a handle to reload its certificate.
pub fn acceptor(pair: CertificateSettings) -> Result<(TlsAcceptor, Certificates), TlsError> {
    let tls = tls::Tls::new(vec![pair], None, None, &[b"http/1.1"])?;
    Ok((tls.acceptor(), Certificates(Some(tls))))
}

/// A validated change that takes effect when called.
pub type Change = Box<dyn FnOnce() + Send>;

/// The certificates in use.
#[derive(Clone, Default)]
pub struct Certificates(Option<tls::Tls>);

impl Certificates {
    /// The validity period of each certificate.
    pub fn validity(&self) -> Vec<CertificateValidity> {
        self.0.as_ref().map(tls::Tls::validity).unwrap_or_default()
    }

    /// Whether TLS clients are accepted but no certificate can be presented.
    pub fn lack_any(&self) -> bool {
        self.0.as_ref().is_some_and(|tls| tls.validity().is_empty())
    }

    /// Whether this host has no matching certificate, and none is pending.
    pub fn lacks(&self, host: &str) -> bool {
        self.0.as_ref().is_some_and(|tls| tls.lacks(host))
    }

    /// Whether this host has a certificate from a file or an upload.
    pub fn is_given(&self, host: &str) -> bool {
        self.0.as_ref().is_some_and(|tls| tls.is_given(host))
    }

    /// Whether such a certificate is valid, and does not end soon.
    pub fn is_given_for_long(&self, host: &str) -> bool {
        self.0.as_ref().is_some_and(|tls| tls.is_given_for_long(host))
    }

    /// Reads the `named` files, or the previous ones for `None`. If all are valid, the returned change applies them to
    /// new connections. Without managed certificates an empty list changes nothing, because the listener stays until a
    /// restart.
    pub fn read(&self, named: Option<Vec<CertificateSettings>>) -> Result<Change, CertificateError> {
        match &self.0 {
            Some(tls) if tls.is_managed() || named.as_ref().is_none_or(|named| !named.is_empty()) => {
                Ok(Box::new(tls.read(named)?))
            }
            _ => Ok(Box::new(|| ())),
        }
    }
}
