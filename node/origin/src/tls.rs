//! TLS to origins: SNI and certificate verification.
//!
//! The SNI name is the requested host. Virtual-host servers choose the certificate by it, and reject a request whose
//! `Host` differs (421, RFC 9110 section 15.5.20).

use super::{
    BoxError,
    error::PoolError,
    settings::{HttpVersion, PoolSettings, Sni},
    target::OriginUrl,
};
use http::uri;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
    client::{
        WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, aws_lc_rs},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use starling_base::pem;
use starling_proto::Authority;
use std::{
    io,
    net::IpAddr,
    path::Path,
    sync::{Arc, LazyLock, OnceLock},
};
use tokio_rustls::TlsConnector;
use tracing::warn;

/// The system's roots, read once: there may be hundreds, and every pool trusts them.
pub(super) static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        warn!(%error, "a system certificate store could not be read");
    }
    roots.add_parsable_certificates(found.certs);
    Arc::new(roots)
});

pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

/// A pool's trust anchors and its client certificate.
pub(super) struct Trust {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    /// The operator's certificates, which may be those of the origins themselves.
    listed: Arc<[CertificateDer<'static>]>,
    is_verified: bool,
    client: Option<Arc<SingleCertAndKey>>,
}

/// TLS with one origin.
pub(super) struct Tls {
    config: ConfigBuilder<ClientConfig, WantsClientCert>,
    client: Option<Arc<SingleCertAndKey>>,
    /// Without HTTP/2, and with it. They are made on first use, because their session cache takes more memory than all the rest
    /// of a service.
    connectors: OnceLock<[TlsConnector; 2]>,
    version: HttpVersion,
    /// The name in the origin's URL.
    own: ServerName<'static>,
    /// The name for all requests; none when it is that of each request's `Host`.
    fixed: Option<ServerName<'static>>,
}

impl Trust {
    /// Reads the operator's certificates.
    pub(super) fn new(settings: &PoolSettings) -> Result<Self, PoolError> {
        let provider = PROVIDER.clone();
        let mut roots = SYSTEM_ROOTS.clone();
        let mut listed = Vec::new();
        if !settings.tls_verify {
            warn!("certificates of origins are not verified (tls_verify = false)");
        } else if let Some(path) = &settings.ca_file {
            listed = read_file(path, Arc::make_mut(&mut roots))?;
        }
        let client = settings
            .client_cert_file
            .as_ref()
            .map(|chain| client_certificate(chain, settings.client_key_file.as_ref().unwrap_or(chain)));
        Ok(Self {
            provider,
            roots,
            listed: listed.into(),
            is_verified: settings.tls_verify,
            client: client.transpose()?,
        })
    }
}

impl Tls {
    pub(super) fn new(
        place: &OriginUrl,
        host_header: Option<&uri::Authority>,
        settings: &PoolSettings,
        trust: &Trust,
    ) -> Result<Self, PoolError> {
        let own = name(&place.host).ok_or_else(|| PoolError::Url(place.host.clone()))?;
        let fixed = match (&settings.sni, host_header) {
            (Sni::Name(text), _) => Some(name(text).ok_or_else(|| PoolError::Sni(text.clone()))?),
            (Sni::Origin, _) => Some(own.clone()),
            (Sni::Host, Some(host)) => {
                let text = Authority::split(host.host()).unbracketed_host();
                Some(name(text).ok_or_else(|| PoolError::HostHeader(text.to_owned()))?)
            }
            (Sni::Host, None) => None,
        };
        let verifier = Verifier {
            provider: trust.provider.clone(),
            roots: trust.roots.clone(),
            listed: trust.listed.clone(),
            // The URL's name is valid too, because the operator configured it.
            also: fixed.is_none().then(|| own.clone()),
            is_verified: trust.is_verified,
        };
        let config = ClientConfig::builder_with_provider(trust.provider.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Self {
            config,
            client: trust.client.clone(),
            connectors: OnceLock::new(),
            version: settings.http_version,
            own,
            fixed,
        })
    }

    /// The connector for HTTP/1.1 alone, or the one that prefers HTTP/2.
    pub(super) fn connector(&self, is_http1_only: bool) -> &TlsConnector {
        let [http1, both] = self.connectors.get_or_init(|| {
            let mut http1 = match &self.client {
                Some(client) => self.config.clone().with_client_cert_resolver(Arc::clone(client) as _),
                None => self.config.clone().with_no_client_auth(),
            };
            http1.alpn_protocols = vec![b"http/1.1".to_vec()];
            let mut both = http1.clone();
            both.alpn_protocols.insert(0, b"h2".to_vec());
            [http1, both].map(|config| TlsConnector::from(Arc::new(config)))
        });
        if is_http1_only || self.version == HttpVersion::Http1 { http1 } else { both }
    }

    /// The SNI name for a request with this `Host`.
    pub(super) fn name(&self, host: &str) -> ServerName<'static> {
        if let Some(fixed) = &self.fixed {
            return fixed.clone();
        }
        // SNI does not allow IP addresses (RFC 6066 section 3).
        let host = Authority::split(host).unbracketed_host();
        let named = if host.parse::<IpAddr>().is_ok() { None } else { name(host) };
        named.unwrap_or_else(|| self.own.clone())
    }

    /// The fallback SNI name if the server rejects `name`, unless the operator set that name.
    pub(super) fn instead_of(&self, name: &ServerName<'static>) -> Option<&ServerName<'static>> {
        (self.fixed.is_none() && *name != self.own).then_some(&self.own)
    }
}

fn name(text: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(text.to_owned()).ok()
}

fn read_file(path: &Path, roots: &mut RootCertStore) -> Result<Vec<CertificateDer<'static>>, PoolError> {
    let failed = |why: String| PoolError::CaFile { path: path.display().to_string(), why };
    let found = pem::certificates(path).map_err(|e| failed(e.to_string()))?;
    for certificate in &found {
        roots.add(certificate.clone()).map_err(|e| failed(e.to_string()))?;
    }
    Ok(found)
}

fn client_certificate(chain: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, PoolError> {
    let failed =
        |path: &Path, why: String| PoolError::ClientCertificate { path: path.display().to_string(), why };
    let certificates = pem::certificates(chain).map_err(|error| failed(chain, error.to_string()))?;
    let secret = pem::key(key).map_err(|error| failed(key, error.to_string()))?;
    let pair = CertifiedKey::from_der(certificates, secret, &PROVIDER)
        .map_err(|error| failed(key, error.to_string()))?;
    Ok(Arc::new(pair.into()))
}

/// Explains a handshake failure in terms of the operator's settings.
pub(super) fn explain(error: io::Error) -> BoxError {
    let found = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let Some(Error::InvalidCertificate(wrong)) = found else { return error.into() };
    match wrong {
        CertificateError::UnknownIssuer => {
            "neither the system nor `ca_file` trusts the issuer of the origin's certificate".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // They come as `DnsName("localhost")`.
            let bare = |name: &String| name.split('"').nth(1).unwrap_or(name).to_owned();
            let presented: Vec<_> = presented.iter().map(bare).collect();
            let (expected, presented) = (expected.to_str(), presented.join(", "));
            format!("the origin's certificate is not for {expected} but for [{presented}] (see `sni`)").into()
        }
        _ => error.into(),
    }
}

/// Whether a certificate's only fault is being a CA, like those from `openssl req -x509`.
fn is_ca(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    // The validity period is checked before this error.
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Whether a certificate has no subject alternative names.
fn is_nameless(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty()
    )
}

#[derive(Debug)]
pub(super) struct Verifier {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    listed: Arc<[CertificateDer<'static>]>,
    /// A name that is accepted besides the SNI name.
    also: Option<ServerName<'static>>,
    /// Whether the certificate is verified. The peer must hold its key in any case.
    is_verified: bool,
}

impl Verifier {
    pub(super) fn of_key_only() -> Self {
        Self {
            provider: PROVIDER.clone(),
            roots: SYSTEM_ROOTS.clone(),
            listed: Arc::default(),
            also: None,
            is_verified: false,
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.is_verified {
            return Ok(ServerCertVerified::assertion());
        }
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        // The operator may have pinned this exact certificate.
        let is_listed = self.listed.iter().any(|listed| listed == end_entity);
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)
            .or_else(|error| if is_listed && is_ca(&error) { Ok(()) } else { Err(error) })?;
        let named = verify_server_name(&certificate, server_name).or_else(|error| match &self.also {
            Some(also) => verify_server_name(&certificate, also).map_err(|_| error),
            None => Err(error),
        });
        match named {
            Err(error) if !(is_listed && is_nameless(&error)) => Err(error),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
