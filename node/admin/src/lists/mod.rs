//! Keeps the edge's lists and MMDB files current.
//!
//! ```text
//! admin API ─┐
//! limits ────┼─► records ─► region log ─► catalog ─┬─► edge
//! URLs ──────┘                     the node's file ─┘
//! ```
//!
//! | file | what it holds |
//! | --- | --- |
//! | `settings` | the keys of `[[lists]]` and `[geo]` |
//! | `segments` | the entries of lists as records |
//! | `feeds` | lists that follow URLs |
//! | `downloads` | copies of MMDB files |

mod downloads;
mod feeds;
mod segments;
mod settings;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use starling_base::{
    clock::unix_ms,
    records::{CommitError, Follower, Records, Retries},
    tasks::spawn_blocking,
};
use starling_edge::Edge;
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, EntryId, kinds::Reader},
};
use starling_rules::{facts::CRAWLERS, geo::Geo, list};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use self::segments::{Change, FOR_EVER};
pub use self::{
    downloads::GeoSource,
    feeds::{Feed, without_query},
    segments::Origin,
    settings::{GeoSettings, ListSettings, Settings},
};

/// The addresses that limits ban are committed at most this often.
const BANS_EVERY: Duration = Duration::from_millis(250);
/// Entries leave at most this late.
const EXPIRE_EVERY_MS: u64 = 250;
const GEO_CHECK_EVERY: Duration = Duration::from_secs(2);

/// A cheap handle.
#[derive(Clone)]
pub struct Lists(Arc<Inner>);

struct Inner {
    edge: Edge,
    records: Records,
    me: NodeId,
    settings: watch::Sender<Arc<Settings>>,
    follower: Follower,
    built: Mutex<Built>,
    /// Changes from this node follow each other, since they share its segments.
    writing: tokio::sync::Mutex<()>,
    /// By the name of a list, or by another subject after a colon.
    problems: Mutex<BTreeMap<String, String>>,
}

/// The parts of all lists, each with the time at which its first entry expires.
#[derive(Default)]
struct Built(BTreeMap<(String, Origin), (Arc<list::Set>, UnixMs)>);

/// An entry of a list.
pub struct Entry {
    pub text: String,
    pub origin: Origin,
    pub expires: Option<UnixMs>,
}

impl Lists {
    /// The edge has all lists when this returns, so that no request passes a rule that would refuse it.
    pub fn new(edge: Edge, records: Records, me: NodeId, settings: Settings) -> Self {
        let (built, writing, problems) = Default::default();
        let follower = Follower::new(Reader::Lists);
        records.register(&follower);
        let lists = Self(Arc::new(Inner {
            edge,
            records,
            me,
            settings: watch::Sender::default(),
            follower,
            built,
            writing,
            problems,
        }));
        lists.configure(settings);
        lists
    }

    /// Applies the node's file. It blocks while it sorts the entries.
    pub fn configure(&self, settings: Settings) {
        self.0.edge.set_geo(&settings.geo.opened.0);
        let mut built = self.0.built.lock();
        built.0.retain(|(_, origin), _| *origin != Origin::File);
        for list in &settings.lists {
            let set = Arc::new(list.entries.iter().map(String::as_str).collect());
            built.0.insert((list.name.clone(), Origin::File), (set, FOR_EVER));
        }
        drop(built);
        self.0.settings.send_replace(Arc::new(settings));
        self.rebuild();
    }

    pub fn edge(&self) -> &Edge {
        &self.0.edge
    }

    /// Runs until it is dropped.
    pub async fn run(self, rank: impl Fn() -> usize) {
        tokio::join!(self.follow_catalog(), self.commit_bans(), self.follow_feeds(rank), self.follow_geo());
    }

    /// The number of entries of each list, with the lists that only rules or feeds name.
    pub fn sizes(&self) -> BTreeMap<String, usize> {
        let names = self.0.edge.services().needs().0.into_iter().chain(self.feeds().into_keys());
        let mut sizes: BTreeMap<_, _> = names.map(|name| (name, 0)).collect();
        for ((name, _), (set, _)) in &self.0.built.lock().0 {
            *sizes.entry(name.clone()).or_default() += set.len;
        }
        sizes
    }

    pub fn entries(&self, name: &str) -> Vec<Entry> {
        let (catalog, settings) = (self.0.records.catalog(), self.settings());
        let of_file = settings.lists.iter().filter(|list| list.name == name).flat_map(|list| &list.entries);
        let mut all: Vec<_> =
            of_file.map(|text| Entry { text: text.clone(), origin: Origin::File, expires: None }).collect();
        for origin in Origin::STORED {
            let entry = |(text, until): (&str, _)| Entry {
                text: text.to_owned(),
                origin,
                expires: (until != FOR_EVER).then_some(until),
            };
            let mut stored = Vec::from_iter(segments::entries(&catalog, origin, name, unix_ms()));
            stored.sort_unstable_by_key(|&(text, until)| (std::cmp::Reverse(until), text));
            all.extend(stored.into_iter().map(entry));
        }
        all
    }

    /// Adds and removes entries on all nodes. Returns the last log entry, if anything changed.
    pub async fn change(
        &self,
        name: &str,
        add: Vec<String>,
        expires: Option<UnixMs>,
        remove: Vec<String>,
    ) -> Result<Option<EntryId>, CommitError> {
        let add = add.into_iter().map(|entry| (entry, expires.unwrap_or(FOR_EVER))).collect();
        self.commit(name, Change { origin: Origin::Command, add, remove: remove.into_iter().collect() }).await
    }

    /// Deletes all that the mesh has of a list.
    pub async fn delete(&self, name: &str) -> Result<Option<EntryId>, CommitError> {
        let name = name.to_owned();
        self.write(move |catalog| Ok(segments::deletions(catalog, &name))).await
    }

    /// Lines for `problems` in the status.
    pub fn problems(&self) -> Vec<String> {
        let mut problems: Vec<_> = self.0.problems.lock().values().cloned().collect();
        let ((needed, reads_place), protection) = (self.0.edge.services().needs(), self.0.edge.protection());
        if needed.contains(CRAWLERS) && !protection.environment.lists.0.contains_key(CRAWLERS) {
            problems.push(format!("no crawler counts as verified, because the list {CRAWLERS} is empty: see `starling lists follow`"));
        }
        if reads_place && protection.environment.geo.is_empty() {
            problems.push(
                "a rule reads the client's country or network, and `geo.files` names no MMDB file".to_owned(),
            );
        }
        problems
    }

    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.0.settings.borrow())
    }

    /// Logs the beginning of a problem, and keeps it until the next success.
    fn note(&self, subject: &str, problem: Option<String>) {
        let mut problems = self.0.problems.lock();
        match problem {
            Some(problem) if problems.insert(subject.to_owned(), problem.clone()).is_none() => {
                tracing::warn!("{problem}")
            }
            Some(_) => {}
            None => drop(problems.remove(subject)),
        }
    }

    async fn commit(&self, name: &str, change: Change) -> Result<Option<EntryId>, CommitError> {
        let (name, me) = (name.to_owned(), self.0.me);
        self.write(move |catalog| segments::plan(catalog, &name, me, change.clone(), unix_ms())).await
    }

    /// Writes the segments of a plan, and plans the rest again if another node changes one of them meanwhile.
    async fn write(
        &self,
        plan: impl Fn(&Catalog) -> Result<Vec<segments::Write>, String> + Send + Sync + 'static,
    ) -> Result<Option<EntryId>, CommitError> {
        let _writing = self.0.writing.lock().await;
        let (records, plan, mut retries, mut last) =
            (&self.0.records, Arc::new(plan), Retries::start(), None);
        'plan: loop {
            let (basis, plan) = (records.catalog(), Arc::clone(&plan));
            let planned = spawn_blocking(move || (plan(&basis), basis)).await;
            let (writes, basis) = planned.map_err(|error| CommitError::Unavailable(error.to_string()))?;
            for (kind, key, value) in writes.map_err(CommitError::Refused)? {
                match records.replace(&basis, kind, &key, value).await {
                    Ok(id) => last = Some((id, kind, key)),
                    Err(error) => {
                        retries.after(error).await?;
                        continue 'plan;
                    }
                }
            }
            let Some((id, kind, key)) = last else { return Ok(None) };
            self.0.follower.reach(&records.catalog(), kind, &key).await;
            return Ok(Some(id));
        }
    }

    async fn follow_catalog(&self) {
        let mut catalog = self.0.records.watch();
        catalog.mark_changed();
        loop {
            let expires =
                self.0.built.lock().0.values().map(|(_, expires)| *expires).min().unwrap_or(FOR_EVER);
            // The machine's clock may be set meanwhile.
            let pause =
                Duration::from_millis(expires.saturating_sub(unix_ms()).clamp(EXPIRE_EVERY_MS, 60_000));
            if timeout(pause, self.0.follower.outdated(&mut catalog)).await.is_err() && expires > unix_ms() {
                continue;
            }
            let lists = self.clone();
            // A panic is reported by the runtime, and leaves the lists as they were.
            let _ = spawn_blocking(move || lists.rebuild()).await;
        }
    }

    /// Builds the parts that have changed or expired, and hands all lists to the edge.
    fn rebuild(&self) {
        let mut built = self.0.built.lock();
        let (catalog, now) = (self.0.records.catalog(), unix_ms());
        let mut due: BTreeSet<_> = segments::changed(&catalog, &self.0.follower.settled());
        due.extend(built.0.iter().filter(|(_, (_, expires))| *expires <= now).map(|(part, _)| part.clone()));
        for (name, origin) in due {
            let mut expires = FOR_EVER;
            let entries = segments::entries(&catalog, origin, &name, now)
                .inspect(|(_, until)| expires = expires.min(*until));
            let set: list::Set = entries.map(|(text, _)| text).collect();
            match set.len {
                0 => built.0.remove(&(name, origin)),
                _ => built.0.insert((name, origin), (Arc::new(set), expires)),
            };
        }
        let mut lists = list::Lists::default();
        built
            .0
            .iter()
            .for_each(|((name, _), (set, _))| lists.0.entry(name.clone()).or_default().push(Arc::clone(set)));
        self.0.edge.set_lists(&lists);
        self.0.follower.settle(catalog);
    }

    async fn commit_bans(&self) {
        loop {
            for (name, entries) in self.0.edge.bans().await {
                let add = entries
                    .into_iter()
                    .filter_map(|(text, until)| Some((list::entry(&text).ok()?, until)))
                    .collect();
                let committed =
                    self.commit(&name, Change { origin: Origin::Limit, add, remove: BTreeSet::new() }).await;
                // The limit still refuses them, and bans them again.
                self.note(
                    ":bans",
                    committed.err().map(|error| format!("a limit cannot add to the list {name}: {error}")),
                );
            }
            sleep(BANS_EVERY).await;
        }
    }

    async fn follow_geo(&self) {
        let mut settings = self.0.settings.subscribe();
        loop {
            let GeoSettings { files, mut modified, .. } = settings.borrow_and_update().geo.clone();
            let check = async {
                while !files.is_empty() {
                    sleep(GEO_CHECK_EVERY).await;
                    let (files, known) = (files.clone(), modified.clone());
                    let reopen = move || {
                        Some(settings::modified(&files))
                            .filter(|now| *now != known)
                            .map(|now| (now, Geo::open(&files)))
                    };
                    let Ok(Some((now, opened))): Result<Option<(Vec<Option<SystemTime>>, _)>, _> =
                        spawn_blocking(reopen).await
                    else {
                        continue;
                    };
                    modified = now;
                    let problem = opened.map(|geo| self.0.edge.set_geo(&geo)).err();
                    self.note(
                        ":geo",
                        problem.map(|why| format!("the node keeps the previous places: {why}")),
                    );
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = check => {}
                _ = settings.changed() => self.note(":geo", None),
            }
        }
    }
}
