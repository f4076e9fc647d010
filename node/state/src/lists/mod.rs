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
//! | `redirects` | the redirects of lists as records |
//! | `feeds` | the URLs that a list follows |
//! | `fetch` | the request for a URL |
//! | `downloads` | copies of MMDB files |
//! | `turns` | which node downloads an MMDB file |
//! | `sharing` | how the other nodes get it |

mod downloads;
mod feeds;
mod fetch;
mod redirects;
mod segments;
mod settings;
mod sharing;
mod turns;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use starling_base::{
    clock::next_tick,
    clock::unix_ms,
    records::{CommitError, Follower, Records, Retries},
    tasks::spawn_blocking,
};
use starling_edge::Edge;
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, EntryId, kinds::Reader},
};
use starling_rules::{facts::CRAWLERS, geo::Geo, list, redirects::source_in};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use self::segments::{Change, FOR_EVER, SOURCE};

pub use self::{
    downloads::GeoSource,
    feeds::Feed,
    fetch::without_query,
    redirects::{RedirectChange, RedirectPlan},
    segments::Origin,
    settings::{GeoSettings, ListSettings, Settings},
    sharing::GeoFiles,
};

/// The addresses that limits ban are committed at most this often.
const BANS_EVERY: Duration = Duration::from_millis(250);
/// Entries leave at most this late.
const EXPIRE_EVERY_MS: u64 = 250;
const GEO_CHECK_EVERY: Duration = Duration::from_secs(2);
const FEED_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Each node leaves a fetch to the one before it for this long.
const TURN_MS: u64 = 5_000;
/// A fetch that failed is repeated after this time, or after the list's interval if that is less.
const RETRY_MS: u64 = 60_000;

/// A cheap handle.
#[derive(Clone)]
pub struct Lists(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub edge: Edge,
    records: Records,
    me: NodeId,
    settings: watch::Sender<Arc<Settings>>,
    follower: Follower,
    built: Mutex<Built>,
    /// It is replaced while `built` is held.
    redirects: Mutex<redirects::Loaded>,
    /// Changes from this node follow each other, since they share its segments.
    writing: tokio::sync::Mutex<()>,
    problems: Mutex<BTreeMap<Subject, String>>,
}

/// What a problem is about.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Bans,
    Geo,
    Redirects,
    Feed(String),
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
        let follower = Follower::new(Reader::Lists);
        records.register(&follower);
        let lists = Self(Arc::new(Inner {
            edge,
            records,
            me,
            settings: watch::Sender::default(),
            follower,
            built: Mutex::default(),
            redirects: Mutex::default(),
            writing: Default::default(),
            problems: Mutex::default(),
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

    /// Runs until it is dropped.
    pub async fn run(self, rank: impl Fn() -> usize) {
        tokio::join!(self.follow_catalog(), self.commit_bans(), self.follow_feeds(rank), self.follow_geo());
    }

    /// The number of entries of each list, with the lists that only rules or feeds name.
    pub fn sizes(&self) -> BTreeMap<String, usize> {
        let names = self.0.edge.current_services().needs().0.into_iter().chain(self.feeds().into_keys());
        let mut sizes: BTreeMap<_, _> = names.map(|name| (name, 0)).collect();
        for (name, parts) in &self.0.edge.protection().environment.lists.0 {
            sizes.insert(name.clone(), parts.iter().map(|part| part.len).sum());
        }
        sizes
    }

    pub fn entries(&self, name: &str) -> Vec<Entry> {
        let catalog = self.0.records.catalog();
        let settings = self.settings();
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

        let segments = self.0.redirects.lock().segments_of(name);
        let mut lines = Vec::from_iter(segments.iter().flat_map(|segment| segment.lines()));
        lines.sort();
        all.extend(lines.into_iter().map(|line| Entry {
            text: line.to_owned(),
            origin: Origin::Command,
            expires: None,
        }));
        all
    }

    /// One of these sources that has a redirect in the node's own file, and none in the mesh.
    #[doc(hidden)]
    pub fn source_in_file(&self, name: &str, sources: &[String]) -> Option<String> {
        let wanted = BTreeSet::from_iter(sources.iter().map(String::as_str));
        let settings = self.settings();
        let of_file = settings.lists.iter().filter(|list| list.name == name).flat_map(|list| &list.entries);
        let source = of_file.map(|line| source_in(line)).find(|source| wanted.contains(source))?;

        let segments = self.0.redirects.lock().segments_of(name);
        let is_in_mesh =
            segments.iter().flat_map(|segment| segment.lines()).any(|line| source_in(line) == source);
        (!is_in_mesh).then(|| source.to_owned())
    }

    /// Changes redirects on all nodes. Returns the last log entry, if anything changed.
    #[doc(hidden)]
    pub async fn change_redirects(&self, plan: RedirectPlan) -> Result<Option<EntryId>, CommitError> {
        self.write(move |catalog| plan.writes_for(catalog)).await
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
        let (needed, reads_place) = self.0.edge.current_services().needs();
        let protection = self.0.edge.protection();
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

    /// The parts of a list. One that has not changed is the same `Arc`. This blocks while lists are being built.
    #[doc(hidden)]
    pub fn parts(&self, name: &str) -> Vec<Arc<list::Set>> {
        let built = self.0.built.lock();
        built.0.iter().filter(|((list, _), _)| list == name).map(|(_, (set, _))| Arc::clone(set)).collect()
    }

    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.0.settings.borrow())
    }

    /// Logs the beginning of a problem, and keeps it until the next success.
    fn note(&self, subject: Subject, problem: Option<String>) {
        let mut problems = self.0.problems.lock();
        let Some(problem) = problem else {
            problems.remove(&subject);
            return;
        };
        if problems.insert(subject, problem.clone()).is_none() {
            tracing::warn!("{problem}");
        }
    }

    async fn commit(&self, name: &str, change: Change) -> Result<Option<EntryId>, CommitError> {
        let name = name.to_owned();
        let me = self.0.me;
        self.write(move |catalog| segments::plan(catalog, &name, me, change.clone(), unix_ms())).await
    }

    /// Writes the segments of a plan, and plans the rest again if another node changes one of them meanwhile.
    async fn write(
        &self,
        plan: impl Fn(&Catalog) -> Result<Vec<segments::Write>, String> + Send + Sync + 'static,
    ) -> Result<Option<EntryId>, CommitError> {
        let _writing = self.0.writing.lock().await;
        let records = &self.0.records;
        let plan = Arc::new(plan);
        let mut retries = Retries::start();
        let mut last = None;
        'plan: loop {
            let basis = records.catalog();
            let plan = Arc::clone(&plan);
            let planned = spawn_blocking(move || (plan(&basis), basis)).await;
            let (writes, basis) = planned.map_err(|error| CommitError::Unavailable(error.to_string()))?;
            for (kind, key, value) in writes.map_err(CommitError::Refused)? {
                match records.compare_and_set(&basis, kind, &key, value).await {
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
        let catalog = self.0.records.catalog();
        let now = unix_ms();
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

        let mut redirects = self.0.redirects.lock().clone();
        redirects.update(&catalog, &self.0.follower.settled());
        self.note(Subject::Redirects, redirects.problem());
        // The redirects of the mesh come first, so that they win over those of the file.
        let first_parts = redirects.sets.iter().map(|(name, set)| (name.clone(), vec![Arc::clone(set)]));
        let mut lists = list::Lists(first_parts.collect());
        *self.0.redirects.lock() = redirects;
        for ((name, _), (set, _)) in &built.0 {
            lists.0.entry(name.clone()).or_default().push(Arc::clone(set));
        }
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
                let problem =
                    committed.err().map(|error| format!("a limit cannot add to the list {name}: {error}"));
                self.note(Subject::Bans, problem);
            }
            next_tick(BANS_EVERY).await;
        }
    }

    async fn follow_geo(&self) {
        let mut settings = self.0.settings.subscribe();
        loop {
            let GeoSettings { files, modified, .. } = settings.borrow_and_update().geo.clone();
            tokio::select! {
                () = self.reopen_changed_geo(&files, modified), if !files.is_empty() => {}
                _ = settings.changed() => self.note(Subject::Geo, None),
            }
        }
    }

    /// Reads the MMDB files again whenever their times change. It runs until it is dropped.
    async fn reopen_changed_geo(&self, files: &[PathBuf], mut modified: Vec<Option<SystemTime>>) {
        loop {
            sleep(GEO_CHECK_EVERY).await;
            let files = files.to_vec();
            let known = modified.clone();
            let reopen = move || {
                let now = settings::modified(&files);
                (now != known).then(|| (now, Geo::open(&files)))
            };
            let Ok(Some((now, opened))) = spawn_blocking(reopen).await else { continue };
            modified = now;
            let problem = opened.map(|geo| self.0.edge.set_geo(&geo)).err();
            self.note(Subject::Geo, problem.map(|why| format!("the node keeps the previous places: {why}")));
        }
    }
}

/// Lists that follow URLs. One node fetches them for all, and another takes over when the last fetch grows old.
impl Lists {
    /// The feeds of the node's file, unless the mesh has set others.
    pub fn feeds(&self) -> BTreeMap<String, Feed> {
        let settings = self.settings();
        let catalog = self.0.records.catalog();
        let of_file = settings.lists.iter().filter(|list| !list.urls.is_empty());
        let of_file = of_file
            .map(|list| (list.name.clone(), Feed { urls: list.urls.clone(), refresh_ms: list.refresh_ms }));
        let of_mesh = catalog.records(SOURCE);
        of_file
            .chain(of_mesh.filter_map(|record| {
                Some((record.key.clone(), serde_json::from_str(record.value.as_deref()?).ok()?))
            }))
            .collect()
    }

    /// When some node last fetched these URLs.
    pub fn fetched_at(&self, name: &str, feed: &Feed) -> Option<UnixMs> {
        let catalog = self.0.records.catalog();
        let record = catalog.record(Origin::Url.kind(), &format!("{name}/fetched"))?;
        (record.value == Some(feed.mark())).then_some(record.at.ms)
    }

    /// Fetches the URLs, and has the mesh follow them if that works. Returns a note for each URL of which something was skipped.
    #[doc(hidden)]
    pub async fn follow_with_notes(
        &self,
        name: &str,
        feed: &Feed,
    ) -> Result<(EntryId, Vec<String>), CommitError> {
        let notes = self.refresh(name, feed, false).await?;
        self.note(Subject::Feed(name.to_owned()), None);
        Ok((self.0.records.set(SOURCE, name, serde_json::to_string(feed).ok(), None).await?, notes))
    }

    /// `rank` is the number of live nodes that come before this one.
    async fn follow_feeds(&self, rank: impl Fn() -> usize) {
        let started = unix_ms();
        let mut tried = BTreeMap::new();
        loop {
            let feeds = self.feeds();
            let is_gone =
                |subject: &Subject| matches!(subject, Subject::Feed(name) if !feeds.contains_key(name));
            self.0.problems.lock().retain(|subject, _| !is_gone(subject));
            for (name, feed) in feeds {
                let due = self
                    .fetched_at(&name, &feed)
                    .map_or(started, |fetched| fetched.saturating_add(feed.refresh_ms));
                let retry = tried.get(&name).map_or(0, |tried| tried + RETRY_MS.min(feed.refresh_ms));
                if unix_ms() < due {
                    self.note(Subject::Feed(name), None);
                } else if unix_ms() >= due.saturating_add(TURN_MS * rank().min(12) as u64).max(retry) {
                    let error = self.refresh(&name, &feed, self.has_networks(&name, &feed)).await.err();
                    match &error {
                        Some(CommitError::Refused(_)) => tried.insert(name.clone(), unix_ms()),
                        _ => tried.remove(&name),
                    };
                    let problem = error.map(|error| format!("the list {name} keeps its entries: {error}"));
                    self.note(Subject::Feed(name), problem);
                }
            }
            sleep(FEED_CHECK_EVERY).await;
        }
    }

    /// Whether the last fetch of these URLs gave addresses.
    fn has_networks(&self, name: &str, feed: &Feed) -> bool {
        let catalog = self.0.records.catalog();
        self.fetched_at(name, feed).is_some()
            && segments::entries(&catalog, Origin::Url, name, 0)
                .any(|(entry, _)| list::range_of(entry).is_some())
    }

    /// Replaces the entries only if every URL makes sense. Returns what was skipped.
    async fn refresh(
        &self,
        name: &str,
        feed: &Feed,
        needs_networks: bool,
    ) -> Result<Vec<String>, CommitError> {
        let (entries, notes) = feed.fetch_entries().await.map_err(CommitError::Refused)?;
        if needs_networks && !entries.iter().any(|entry| list::range_of(entry).is_some()) {
            let why = "its URLs had addresses and now have only names; `starling lists follow` accepts that";
            return Err(CommitError::Refused(why.to_owned()));
        }
        let add = entries.into_iter().map(|entry| (entry, FOR_EVER)).collect();
        let change = Change { origin: Origin::Url, add, remove: Default::default() };
        if self.commit(name, change).await?.is_some() {
            for note in &notes {
                tracing::info!("the list {name}: {note}");
            }
        }
        self.0.records.set(Origin::Url.kind(), &format!("{name}/fetched"), Some(feed.mark()), None).await?;
        Ok(notes)
    }
}
