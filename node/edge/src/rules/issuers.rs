//! The keys that the issuers of tokens publish.
//!
//! A node fetches them when a service gets the rule, regularly after that, and when a token names a key that it lacks. A failed fetch
//! changes nothing. The last keys are also kept on disk, for a start while the issuer is down.

use std::{
    collections::HashMap,
    net::Ipv4Addr,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared},
    stream,
};
use http::{Method, Uri, header};
use parking_lot::Mutex;
use starling_base::{identity::replace_secret, metrics::counters, problem::Problem, tasks::spawn_blocking};
use starling_origin::parsed::Request;
use starling_proto::FieldList;
use starling_service::{rules::credentials::KeySource, service::Services};
use starling_signin::jwt::KeySet;
use tokio::time::{Instant, timeout};

/// A key that its issuer has withdrawn works for at most this long.
const REFRESH_AFTER: Duration = Duration::from_secs(300);
/// Tokens with unknown keys cause at most one fetch in this time, since anybody can invent them. A failed fetch is repeated after it too.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Without any keys no token passes, so the node tries again sooner.
const RETRY_WITHOUT_KEYS_AFTER: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
const FETCHES_MAX: usize = 16;

counters! {
    pub struct IssuerCounters {}

    /// Requests for the [published keys](jwt.md#keys) of tokens.
    counter starling_jwt_key_fetches_total { fetches }
    /// Requests for the published keys of tokens that brought no keys.
    counter starling_jwt_key_fetch_failures_total { failures }
}

/// Whoever waits for it drives it. If all leave, the next round of [`Issuers::refresh`] completes it.
type Fetch = Shared<BoxFuture<'static, ()>>;

#[derive(Default)]
pub struct Issuers {
    all: Mutex<HashMap<Name, Arc<Issuer>>>,
    /// Without it, no keys are kept on disk.
    pub dir: OnceLock<PathBuf>,
    pub counters: Arc<IssuerCounters>,
}

/// A service and a URL.
type Name = (Arc<str>, Uri);

/// The sources of keys that the rules of all services name.
#[derive(Default)]
pub struct Needed(HashMap<Name, KeySource>);

impl Needed {
    pub fn by(services: &Services) -> Self {
        let sources = services.iter().flat_map(|service| service.key_sources());
        Self(sources.map(|source| (name_of(source), source.clone())).collect())
    }
}

#[derive(Default)]
pub struct Issuer {
    /// Grows whenever the keys change.
    version: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    keys: Option<Arc<KeySet>>,
    document: Vec<u8>,
    running: Option<Fetch>,
    /// When the last fetch began.
    fetched: Option<Instant>,
    /// When the last fetch for an unknown key began.
    demanded: Option<Instant>,
    /// Why the last fetch has failed.
    failure: Option<String>,
}

pub struct Published {
    pub keys: Arc<KeySet>,
    pub version: KeysVersion,
}

#[derive(Clone)]
pub struct KeysVersion {
    issuer: Arc<Issuer>,
    version: u64,
}

impl KeysVersion {
    pub fn is_current(&self) -> bool {
        self.issuer.version.load(Relaxed) == self.version
    }
}

impl Issuers {
    pub fn of(&self, source: &KeySource) -> Arc<Issuer> {
        Arc::clone(self.all.lock().entry(name_of(source)).or_default())
    }

    /// The fetch that may bring a key which a token names; `None` if none may begin yet.
    pub fn fetch_for_token(&self, issuer: &Arc<Issuer>, source: &KeySource) -> Option<Fetch> {
        let mut state = issuer.state.lock();
        let may_demand = state.keys.is_some() && state.demanded.is_none_or(|at| at.elapsed() >= RETRY_AFTER);
        if state.running.is_none() && (may_demand || state.is_due()) {
            if state.keys.is_some() {
                state.demanded = Some(Instant::now());
            }
            self.begin(issuer, &mut state, source);
        }
        state.running.clone()
    }

    /// Fetches the keys that are due, and forgets those that no service needs any more.
    pub async fn refresh(&self, Needed(needed): &Needed) {
        let unneeded = Vec::from_iter(self.all.lock().extract_if(|name, _| !needed.contains_key(name)));
        for (name, issuer) in unneeded {
            issuer.version.fetch_add(1, Relaxed);
            // The fetch holds its issuer.
            issuer.state.lock().running = None;
            if let Some(file) = self.file_of(&name) {
                drop(spawn_blocking(|| std::fs::remove_file(file)).await);
            }
        }

        let refresh = |source: &KeySource| {
            let issuer = self.of(source);
            let mut state = issuer.state.lock();
            if state.running.is_none() && state.is_due() {
                self.begin(&issuer, &mut state, source);
            }
            futures_util::future::OptionFuture::from(state.running.clone()).map(drop)
        };
        stream::iter(needed.values()).for_each_concurrent(FETCHES_MAX, refresh).await;
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        let all = self.all.lock();
        let problem = |((service, url), issuer): (&Name, &Arc<Issuer>)| {
            let state = issuer.state.lock();
            let why = state.failure.as_ref()?;
            let effect =
                if state.keys.is_some() { "the last ones stay in use" } else { "its tokens get 503" };
            let server = url.authority().map_or("", |authority| authority.as_str());
            let text = format!("the service {service} gets no keys from {server}, so {effect}: {why}");
            let remedy = "check the issuer, and `keys_url` in the rule with `jwt`";
            let problem = Problem::warning("TokenKeysUnavailable", text, remedy);
            Some(problem.failing_if(state.keys.is_none()).about("service", &**service))
        };
        all.iter().filter_map(problem).collect()
    }

    fn begin(&self, issuer: &Arc<Issuer>, state: &mut State, source: &KeySource) {
        let (issuer, counters) = (Arc::clone(issuer), Arc::clone(&self.counters));
        let (file, source) = (self.file_of(&name_of(source)), source.clone());
        let fetch = async move {
            counters.fetches.increment();
            let late = |_| Err(format!("it has not responded in {} seconds", TIMEOUT.as_secs()));
            let fetched = timeout(TIMEOUT, download(&source)).await.unwrap_or_else(late);
            let failure = issuer.conclude(fetched, file).await.err();
            if failure.is_some() {
                counters.failures.increment();
            }
            let mut state = issuer.state.lock();
            state.failure = failure;
            state.running = None;
        };
        state.fetched = Some(Instant::now());
        state.running = Some(fetch.boxed().shared());
    }

    fn file_of(&self, (service, url): &Name) -> Option<PathBuf> {
        let hash = blake3::hash(format!("{service} {url}").as_bytes());
        Some(self.dir.get()?.join(format!("{}.json", &hash.to_hex()[..32])))
    }
}

impl Issuer {
    pub fn published(self: &Arc<Self>) -> Option<Published> {
        let state = self.state.lock();
        let version = KeysVersion { issuer: Arc::clone(self), version: self.version.load(Relaxed) };
        Some(Published { keys: state.keys.clone()?, version })
    }

    /// Takes the fetched keys and writes them to the file. After a failure, a node without keys takes those of the file.
    async fn conclude(&self, fetched: Result<Vec<u8>, String>, file: Option<PathBuf>) -> Result<(), String> {
        let adopted = fetched.and_then(|document| self.adopt(document));
        let Some(file) = file else { return adopted.map(drop) };
        let lacks_keys = self.state.lock().keys.is_none();
        match &adopted {
            Ok(Some(changed)) => {
                let text = String::from_utf8_lossy(changed).into_owned();
                let write = move || {
                    file.parent()
                        .map_or(Ok(()), std::fs::create_dir_all)
                        .and_then(|()| replace_secret(&file, &text))
                };
                if let Ok(Err(error)) = spawn_blocking(write).await {
                    tracing::warn!(%error, "the keys of an issuer of tokens cannot be kept on disk");
                }
            }
            Err(_) if lacks_keys => {
                if let Ok(Ok(document)) = spawn_blocking(|| std::fs::read(file)).await {
                    drop(self.adopt(document));
                }
            }
            Ok(None) | Err(_) => {}
        }
        adopted.map(drop)
    }

    /// Returns the document if it differs from the last one.
    fn adopt(&self, document: Vec<u8>) -> Result<Option<Vec<u8>>, String> {
        let keys = KeySet::published(&serde_json::from_slice(&document).unwrap_or_default());
        if keys.is_empty() {
            return Err("its response is no JWK Set with a public key for signatures".to_owned());
        }
        let mut state = self.state.lock();
        if state.document == document {
            return Ok(None);
        }
        state.keys = Some(Arc::new(keys));
        state.document.clone_from(&document);
        self.version.fetch_add(1, Relaxed);
        Ok(Some(document))
    }
}

impl State {
    fn is_due(&self) -> bool {
        let interval = match (&self.keys, &self.failure) {
            (None, _) => RETRY_WITHOUT_KEYS_AFTER,
            (Some(_), Some(_)) => RETRY_AFTER,
            (Some(_), None) => REFRESH_AFTER,
        };
        self.fetched.is_none_or(|at| at.elapsed() >= interval)
    }
}

fn name_of(source: &KeySource) -> Name {
    (Arc::clone(&source.service), source.url.clone())
}

/// The error quotes nothing of the body, since an editor reads it.
async fn download(KeySource { url, pool, .. }: &KeySource) -> Result<Vec<u8>, String> {
    let mut fields = FieldList::default();
    fields.set(header::ACCEPT, "application/jwk-set+json, application/json");
    fields.set(header::USER_AGENT, concat!("starling/", env!("CARGO_PKG_VERSION")));
    let target = url.path_and_query().map_or("/", |target| target.as_str()).to_owned();
    let host = url.authority().map(ToString::to_string).unwrap_or_default();
    let request = Request::new(Method::GET, target, host, fields, Ipv4Addr::UNSPECIFIED.into());

    let mut response = pool.send(request).await.map_err(|error| error.to_string())?;
    if !response.status.is_success() {
        return Err(format!("it answers {}", response.status));
    }
    let mut document = Vec::new();
    while let Some(chunk) = response.body.next().await {
        document.extend_from_slice(&chunk.map_err(|error| error.to_string())?);
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err("its response exceeds 256 KiB".to_owned());
        }
    }
    Ok(document)
}
