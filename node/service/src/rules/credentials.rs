//! The guards for JSON Web Tokens and client certificates: their keys, and what a request presents to them. The edge verifies that.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use http::{HeaderName, Uri, header::AUTHORIZATION};
use starling_base::{handler::client_chain, pem, text};
use starling_origin::{Access, Pool, PoolError, PoolSettings, forwarding::reads_as};
use starling_proto::{FieldList, settings::Section};
use starling_rules::{
    Condition,
    facts::{Fact, cookies},
};
use starling_signin::{certificate::Authorities, jwt::KeySet};

use super::{Protection, actions::pool_at, readings::Scene};
use crate::{Scheme, Service, types::Request};

/// The fields of RFC 9440. The node sends only the first, and no client may send either.
pub const CLIENT_CERT: HeaderName = HeaderName::from_static("client-cert");
pub(super) const CLIENT_CERT_CHAIN: HeaderName = HeaderName::from_static("client-cert-chain");

const SECRET_BYTES_MIN: usize = 16;
/// A handshake names no authority if their names are longer together, since its message has a limit. Clients then offer any certificate.
const NAMES_BYTES_MAX: usize = 16 << 10;

starling_proto::settings! {
    /// The request needs a valid [JSON Web Token](jwt.md), and gets 401 without one. Set one of `keys_url`, `keys` and `secret`.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Jwt {
        /// The claim `iss` is one of these. With `[]`, it is not checked.
        issuer: Vec<String> = text().list().required(),
        /// The claim `aud` has one of these. With `[]`, it is not checked.
        audience: Vec<String> = text().list().required(),
        /// The issuer publishes its keys at this URL, which its discovery document calls `jwks_uri`.
        keys_url: Option<Uri> = parsed("a URL").optional(),
        /// These are the issuer's public keys, in PEM or as a JWK Set.
        keys: Option<String> = text().secret().try_map(|text| KeySet::written(&text).map(|_| text)).optional(),
        /// The issuer signs with this shared secret, by HS256, HS384 or HS512.
        secret: Option<String> =
            text().secret().rule("a secret has at least 16 bytes", |secret| secret.len() >= SECRET_BYTES_MIN).optional(),
        /// This header has the token, with or without `Bearer`.
        header: Option<HeaderName> = header_name().optional().shown("`Authorization`, unless `cookie` is set"),
        /// This cookie has the token, if the request lacks `header`.
        cookie: Option<String> = text().optional(),
        pool: PoolSettings = internal(PoolSettings::default),
    }
    then Self::check;

    /// The request needs a [client certificate](client-certificates.md), and gets 403 without one. Set `ca` or `ca_file`.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ClientCert {
        /// This PEM text holds the certificates of the authorities that may issue client certificates.
        ca: Option<String> = text().secret().try_map(|text| authorities_in(&text).map(|_| text)).optional(),
        /// The authorities' certificates are read from this file, at each start and reload.
        ca_file: Option<PathBuf> = file().optional(),
        /// The origin gets the certificate in `Client-Cert`, and each certificate has its own objects in the
        /// cache. `false` has no effect if a rule reads `Client-Cert`.
        forward: bool = boolean().default(true),
    }
    then Self::check;
}

/// What a request presents to one guard.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credential {
    /// No other guard of this process has this number, nor has this guard after a change.
    guard: u64,
    /// It is empty if the request has none.
    pub bytes: Vec<u8>,
    /// Rules or the origin read who the visitor is, so the request is routed again after the check.
    pub identifies: bool,
}

pub struct TokenGuard {
    id: u64,
    pub keys: Keys,
}

pub enum Keys {
    Fixed(KeySet),
    Published(KeySource),
}

#[derive(Clone)]
pub struct KeySource {
    /// The service, or `*`. Services share no keys, since each has its own grant.
    pub service: Arc<str>,
    pub url: Uri,
    pub pool: Pool,
}

pub struct CertificateGuard {
    id: u64,
    pub authorities: Authorities,
    /// It holds for the hosts at which the rule may match some request.
    hosts: Condition,
}

impl Jwt {
    fn check(&mut self, section: &Section<'_>) {
        let sources = ["keys_url", "keys", "secret"].into_iter().filter(|key| section.is_set(key)).count();
        let message = "set exactly one of `keys_url`, `keys` and `secret`; the first is the `jwks_uri` in \
                       ISSUER/.well-known/openid-configuration";
        section.ensure(sources == 1, "keys_url", message);
        if let Some(url) = &self.keys_url {
            self.pool = pool_at(url, section, "keys_url");
        }
        if self.cookie.is_none() {
            self.header.get_or_insert(AUTHORIZATION);
        }
    }

    /// The token in a request's fields, or else in its cookies. Different ones are joined into one that fails, since the
    /// origin might read another than the guard.
    fn token_in<'a>(&self, fields: &'a FieldList, cookie_fields: &'a FieldList) -> Vec<u8> {
        let without_scheme = |value: &'a [u8]| match value.split_at_checked("bearer ".len()) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"bearer ") => token.trim_ascii_start(),
            _ => value,
        };
        let is_header = |name| self.header.as_ref().is_some_and(|header| reads_as(name, header.as_str()));
        let token =
            joined(fields.iter().filter(|(name, _)| is_header(name)).map(|(_, value)| without_scheme(value)));
        match &self.cookie {
            Some(wanted) if token.is_empty() => joined(
                cookies(cookie_fields).filter(|(name, _)| *name == wanted.as_bytes()).map(|(_, value)| value),
            ),
            _ => token,
        }
    }
}

fn joined<'a>(mut values: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let first = values.next().unwrap_or_default();
    values.find(|other| *other != first).map_or_else(|| first.to_vec(), |other| [first, b" ", other].concat())
}

impl ClientCert {
    fn check(&mut self, section: &Section<'_>) {
        let message = "set either `ca` or `ca_file`";
        section.ensure(section.is_set("ca") != section.is_set("ca_file"), "ca", message);
        let Some(file) = &self.ca_file else { return };
        let read = if section.allows_files() {
            text::read_configured(file).and_then(|text| authorities_in(&text).map(|_| text))
        } else {
            Err("rules of the whole mesh name no files: put its text into `ca`".to_owned())
        };
        self.ca = section.ok("ca_file", read);
    }
}

fn authorities_in(text: &str) -> Result<Authorities, String> {
    let certificates = pem::certificates_in(text.into()).map_err(|error| format!("the text {error}"))?;
    Authorities::new(certificates).ok_or_else(|| "the text holds a malformed certificate".to_owned())
}

fn next_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Relaxed)
}

impl TokenGuard {
    pub(super) fn new(service: &str, jwt: &Jwt, access: &Access) -> Result<Self, PoolError> {
        let keys = match (&jwt.keys_url, &jwt.keys, &jwt.secret) {
            (Some(url), ..) => {
                let pool = Pool::with_access(jwt.pool.clone(), &access.for_authenticator(&url.to_string()))?;
                Keys::Published(KeySource { service: service.into(), url: url.clone(), pool })
            }
            (_, Some(text), _) => Keys::Fixed(KeySet::written(text).unwrap_or_default()),
            (.., secret) => Keys::Fixed(KeySet::of_secret(secret.as_deref().unwrap_or_default().as_bytes())),
        };
        Ok(Self { id: next_id(), keys })
    }

    /// `all_cookies` is the request's `Cookie` as it came, if a rule has edited that.
    pub(super) fn credential(
        &self,
        jwt: &Jwt,
        fields: &FieldList,
        all_cookies: Option<&[u8]>,
        identifies: bool,
    ) -> Box<Credential> {
        let bytes = match all_cookies.filter(|_| jwt.cookie.is_some()) {
            Some(line) => jwt.token_in(fields, &FieldList::from_iter([("cookie", line)])),
            None => jwt.token_in(fields, fields),
        };
        Box::new(Credential { guard: self.id, bytes, identifies })
    }
}

impl CertificateGuard {
    pub(super) fn new(settings: &ClientCert, when: &Condition) -> Self {
        let authorities =
            settings.ca.as_deref().and_then(|text| authorities_in(text).ok()).unwrap_or_default();
        let hosts = when.relaxed_without_path(|fact| !matches!(fact, Fact::Host | Fact::Zone));
        Self { id: next_id(), authorities, hosts }
    }

    pub(super) fn credential(&self, fields: &FieldList, identifies: bool) -> Box<Credential> {
        let bytes = fields.get(client_chain::FIELD).unwrap_or_default().to_vec();
        Box::new(Credential { guard: self.id, bytes, identifies })
    }
}

impl Service {
    /// The names of the authorities whose certificates some request for this host may need; `None` if none needs one.
    pub fn client_authorities(&self, protection: &Protection, host: &str) -> Option<Vec<Vec<u8>>> {
        if !self.rules.has_certificate_guard {
            return None;
        }
        let nobody = ([0; 4], 0).into();
        let request =
            Request::get(Scheme::Https, host.to_owned(), "/".to_owned(), FieldList::default(), nobody);
        let scene = Scene::new(self, protection, None);
        let guards = self.rules.iter().filter_map(|(_, compiled)| compiled.certificate_guard.as_ref());
        let mut asking = guards.filter(|guard| scene.matches(&guard.hosts, &request, "/") != 0).peekable();
        asking.peek()?;
        let names = Vec::from_iter(asking.flat_map(|guard| &guard.authorities.names));
        let fits = names.iter().map(|name| name.len()).sum::<usize>() <= NAMES_BYTES_MAX;
        Some(if fits { names.into_iter().cloned().collect() } else { Vec::new() })
    }

    /// Where the issuers of its tokens publish their keys.
    pub fn key_sources(&self) -> impl Iterator<Item = &KeySource> {
        let rules = self.rules.has_token_guard.then(|| self.rules.iter()).into_iter().flatten();
        rules.filter_map(|(_, compiled)| match &compiled.token_guard.as_ref()?.keys {
            Keys::Published(source) => Some(source),
            Keys::Fixed(_) => None,
        })
    }
}
