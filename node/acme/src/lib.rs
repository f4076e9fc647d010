#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod answers;
mod attempt;
mod authority;
mod demand;
mod dns;
mod exchange;
mod handshakes;
mod issuer;
mod limits;
mod metrics;
mod orderer;
pub mod plan;
mod problems;
pub mod records;
pub mod released;
pub mod settings;
pub mod uploads;
mod waiting;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    path::Path,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::{clock::Clock, pem::PemError, tasks::spawn_blocking};
use starling_front::Managed;
use starling_proto::{HostPattern, UnixMs};
use tokio::sync::{Notify, watch};

use self::{
    answers::{Answer, Answers},
    records::{ACCOUNT, Record, RecordStore, StoredRecord, UPLOADED},
};
pub use self::{
    dns::{DnsSettings, hook_program},
    exchange::{Exchange, OTHER_SECRET, Peers},
    orderer::{Channels, Orderer},
    problems::{CERTIFY, Pending},
    settings::{Challenge, ExternalAccount, Settings},
    uploads::{UploadError, Uploads},
    waiting::Targets,
};

/// Why certificates cannot be ordered at all.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    /// The records directory is unusable.
    #[error("certificates cannot be kept in {}: {source}", data.join("acme").display())]
    Disk { data: std::path::PathBuf, source: io::Error },
    /// The trust roots for the CA cannot be loaded.
    #[error("acme.ca_file {0}")]
    Roots(#[from] PemError),
}

/// Publishes TXT records in this node's DNS server for the duration of an order.
pub type Prove = Box<dyn Fn(&str, Vec<String>) + Send + Sync>;

/// A cheap handle to the state of managed certificates.
#[derive(Clone)]
pub struct Acme(Arc<Inner>);

struct Inner {
    issuer: watch::Sender<Option<Arc<issuer::Issuer>>>,
    targets: OnceLock<Box<dyn Fn() -> Targets + Send + Sync>>,
    store: RecordStore,
    clock: Clock,
    front: Arc<Managed>,
    prove: Option<Prove>,
    state: Mutex<State>,
    writing: Mutex<()>,
    /// Wakes the orderer.
    changed: Notify,
    /// Wakes handshakes that wait, whenever the orderer has looked at the names.
    progressed: Notify,
    counters: metrics::Counters,
}

#[derive(Default)]
struct State {
    /// This node's delay before it orders a due certificate; `None` if another node orders.
    orders_after_ms: Option<u64>,
    /// Nothing is to be ordered, and no file has a certificate.
    is_idle: bool,
    /// A node that seals with another secret.
    stranger: Option<String>,
    /// The node shares certificates with a mesh, and has not asked any peer yet.
    awaits_peers: bool,
    records: BTreeMap<String, StoredRecord>,
    /// Records that are not on disk yet.
    unwritten: BTreeSet<String>,
    names: BTreeMap<String, Name>,
    /// Names that handshakes asked for and that have no certificate yet, with the time of the first.
    demanded: BTreeMap<String, UnixMs>,
    budget: plan::Budget,
    /// Why the last request to `on_demand_ask` got no answer.
    ask_problem: Option<String>,
    /// An operator asked for a retry, and the other nodes do not know it yet.
    owes_retry: bool,
    answers: Answers,
}

/// A name whose certificate is managed.
#[derive(Default)]
struct Name {
    since_ms: UnixMs,
    /// An order or a renewal-info request is in progress.
    is_busy: bool,
    /// Retry immediately if the current attempt fails.
    is_asked_again: bool,
    failures: u32,
    /// The orders in which a challenge failed.
    invalid: usize,
    /// The last failure of each challenge at this node.
    causes: Vec<attempt::Cause>,
    /// What this node has seen of the name in DNS, since a challenge failed.
    dns_steps: Option<u8>,
    rests_until: UnixMs,
    /// Until then a handshake asks for an order, although the name rests.
    handshake_until: UnixMs,
    /// A handshake has started the order in progress.
    is_handshake_order: bool,
    problem: Option<Problem>,
    /// The CA's suggested renewal window, and when to poll it again.
    window: Option<Range<UnixMs>>,
    asks_window_at: UnixMs,
}

impl Name {
    fn retry(&mut self) {
        self.failures = 0;
        self.invalid = 0;
        self.rests_until = 0;
        self.is_asked_again = self.is_busy;
        self.causes.clear();
    }
}

/// The last failure of a name, at any node.
#[derive(Clone, Serialize, Deserialize)]
struct Problem {
    at_ms: UnixMs,
    why: String,
    /// Earlier releases neither send nor read it.
    wait: Option<waiting::Wait>,
    /// A validation has failed, and one can succeed once the name leads here. A handshake ends no other pause.
    #[serde(default)]
    awaits_visitor: bool,
    #[serde(default)]
    handshake_orders: handshakes::HandshakeOrders,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A file named in the node's configuration.
    File,
    /// Issued by ACME.
    Ordered,
    /// Uploaded under this name.
    Uploaded(String),
}

impl Acme {
    /// Reads what was kept in the node's data directory. Nothing is ordered until [`Self::configure`].
    #[doc(hidden)]
    pub fn load(
        data: &Path,
        clock: Clock,
        front: Arc<Managed>,
        prove: Option<Prove>,
    ) -> Result<Self, AcmeError> {
        let failed = |source| AcmeError::Disk { data: data.to_owned(), source };
        let store = RecordStore::of(data);
        let records = store.read(clock.wall_ms()).map_err(failed)?;
        let this = Self(Arc::new(Inner {
            issuer: watch::Sender::new(None),
            targets: OnceLock::new(),
            store,
            clock,
            front,
            prove,
            state: Mutex::new(State { records, ..State::default() }),
            writing: Mutex::new(()),
            changed: Notify::new(),
            progressed: Notify::new(),
            counters: metrics::Counters::default(),
        }));
        {
            let state = this.0.state.lock();
            let uploaded = state.records.iter().filter(|(name, _)| name.starts_with(UPLOADED));
            let files: Vec<_> =
                uploaded.map(|(name, kept)| (this.0.store.file(name), &*kept.record.secret)).collect();
            for error in this.0.front.set_uploaded(&files) {
                tracing::error!(%error, "a certificate cannot be shown");
            }
        }

        Ok(this)
    }

    /// Retries all failed orders immediately, at whichever node orders, since the operator may have fixed the cause.
    pub fn retry(&self) {
        self.0.state.lock().owes_retry = self.issuer().is_some();
        self.retry_here();
    }

    fn retry_here(&self) {
        self.0.state.lock().names.values_mut().for_each(Name::retry);
        self.0.changed.notify_one();
    }

    /// Whether the node has asked its peers for their certificates, if it shares any.
    pub fn has_compared(&self) -> bool {
        !self.0.state.lock().awaits_peers
    }

    /// Answers for the edge. It holds this state weakly, because that leads back to the edge through DNS.
    #[doc(hidden)]
    pub fn answerer(&self) -> impl Fn(&str) -> Option<String> + Send + Sync + use<> {
        let inner = Arc::downgrade(&self.0);
        move |token: &str| Self(inner.upgrade()?).answer_to(token)
    }

    fn answer_to(&self, token: &str) -> Option<String> {
        self.0.state.lock().answers.of(token).map(|answer| answer.authorization.clone())
    }

    /// Starts serving this challenge response. `alias` is where the name's `_acme-challenge` leads.
    fn keep_answer(&self, answer: Answer, alias: Option<String>) {
        let name = answer.name.clone();
        let is_in_dns = answer.is_in_dns;
        if plan::is_orderable(&name)
            && let Err(error) = self.0.front.set_answer(&name, Some(&answer.digest()))
        {
            tracing::warn!(name, %error, "authorities are not answered over TLS");
        }
        let mut state = self.0.state.lock();
        let forgotten = state.answers.keep(answer, alias.clone());
        if let Some(name) = &forgotten {
            // Without a digest nothing can fail.
            let _ = self.0.front.set_answer(name, None);
        }
        if let Some(prove) = &self.0.prove
            && is_in_dns
        {
            for owner in alias.into_iter().chain([answers::challenge_name(&name)]) {
                prove(&owner, state.answers.texts(&owner));
            }
        }
    }

    /// Replaces the set of names that need certificates.
    fn expect(&self, names: &BTreeSet<String>) {
        let now = self.0.clock.wall_ms();
        self.0.front.expect(names);
        let mut state = self.0.state.lock();
        state.names.retain(|name, _| names.contains(name));
        for name in names {
            if state.names.contains_key(name) {
                continue;
            }
            state.names.insert(name.clone(), Name { since_ms: now, ..Name::default() });
            let wildcard = || state.records.get(&HostPattern::wildcard_over(name)?);
            match state.records.get(name).or_else(wildcard) {
                Some(kept) => self.show(name, &kept.record),
                None => tracing::info!(name, "HTTPS for it is refused until its certificate is there"),
            }
        }
    }

    /// Installs and persists a record if it is newer than the known one. Returns whether it was.
    async fn take_in(&self, name: &str, record: Record) -> bool {
        {
            let mut state = self.0.state.lock();
            if state.records.get(name).is_some_and(|kept| kept.record.at_ms >= record.at_ms) {
                return false;
            }
            if name != ACCOUNT {
                self.show(name, &record);
            }
            state.records.insert(name.to_owned(), StoredRecord::of(record));
            state.unwritten.insert(name.to_owned());
            state.demanded.remove(name);
            if let Some(name) = state.names.get_mut(name) {
                *name = Name { since_ms: name.since_ms, is_busy: name.is_busy, ..Name::default() };
            }
        }
        self.write_down().await;
        // This may change which other names need their own certificate.
        self.0.changed.notify_one();
        true
    }

    /// Persists unwritten records. Failed writes are retried at the orderer's next check.
    async fn write_down(&self) {
        let this = self.clone();
        let written = spawn_blocking(move || {
            // Serialise writers, so that writes are ordered and a concurrent caller's are done before this returns.
            let _turn = this.0.writing.lock();
            let unwritten = std::mem::take(&mut this.0.state.lock().unwritten);
            for name in unwritten {
                let Some(record) = this.record(&name) else { continue };
                if let Err(error) = this.0.store.write(&name, &record) {
                    let file = this.0.store.file(&name);
                    tracing::error!(file = %file.display(), %error, "a certificate is not on disk yet");
                    this.0.state.lock().unwritten.insert(name);
                }
            }
        });
        if let Err(error) = written.await {
            tracing::error!(%error, "writing certificates down was lost");
        }
    }

    /// Whether the name has a currently valid certificate.
    fn has_valid(&self, name: &str) -> bool {
        let now = self.0.clock.wall_ms();
        let state = self.0.state.lock();
        let leaf = state.records.get(name).and_then(|kept| kept.leaf.as_ref());
        leaf.is_some_and(|(_, valid)| valid.contains(&now))
    }

    /// The names of all records whose certificate was uploaded.
    fn uploaded(&self) -> BTreeSet<String> {
        let state = self.0.state.lock();
        let uploaded =
            state.records.iter().filter(|(name, kept)| name.starts_with(UPLOADED) && !kept.is_deleted());
        uploaded.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the source of the certificate in this file.
    pub fn source_of(&self, file: &Path) -> Source {
        match self.0.store.name_in(file) {
            None => Source::File,
            Some(name) => match name.strip_prefix(UPLOADED) {
                Some(label) => Source::Uploaded(label.to_owned()),
                None => Source::Ordered,
            },
        }
    }

    /// Creates a record that is newer than its predecessor, regardless of clock skew.
    fn next_record(&self, name: &str, directory: String, secret: String) -> Record {
        let former_ms = self.record(name).map_or(0, |former| former.at_ms);
        Record { directory, at_ms: self.0.clock.wall_ms().max(former_ms.saturating_add(1)), secret }
    }

    fn record(&self, name: &str) -> Option<Record> {
        self.0.state.lock().records.get(name).map(|kept| kept.record.clone())
    }

    fn show(&self, name: &str, record: &Record) {
        let file = self.0.store.file(name);
        let failure = if name.starts_with(UPLOADED) {
            self.0.front.set_uploaded(&[(file, &record.secret)]).pop()
        } else {
            self.0.front.show(name, &file, &record.secret).err()
        };
        if let Some(error) = failure {
            tracing::error!(name, %error, "a certificate cannot be shown");
        }
    }
}
