//! Certificates set at run time: ACME ones for one name each, and uploaded ones for all their names. Also responds to
//! TLS-ALPN challenges (RFC 8737).

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, RwLock};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::{
    crypto::{CryptoProvider, aws_lc_rs},
    server::ClientHello,
    sign::CertifiedKey,
};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use starling_base::metrics::Counter;
use starling_proto::HostPattern;
use tokio::sync::{mpsc, oneshot};

use super::certificates::{Certificate, CertificateError, Loaded};

/// The ALPN protocol that only ACME validators offer.
pub(super) const CHALLENGE: &[u8] = b"acme-tls/1";

/// Demands that may wait to be taken. Further handshakes go on without a certificate.
const DEMANDS_MAX: usize = 256;

/// A handshake that waits for the certificate of its name. Dropping the demand lets it go on.
pub struct Demand {
    pub name: String,
    _handshake: oneshot::Sender<()>,
}

/// Certificates that can change while the front is serving.
pub struct Managed {
    provider: CryptoProvider,
    suffices: bool,
    uploaded: RwLock<Arc<Loaded>>,
    /// Serialises changes to the uploaded set.
    uploading: Mutex<()>,
    certificates: RwLock<BTreeMap<String, Option<ManagedCertificate>>>,
    answers: RwLock<HashMap<String, Arc<CertifiedKey>>>,
    /// Managed names that have a certificate of the operator meanwhile.
    bridged: RwLock<BTreeSet<String>>,
    demands: OnceLock<mpsc::Sender<Demand>>,
    /// Handshakes that were refused because no certificate was there for their name.
    pub(super) refused: Counter,
}

struct ManagedCertificate {
    file: PathBuf,
    certificate: Arc<Certificate>,
}

/// The state of a managed name.
pub(super) enum Slot {
    Certificate(Arc<Certificate>),
    /// The certificate is pending.
    Awaited,
}

impl Default for Managed {
    fn default() -> Self {
        Self::new(true)
    }
}

impl fmt::Debug for Managed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.certificates.read().keys()).finish()
    }
}

impl Managed {
    /// Starts empty. `suffices` means that the front needs no certificate files.
    pub fn new(suffices: bool) -> Self {
        Self {
            provider: aws_lc_rs::default_provider(),
            suffices,
            uploaded: RwLock::default(),
            uploading: Mutex::default(),
            certificates: RwLock::default(),
            answers: RwLock::default(),
            bridged: RwLock::default(),
            demands: OnceLock::new(),
            refused: Counter::default(),
        }
    }

    /// Replaces the set of managed names. Handshakes for a name are refused until it has a certificate.
    pub fn expect(&self, names: &BTreeSet<String>) {
        let mut certificates = self.certificates.write();
        certificates.retain(|name, _| names.contains(name));
        for name in names {
            certificates.entry(name.clone()).or_default();
        }
    }

    /// Replaces the set of managed names that have a file or an upload until their own certificate is there.
    pub fn bridge(&self, names: BTreeSet<String>) {
        *self.bridged.write() = names;
    }

    /// Makes each handshake over TCP for a name without a certificate a [`Demand`]. Only the first caller gets them.
    pub fn demands(&self) -> mpsc::Receiver<Demand> {
        let (sender, demands) = mpsc::channel(DEMANDS_MAX);
        self.demands.get_or_init(|| sender);
        demands
    }

    pub(super) fn takes_demands(&self) -> bool {
        self.demands.get().is_some()
    }

    /// Waits until the name has a certificate, or is known to get none.
    pub(super) async fn demand(&self, name: String) {
        let (_handshake, settled) = oneshot::channel();
        if self.demands.get().is_some_and(|demands| demands.try_send(Demand { name, _handshake }).is_ok()) {
            let _ = settled.await;
        }
    }

    /// Installs the chain and key in `text`, the content of `file`. Changes nothing if they are unusable for the name.
    pub fn show(&self, name: &str, file: &Path, text: &str) -> Result<(), CertificateError> {
        let certificate = Certificate::read(file, text, &self.provider)?;
        if !certificate.covers(name) {
            let reason = format!("the certificate is not for {name}");
            return Err(CertificateError::Malformed { file: file.to_owned(), reason });
        }
        let one = ManagedCertificate { file: file.to_owned(), certificate: Arc::new(certificate) };
        if let Some(place) = self.certificates.write().get_mut(name) {
            *place = Some(one);
        }
        Ok(())
    }

    /// Checks that a chain and key are usable now. Errors name `file`.
    pub fn check(&self, file: &Path, text: &str) -> Result<(), CertificateError> {
        let reason = Certificate::read(file, text, &self.provider)?.unfitness();
        reason.map_or(Ok(()), |reason| Err(CertificateError::Malformed { file: file.to_owned(), reason }))
    }

    /// Installs uploaded certificates for all their names. Each text holds a chain and key, and replaces the previous
    /// content of its file. An empty text removes it. Returns the errors of unusable ones.
    pub fn set_uploaded(&self, files: &[(PathBuf, &str)]) -> Vec<CertificateError> {
        let _turn = self.uploading.lock();
        let (mut all, mut errors) = (HashMap::new(), Vec::new());
        all.extend(self.uploaded().all.iter().cloned());
        for (file, text) in files {
            if text.is_empty() {
                all.remove(file);
                continue;
            }
            match Certificate::read(file, text, &self.provider) {
                Ok(certificate) => drop(all.insert(file.clone(), Arc::new(certificate))),
                Err(error) => errors.push(error),
            }
        }
        let mut all: Vec<_> = all.into_iter().collect();
        // The latest expiry comes first, in the same order on every node.
        all.sort_by(|(one, a), (other, b)| b.ends().cmp(&a.ends()).then_with(|| one.cmp(other)));
        let loaded = Arc::new(Loaded::new(all));
        *self.uploaded.write() = loaded;
        errors
    }

    /// Sets the TLS-ALPN challenge digest for `name`. `None` removes it.
    pub fn set_answer(&self, name: &str, digest: Option<&[u8; 32]>) -> Result<(), rcgen::Error> {
        let answer = digest.map(|digest| self.certificate_of(name, digest)).transpose()?;
        let mut answers = self.answers.write();
        match answer {
            Some(answer) => answers.insert(name.to_owned(), answer),
            None => answers.remove(name),
        };
        Ok(())
    }

    /// Whether the certificate for this name is still to come.
    pub fn is_awaited(&self, name: &str) -> bool {
        matches!(self.of(name), Some(Slot::Awaited)) && !self.bridged.read().contains(name)
    }

    /// Handshakes that were refused because the certificate for their name is still to come.
    pub fn refused(&self) -> u64 {
        self.refused.get()
    }

    /// RFC 8737 section 3: self-signed, for the name alone, with the digest in an extension.
    fn certificate_of(&self, name: &str, digest: &[u8; 32]) -> Result<Arc<CertifiedKey>, rcgen::Error> {
        let mut params = CertificateParams::new(vec![name.to_owned()])?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let key = self.provider.key_provider.load_private_key(key).expect("it was made just now");
        Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
    }

    pub(super) fn of(&self, name: &str) -> Option<Slot> {
        let certificates = self.certificates.read();
        let wildcard = || certificates.get(&HostPattern::wildcard_over(name)?);
        match certificates.get(name).or_else(wildcard)? {
            Some(one) => Some(Slot::Certificate(Arc::clone(&one.certificate))),
            None => Some(Slot::Awaited),
        }
    }

    #[doc(hidden)]
    pub fn suffices(&self) -> bool {
        self.suffices
    }

    pub(super) fn uploaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.uploaded.read())
    }

    /// For a client that names no host.
    pub(super) fn any(&self) -> Option<Arc<Certificate>> {
        self.certificates.read().values().flatten().next().map(|one| Arc::clone(&one.certificate))
    }

    pub(super) fn all(&self) -> Vec<(PathBuf, Arc<Certificate>)> {
        let certificates = self.certificates.read();
        let ordered =
            certificates.values().flatten().map(|one| (one.file.clone(), Arc::clone(&one.certificate)));
        ordered.chain(self.uploaded().all.iter().cloned()).collect()
    }

    pub(super) fn answer(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        self.answers.read().get(name).cloned()
    }
}

/// Whether the client is an ACME validator, which offers only this protocol (RFC 8737 section 3).
pub(super) fn is_challenge(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.next() == Some(CHALLENGE) && offered.next().is_none())
}
