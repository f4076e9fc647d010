//! Certificate selection by SNI (RFC 6066 section 3).

use std::{
    collections::HashMap,
    fmt,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::{Mutex, RwLock};
use rustls::{
    crypto::{CryptoProvider, aws_lc_rs},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use starling_base::{
    pem::{self, PemError},
    watched::FileVersions,
};
use starling_proto::HostPattern;

use super::managed::{self, Managed, Slot};
use crate::settings::CertificateSettings;

/// In seconds.
const DAY: i64 = 86_400;
/// Warn this many days before expiry. Automatic renewal normally happens at 30.
const EXPIRES_SOON_DAYS: i64 = 14;
/// The files are checked for changes at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a certificate cannot be used. Every message names the file.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A listener for TLS was set, and no certificate.
    #[error("HTTPS needs at least one certificate and its key")]
    None,
    /// A file has no usable PEM content.
    #[error("{} {source}", file.display())]
    Read { file: PathBuf, source: PemError },
    /// The file holds no X.509 server certificate.
    #[error("{} holds no usable certificate: {reason}", file.display())]
    Malformed { file: PathBuf, reason: String },
    /// The file holds no supported key.
    #[error("{} holds no usable key: {reason}", file.display())]
    MalformedKey { file: PathBuf, reason: String },
    /// The key belongs to another certificate.
    #[error("the key in {} fits no certificate in {}: {source}", key_file.display(), cert_file.display())]
    Key { key_file: PathBuf, cert_file: PathBuf, source: rustls::Error },
}

/// One certificate with its key and the names it is for.
pub(crate) struct Certificate {
    key: Arc<CertifiedKey>,
    /// Lower case; `*.example.org` is a wildcard.
    names: Vec<String>,
    /// From when and until when it is valid, in seconds of Unix time.
    valid: Range<i64>,
}

impl Certificate {
    fn load(settings: &CertificateSettings, provider: &CryptoProvider) -> Result<Self, CertificateError> {
        let CertificateSettings { cert_file, key_file } = settings;
        let found = pem::certificates(cert_file).map_err(unreadable(cert_file))?;
        let key = pem::key(key_file).map_err(unreadable(key_file))?;
        Self::new(settings, found, key, provider)
    }

    /// Parses a chain and its key from `text`, the content of `file`.
    pub(super) fn read(file: &Path, text: &str, provider: &CryptoProvider) -> Result<Self, CertificateError> {
        let found = pem::certificates_in(text.into()).map_err(unreadable(file))?;
        let key = pem::key_in(text.into()).map_err(unreadable(file))?;
        let settings = CertificateSettings { cert_file: file.to_owned(), key_file: file.to_owned() };
        Self::new(&settings, found, key, provider)
    }

    fn new(
        CertificateSettings { cert_file, key_file }: &CertificateSettings,
        found: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<Self, CertificateError> {
        let malformed = |reason: String| CertificateError::Malformed { file: cert_file.clone(), reason };
        let key = provider.key_provider.load_private_key(key).map_err(|error| {
            let reason = match error {
                rustls::Error::General(text) => text,
                other => other.to_string(),
            };
            CertificateError::MalformedKey { file: key_file.clone(), reason }
        })?;
        let of_key = |source| CertificateError::Key {
            key_file: key_file.clone(),
            cert_file: cert_file.clone(),
            source,
        };
        let mut problem = None;
        // The leaf is the certificate that matches the key, in any position.
        for at in 0..found.len() {
            let certified = CertifiedKey::new(in_order(&found, at), Arc::clone(&key));
            match certified.keys_match() {
                Ok(()) | Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::Unknown)) => {
                    let leaf = &certified.cert[0];
                    let parsed = webpki::EndEntityCert::try_from(leaf)
                        .map_err(|error| malformed(error.to_string()))?;
                    let names = parsed.valid_dns_names().map(str::to_ascii_lowercase).collect();
                    let (_, dated) = x509_parser::parse_x509_certificate(leaf)
                        .map_err(|error| malformed(error.to_string()))?;
                    let validity = dated.validity();
                    let valid = validity.not_before.timestamp()..validity.not_after.timestamp();
                    return Ok(Self { key: Arc::new(certified), names, valid });
                }
                Err(error) => problem = Some(error),
            }
        }
        let is_old =
            |der| matches!(webpki::EndEntityCert::try_from(der), Err(webpki::Error::UnsupportedCertVersion));
        match found.iter().any(is_old) {
            true => {
                Err(malformed("clients need X.509 version 3, with the hosts in subjectAltName".to_owned()))
            }
            false => Err(of_key(problem.unwrap_or(rustls::Error::NoCertificatesPresented))),
        }
    }

    /// A warning if the certificate is outside its validity period or expires soon.
    fn warning(&self, now: i64) -> Option<String> {
        let left = self.valid.end - now;
        // A short-lived certificate is renewed within its last third.
        let soon = (EXPIRES_SOON_DAYS * DAY).min((self.valid.end - self.valid.start) / 4);
        match () {
            () if now < self.valid.start => Some("is not valid yet".to_owned()),
            () if now >= self.valid.end => Some("has expired".to_owned()),
            () if left < soon => Some(format!("expires in {} days", left / DAY)),
            () => None,
        }
    }

    /// The expiry, in Unix seconds.
    pub(super) fn ends(&self) -> i64 {
        self.valid.end
    }

    /// Why no client would accept the certificate.
    pub(super) fn unfitness(&self) -> Option<String> {
        match () {
            () if now() >= self.valid.end => Some("the certificate has expired".to_owned()),
            () if self.names.is_empty() => Some("the certificate names no host".to_owned()),
            () => None,
        }
    }

    /// Whether the certificate is for this host.
    pub(crate) fn covers(&self, host: &str) -> bool {
        self.names.iter().any(|name| HostPattern(name).certifies(host))
    }
}

fn unreadable(file: &Path) -> impl FnOnce(PemError) -> CertificateError {
    let file = file.to_owned();
    move |source| CertificateError::Read { file, source }
}

/// Orders the chain from `leaf` up through its issuers, because not all clients sort it.
fn in_order(found: &[CertificateDer<'static>], leaf: usize) -> Vec<CertificateDer<'static>> {
    let parsed: Vec<_> = found.iter().map(|der| webpki::EndEntityCert::try_from(der).ok()).collect();
    let mut order = vec![leaf];
    while let Some(last) = parsed[order[order.len() - 1]].as_ref()
        && let Some(next) = (0..found.len()).find(|at| {
            !order.contains(at)
                && parsed[*at].as_ref().is_some_and(|signer| signer.subject() == last.issuer())
        })
    {
        order.push(next);
    }
    // Keep unrelated certificates in file order, since they may be intentional.
    let rest: Vec<_> = (0..found.len()).filter(|at| !order.contains(at)).collect();
    order.into_iter().chain(rest).map(|at| found[at].clone()).collect()
}

/// Whether a pair can be served.
pub fn check(settings: &CertificateSettings) -> Result<(), CertificateError> {
    Certificate::load(settings, &aws_lc_rs::default_provider()).map(drop)
}

/// The validity period of a certificate in use.
#[derive(Clone, Debug)]
pub struct Validity {
    pub file: PathBuf,
    /// Lower case; `*.example.org` is a wildcard.
    pub names: Vec<String>,
    /// In Unix seconds.
    pub begins: i64,
    /// In Unix seconds.
    pub ends: i64,
    /// A validity warning, phrased to follow the certificate's name.
    pub warning: Option<String>,
}

/// Certificates, by name.
#[derive(Default)]
pub(super) struct Loaded {
    /// Each with its file, in the order in which they were named.
    pub all: Vec<(PathBuf, Arc<Certificate>)>,
    by_name: HashMap<String, Arc<Certificate>>,
    /// The first certificate.
    pub default: Option<Arc<Certificate>>,
}

impl Loaded {
    fn load(settings: &[CertificateSettings], provider: &CryptoProvider) -> Result<Self, CertificateError> {
        let mut all = Vec::new();
        for settings in settings {
            let certificate = Arc::new(Certificate::load(settings, provider)?);
            if let Some(warning) = certificate.warning(now()) {
                let file = settings.cert_file.display();
                tracing::warn!(%file, names = ?certificate.names, "a certificate {warning}");
            }
            all.push((settings.cert_file.clone(), certificate));
        }
        Ok(Self::new(all))
    }

    pub(super) fn new(all: Vec<(PathBuf, Arc<Certificate>)>) -> Self {
        let mut by_name = HashMap::new();
        for (_, certificate) in &all {
            for name in &certificate.names {
                // The first certificate for a name wins.
                by_name.entry(name.clone()).or_insert_with(|| certificate.clone());
            }
        }
        Self { by_name, default: all.first().map(|(_, first)| first.clone()), all }
    }

    pub(super) fn of(&self, name: &str) -> Option<&Arc<Certificate>> {
        self.by_name.get(name).or_else(|| self.by_name.get(&HostPattern::wildcard_over(name)?))
    }
}

/// The files of the certificates, as they were when they were last read.
#[derive(Debug)]
struct Files {
    pairs: Vec<CertificateSettings>,
    versions: FileVersions,
    checked: Instant,
}

impl Files {
    fn of(pairs: Vec<CertificateSettings>) -> Self {
        let versions = FileVersions::of(pairs.iter().flat_map(|pair| [&pair.cert_file, &pair.key_file]));
        Self { pairs, versions, checked: Instant::now() }
    }
}

/// Chooses a certificate; the set can be loaded again while it is in use.
pub(crate) struct CertificateResolver {
    files: Mutex<Files>,
    provider: Arc<CryptoProvider>,
    loaded: RwLock<Arc<Loaded>>,
    /// Certificates set at run time; `None` if only files are used.
    managed: Option<Arc<Managed>>,
}

/// In seconds of Unix time.
fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

impl CertificateResolver {
    pub(crate) fn load(
        settings: Vec<CertificateSettings>,
        managed: Option<Arc<Managed>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, CertificateError> {
        let files = Files::of(settings);
        let loaded = Loaded::load(&files.pairs, &provider)?;
        if loaded.all.is_empty() && !managed.as_ref().is_some_and(|managed| managed.suffices()) {
            return Err(CertificateError::None);
        }
        let loaded = RwLock::new(Arc::new(loaded));
        Ok(Self { files: Mutex::new(files), provider, loaded, managed })
    }

    /// Reads the given files, or the previous ones again. Calling the result applies them.
    pub(crate) fn read(
        self: Arc<Self>,
        named: Option<Vec<CertificateSettings>>,
    ) -> Result<impl FnOnce() + Send, CertificateError> {
        let named = Files::of(named.unwrap_or_else(|| self.files.lock().pairs.clone()));
        let loaded = Arc::new(Loaded::load(&named.pairs, &self.provider)?);
        Ok(move || {
            let mut files = self.files.lock();
            *files = named;
            *self.loaded.write() = loaded;
        })
    }

    /// Reads files again that were renewed. A failure only causes a warning, because a certificate and its key are not written
    /// at the same moment.
    fn take_up_changes(&self) {
        let is_due = |files: &Files| files.checked.elapsed() >= CHECK_INTERVAL;
        let Some(mut files) = self.files.try_lock().filter(|files| is_due(files)) else { return };
        let present = Files::of(files.pairs.clone());
        if std::mem::replace(&mut *files, present).versions == files.versions {
            return;
        }
        match Loaded::load(&files.pairs, &self.provider) {
            Ok(loaded) => {
                *self.loaded.write() = Arc::new(loaded);
                tracing::info!("changed certificate files are in use");
            }
            Err(error) => {
                tracing::warn!(%error, "a certificate file has changed and cannot be used, so the previous certificates stay in use")
            }
        }
    }

    /// The validity period of each certificate.
    pub(crate) fn validity(&self) -> Vec<Validity> {
        self.take_up_changes();
        let (loaded, now) = (Arc::clone(&self.loaded.read()), now());
        let of = |(file, certificate): (PathBuf, Arc<Certificate>)| Validity {
            file,
            names: certificate.names.clone(),
            begins: certificate.valid.start,
            ends: certificate.valid.end,
            warning: certificate.warning(now),
        };
        let managed = self.managed.iter().flat_map(|managed| managed.all());
        loaded.all.iter().cloned().chain(managed).map(of).collect()
    }

    /// Whether it can do without files.
    pub(crate) fn is_managed(&self) -> bool {
        self.managed.as_ref().is_some_and(|managed| managed.suffices())
    }

    /// Whether there is no certificate for this host, and none is to come.
    pub(crate) fn lacks(&self, host: &str) -> bool {
        let is_managed = || self.managed.as_ref().is_some_and(|managed| managed.of(host).is_some());
        !self.is_given(host) && !is_managed()
    }

    /// Whether this host has a certificate from a file or an upload.
    pub(crate) fn is_given(&self, host: &str) -> bool {
        self.given(host).next().is_some()
    }

    /// Whether such a certificate is valid, and does not end soon.
    pub(crate) fn is_given_for_long(&self, host: &str) -> bool {
        self.given(host).any(|certificate| certificate.warning(now()).is_none())
    }

    fn given(&self, host: &str) -> impl Iterator<Item = Arc<Certificate>> {
        let of_file = self.loaded.read().of(host).cloned();
        of_file
            .into_iter()
            .chain(self.managed.iter().filter_map(move |managed| managed.uploaded().of(host).cloned()))
    }

    /// The managed certificates, if handshakes may demand one.
    pub(super) fn on_demand(&self) -> Option<&Managed> {
        self.managed.as_deref().filter(|managed| managed.takes_demands())
    }

    /// Selects by name, preferring files, then uploads, then ACME, but any valid certificate to an expired one. Falls back to
    /// the first file's certificate, unless the name's own is pending: a wrong one would only mislead.
    pub(crate) fn choose(&self, name: Option<&str>) -> Option<Arc<Certificate>> {
        let managed = self.managed.as_ref();
        let slot = name.and_then(|name| managed?.of(name));
        let ordered = match &slot {
            Some(Slot::Certificate(certificate)) => Some(Arc::clone(certificate)),
            _ => None,
        };
        let now = now();
        let own = name.into_iter().flat_map(|name| self.given(name)).chain(ordered);
        match own.min_by_key(|certificate| certificate.ends() <= now) {
            None if slot.is_none() => {
                let of_file = self.loaded.read().default.clone();
                of_file.or_else(|| managed?.uploaded().default.clone()).or_else(|| managed?.any())
            }
            own => own,
        }
    }
}

impl fmt::Debug for CertificateResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateResolver").field("files", &self.files).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let Some(managed) = &self.managed
            && managed::is_challenge(&hello)
        {
            return managed.answer(hello.server_name()?);
        }
        self.take_up_changes();
        let chosen = self.choose(hello.server_name());
        if let (None, Some(managed)) = (&chosen, &self.managed) {
            managed.refused.increment();
        }
        chosen.map(|certificate| Arc::clone(&certificate.key))
    }
}
