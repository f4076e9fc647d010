//! Certificates that come and renew by themselves: by ACME (RFC 8555), for the hosts of the services. Those that somebody
//! uploads are kept in the same way.
//!
//! ```text
//!   hosts of services ─▶ orderer ─▶ authority ─▶ record ─▶ disk, front
//!                           │           │ asks whether the name leads here
//!                           └─ answer ─▶ front (TLS), clients' listeners (HTTP)
//! ```
//!
//! Each name has a certificate and an order of its own, so that one that fails keeps no other from its own. What was had
//! last stays in use, whatever becomes of its successor. In a mesh the leader of one region orders for all, and all nodes have
//! what any of them has.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`settings`] | what an operator may set |
//! | [`plan`] | when what is ordered: pure functions |
//! | `orderer` | the task that orders |
//! | `authority` | an account, and one order from its first question to the certificate |
//! | [`answers`] | what authorities are told that ask whether a name leads here |
//! | [`records`] | what is kept on disk |
//! | `exchange` | what nodes of a mesh tell each other |
//! | [`uploads`] | certificates that somebody gives |

pub mod answers;
mod authority;
mod exchange;
mod metrics;
mod orderer;
pub mod plan;
pub mod records;
pub mod settings;
pub mod uploads;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use starling_proto::UnixMs;
use tokio::sync::Notify;

pub use self::{
    answers::ChallengeResponder,
    exchange::{Exchange, OTHER_SECRET, Peers},
    orderer::{Channels, Orderer},
    settings::{Challenge, ExternalAccount, Settings},
    uploads::{UploadError, Uploads},
};
use self::{
    answers::{Answer, Answers},
    records::{ACCOUNT, Record, RecordStore, StoredRecord, UPLOADED},
};
use crate::{clock::Clock, front::Managed, pem::PemError};

/// Problems that a status tells one by one.
const PROBLEMS_MAX: usize = 20;

/// Why certificates cannot be ordered at all.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    /// The directory of records is of no use.
    #[error("certificates cannot be kept in {}: {source}", data.join("acme").display())]
    Disk {
        /// The data directory.
        data: std::path::PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The authority's own signer is unknown.
    #[error("acme.ca_file {0}")]
    Roots(#[from] PemError),
}

/// Has these texts stand at a name of the DNS that this node answers for, for as long as an order may take.
pub type Prove = Box<dyn Fn(&str, Vec<String>) + Send + Sync>;

/// What is known of certificates that come by themselves; a cheap handle.
#[derive(Clone)]
pub struct Acme(Arc<Inner>);

struct Inner {
    /// The authority's; none where nothing is ordered.
    directory: Option<String>,
    store: RecordStore,
    clock: Clock,
    front: Arc<Managed>,
    prove: Option<Prove>,
    state: Mutex<State>,
    writing: Mutex<()>,
    /// There is something new to look at.
    changed: Notify,
    counters: metrics::Counters,
}

#[derive(Default)]
struct State {
    /// How much later than they are due this node orders certificates; none: another node does.
    orders_after_ms: Option<u64>,
    /// Nothing is to be ordered, and no file has a certificate.
    is_idle: bool,
    /// A node that seals with another secret.
    stranger: Option<String>,
    records: BTreeMap<String, StoredRecord>,
    /// Records that are not on disk yet.
    unwritten: BTreeSet<String>,
    names: BTreeMap<String, Name>,
    answers: Answers,
}

/// A name whose certificate is managed.
#[derive(Default)]
struct Name {
    since_ms: UnixMs,
    /// An order or a question about it is under way.
    is_busy: bool,
    /// Should what is under way fail, it is tried again at once.
    is_asked_again: bool,
    failures: u32,
    rests_until: UnixMs,
    problem: Option<String>,
    /// When the authority would have its certificate replaced, and when to ask that again.
    window: Option<Range<UnixMs>>,
    asks_window_at: UnixMs,
}

/// Where a certificate is from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The node's configuration names its file.
    File,
    /// An authority signed it for this mesh.
    Ordered,
    /// Somebody uploaded it under this name.
    Uploaded(String),
}

impl Acme {
    /// Reads what was kept in the node's data directory. Without settings nothing is ordered.
    pub fn open(
        settings: Option<&Settings>,
        data: &Path,
        clock: Clock,
        front: Arc<Managed>,
        prove: Option<Prove>,
    ) -> Result<Self, AcmeError> {
        let failed = |source| AcmeError::Disk { data: data.to_owned(), source };
        let store = RecordStore::of(data);
        let records = store.read(clock.now_ms()).map_err(failed)?;
        let this = Self(Arc::new(Inner {
            directory: settings.map(|settings| settings.directory.clone()),
            store,
            clock,
            front,
            prove,
            state: Mutex::new(State { records, ..State::default() }),
            writing: Mutex::new(()),
            changed: Notify::new(),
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

    /// Has all that failed tried again at once: whoever asks may have mended what was wrong.
    pub fn retry(&self) {
        for name in self.0.state.lock().names.values_mut() {
            (name.rests_until, name.is_asked_again) = (0, name.is_busy);
        }
        self.0.changed.notify_one();
    }

    /// What an operator should know: names without a certificate, and those whose renewal fails.
    pub fn problems(&self) -> Vec<String> {
        let state = self.0.state.lock();
        let told = |(name, about): (&String, &Name)| {
            let why = about.problem.as_deref();
            match state.records.contains_key(name) {
                true => Some(format!("the certificate of {name} is not renewed, and tried again: {}", why?)),
                false => Some(format!(
                    "HTTPS for {name} is refused until its certificate is there: {}",
                    why.unwrap_or("it is being ordered")
                )),
            }
        };
        let idle = match &self.0.directory {
            Some(_) => "HTTPS is refused: no service names a host for which a certificate can be ordered",
            None => {
                "HTTPS is refused: there is no certificate; `starling certificates set` gives one to all nodes"
            }
        };
        let idle = state.is_idle.then(|| idle.to_owned());
        let stranger = state.stranger.as_ref().map(|node| {
            format!("{node} has another mesh.secret_file than this node: they exchange no certificates")
        });
        let all = idle.into_iter().chain(stranger).chain(state.names.iter().filter_map(told));
        let mut problems: Vec<_> = all.collect();
        let more = problems.len().saturating_sub(PROBLEMS_MAX);
        problems.truncate(PROBLEMS_MAX);
        problems.extend((more > 0).then(|| format!("{more} more names have no certificate, or an old one")));
        problems
    }

    fn answer_to(&self, token: &str) -> Option<String> {
        self.0.state.lock().answers.of(token).map(|answer| answer.authorization.clone())
    }

    /// From now on an authority that asks is told this.
    fn keep_answer(&self, answer: Answer) {
        let (name, is_in_dns) = (answer.name.clone(), answer.is_in_dns);
        if plan::is_orderable(&name)
            && let Err(error) = self.0.front.set_answer(&name, Some(&answer.digest()))
        {
            tracing::warn!(name, %error, "authorities are not answered over TLS");
        }
        let mut state = self.0.state.lock();
        let forgotten = state.answers.keep(answer);
        if let Some(name) = &forgotten {
            // Without a digest nothing can fail.
            let _ = self.0.front.set_answer(name, None);
        }
        if let Some(prove) = &self.0.prove
            && is_in_dns
        {
            let base = answers::base_of(&name);
            prove(&format!("_acme-challenge.{base}"), state.answers.texts(base));
        }
    }

    /// These names are to have certificates, and no others.
    fn expect(&self, names: &BTreeSet<String>) {
        let now = self.0.clock.now_ms();
        self.0.front.expect(names);
        let mut state = self.0.state.lock();
        state.names.retain(|name, _| names.contains(name));
        for name in names {
            if state.names.contains_key(name) {
                continue;
            }
            state.names.insert(name.clone(), Name { since_ms: now, ..Name::default() });
            let wildcard = || state.records.get(&plan::wildcard_over(name)?);
            match state.records.get(name).or_else(wildcard) {
                Some(kept) => self.show(name, &kept.record),
                None => tracing::info!(name, "HTTPS for it is refused until its certificate is there"),
            }
        }
    }

    /// Takes in a record that was made here or elsewhere, if it is later than the one that is known: shows it to clients,
    /// and writes it down. Whether it did.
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
            if let Some(name) = state.names.get_mut(name) {
                *name = Name { since_ms: name.since_ms, is_busy: name.is_busy, ..Name::default() };
            }
        }
        self.write_down().await;
        // Other names may need one of their own now, or none any more.
        self.0.changed.notify_one();
        true
    }

    /// Writes what is not on disk yet. What fails is tried again with the next look at what is due.
    async fn write_down(&self) {
        let this = self.clone();
        let written = tokio::task::spawn_blocking(move || {
            // One at a time: what another one took is on disk when this returns, and in order.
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

    /// Whether there is a certificate for a name that is good now.
    fn has_valid(&self, name: &str) -> bool {
        let now = self.0.clock.now_ms();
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

    /// Where a certificate is from that stands in this file.
    pub fn source_of(&self, file: &Path) -> Source {
        match self.0.store.name_in(file) {
            None => Source::File,
            Some(name) => match name.strip_prefix(UPLOADED) {
                Some(label) => Source::Uploaded(label.to_owned()),
                None => Source::Ordered,
            },
        }
    }

    /// A record that is later than the one before it, whatever the clock of who made that one said.
    fn next_record(&self, name: &str, directory: String, secret: String) -> Record {
        let former_ms = self.record(name).map_or(0, |former| former.at_ms);
        Record { directory, at_ms: self.0.clock.now_ms().max(former_ms.saturating_add(1)), secret }
    }

    fn record(&self, name: &str) -> Option<Record> {
        self.0.state.lock().records.get(name).map(|kept| kept.record.clone())
    }

    fn show(&self, name: &str, record: &Record) {
        let (file, front) = (self.0.store.file(name), &self.0.front);
        let shown = match name.starts_with(UPLOADED) {
            true => front.set_uploaded(&[(file, &record.secret)]).pop().map_or(Ok(()), Err),
            false => front.show(name, &file, &record.secret),
        };
        if let Err(error) = shown {
            tracing::error!(name, %error, "a certificate cannot be shown");
        }
    }
}
