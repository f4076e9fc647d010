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
use parking_lot::Mutex;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, aws_lc_rs},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use starling_base::{pem, watched::Watched};
use starling_proto::Authority;
use std::{
    io,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, LazyLock},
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

/// A pool's trust anchors and its client certificate. A new connection takes up files that have changed.
pub(super) struct Trust {
    ca: Option<Pem>,
    /// The chain and its key.
    client: Option<(Pem, Pem)>,
    is_verified: bool,
    material: Watched<Material>,
}

struct Material {
    roots: Arc<RootCertStore>,
    /// The operator's certificates, which may be those of the origins themselves.
    listed: Arc<[CertificateDer<'static>]>,
    client: Option<Arc<SingleCertAndKey>>,
}

/// Where a certificate or key stands.
#[derive(Clone)]
enum Pem {
    File(PathBuf),
    Text { key: &'static str, text: String },
}

/// TLS with one origin.
pub(super) struct Tls {
    trust: Arc<Trust>,
    /// They are made on first use, because their session cache takes more memory than all the rest of a service.
    connectors: Mutex<Option<Connectors>>,
    version: HttpVersion,
    /// The name in the origin's URL.
    own: ServerName<'static>,
    /// The name for all requests; none when it is that of each request's `Host`.
    fixed: Option<ServerName<'static>>,
}

struct Connectors {
    made_of: Arc<Material>,
    http1: TlsConnector,
    /// It prefers HTTP/2.
    both: TlsConnector,
}

impl Trust {
    /// Reads the operator's certificates.
    pub(super) fn new(settings: &PoolSettings) -> Result<Self, PoolError> {
        let mut ca = Pem::of("origin.ca", settings.ca.as_deref(), &settings.ca_file);
        if !settings.tls_verify {
            warn!("certificates of origins are not verified (tls_verify = false)");
            ca = None;
        }
        let chain =
            Pem::of("origin.client_cert", settings.client_cert.as_deref(), &settings.client_cert_file);
        let key_text = settings.client_key.as_ref().map(|key| &*key.0);
        let key = Pem::of("origin.client_key", key_text, &settings.client_key_file);
        let files = [&ca, &chain, &key].into_iter().flatten().filter_map(Pem::file).collect();
        let client = chain.map(|chain| (chain.clone(), key.unwrap_or(chain)));
        let trust = Self { ca, client, is_verified: settings.tls_verify, material: Watched::new(files) };
        trust.material()?;
        Ok(trust)
    }

    fn material(&self) -> Result<Arc<Material>, PoolError> {
        self.material.get(|| {
            let mut roots = SYSTEM_ROOTS.clone();
            let listed = self.ca.as_ref().map(|ca| add_roots(ca, Arc::make_mut(&mut roots))).transpose()?;
            let client =
                self.client.as_ref().map(|(chain, key)| client_certificate(chain, key)).transpose()?;
            Ok(Material { roots, listed: listed.unwrap_or_default().into(), client })
        })
    }
}

impl Pem {
    fn of(key: &'static str, text: Option<&str>, file: &Option<PathBuf>) -> Option<Self> {
        text.map(|text| Self::Text { key, text: text.to_owned() }).or_else(|| file.clone().map(Self::File))
    }

    fn file(&self) -> Option<PathBuf> {
        if let Self::File(file) = self { Some(file.clone()) } else { None }
    }

    /// How an error names it.
    fn name(&self) -> String {
        match self {
            Self::File(file) => file.display().to_string(),
            Self::Text { key, .. } => (*key).to_owned(),
        }
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, pem::PemError> {
        match self {
            Self::File(file) => pem::certificates(file),
            Self::Text { text, .. } => pem::certificates_in(text.clone().into()),
        }
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, pem::PemError> {
        match self {
            Self::File(file) => pem::key(file),
            Self::Text { text, .. } => pem::key_in(text.clone().into()),
        }
    }
}

impl Tls {
    pub(super) fn new(
        place: &OriginUrl,
        host_header: Option<&uri::Authority>,
        settings: &PoolSettings,
        trust: &Arc<Trust>,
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
        let trust = Arc::clone(trust);
        Ok(Self { trust, connectors: Mutex::default(), version: settings.http_version, own, fixed })
    }

    /// The connector for HTTP/1.1 alone, or the one that prefers HTTP/2.
    pub(super) fn connector(&self, is_http1_only: bool) -> Result<TlsConnector, PoolError> {
        let material = self.trust.material()?;
        let mut known = self.connectors.lock();
        // A session that is resumed would keep the former client certificate.
        let connectors = match known.take() {
            Some(connectors) if Arc::ptr_eq(&connectors.made_of, &material) => connectors,
            _ => self.connectors_of(material)?,
        };
        let Connectors { http1, both, .. } = known.insert(connectors);
        Ok(if is_http1_only || self.version == HttpVersion::Http1 { http1.clone() } else { both.clone() })
    }

    fn connectors_of(&self, material: Arc<Material>) -> Result<Connectors, PoolError> {
        let verifier = Verifier {
            provider: PROVIDER.clone(),
            roots: material.roots.clone(),
            listed: material.listed.clone(),
            // The URL's name is valid too, because the operator configured it.
            also: self.fixed.is_none().then(|| self.own.clone()),
            is_verified: self.trust.is_verified,
        };
        let config = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut http1 = match &material.client {
            Some(client) => config.with_client_cert_resolver(Arc::clone(client) as _),
            None => config.with_no_client_auth(),
        };
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        let mut both = http1.clone();
        both.alpn_protocols.insert(0, b"h2".to_vec());
        Ok(Connectors { made_of: material, http1: Arc::new(http1).into(), both: Arc::new(both).into() })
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

fn add_roots(ca: &Pem, roots: &mut RootCertStore) -> Result<Vec<CertificateDer<'static>>, PoolError> {
    let failed = |why: String| PoolError::CaFile { path: ca.name(), why };
    let found = ca.certificates().map_err(|e| failed(e.to_string()))?;
    for certificate in &found {
        roots.add(certificate.clone()).map_err(|e| failed(e.to_string()))?;
    }
    Ok(found)
}

fn client_certificate(chain: &Pem, key: &Pem) -> Result<Arc<SingleCertAndKey>, PoolError> {
    let failed = |pem: &Pem, why: String| PoolError::ClientCertificate { path: pem.name(), why };
    let certificates = chain.certificates().map_err(|error| failed(chain, error.to_string()))?;
    let secret = key.key().map_err(|error| failed(key, error.to_string()))?;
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
