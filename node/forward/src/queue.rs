//! The calls that a CDN has yet to accept. It does no I/O, and reads no clock.
//!
//! A call that an item may have caused to fail is halved until that item is alone. A call that may pass later waits, and
//! later purges overtake it. The record follows from what is left, and the next sender reads that from the logs again.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use starling_proto::{
    UnixMs,
    purge::{EntryId, Mode, Selector, Version, Versions},
};
use tokio::time::Instant;

use crate::{
    Target,
    apis::{self, CALL_BYTES_MAX, Call, Kind},
    progress::Progress,
    verdict::Verdict,
};

/// When more than this waits, one purge of everything replaces it.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// What an item takes beside its text, for each of its purges.
const ITEM_BYTES: usize = 128;
/// An item fails if the CDN still refuses it, but accepts others, this long after its purge.
const REFUSED_MS_MAX: u64 = 24 * 3_600_000;
/// The longest pause between the retries of two different calls.
const RETRY_GAP_MAX: Duration = Duration::from_secs(1);

/// A purge, or the end of a gap in a log.
pub struct Source {
    pub id: EntryId,
    /// The cursor of its log before it.
    pub before: Option<Version>,
    pub at_ms: UnixMs,
}

pub struct Queue {
    target: Arc<Target>,
    /// The logs are read up to here.
    pub cursor: Versions,
    /// The record, apart from what follows from the jobs.
    record: Progress,
    jobs: VecDeque<Job>,
    /// Up to here, one purge of everything stands for purges that no job names.
    replaced: Versions,
    retry_at: Option<Instant>,
    accepted_ms: UnixMs,
    has_news: bool,
}

/// The items of one call.
pub struct Job {
    /// Whether it is soft, and its kind.
    class: (bool, Kind),
    items: Vec<(String, Vec<Arc<Source>>)>,
    /// Why it waits, and until when.
    refusal: Option<(String, Instant)>,
    /// How often exactly these items were refused.
    pub failures: u32,
}

/// The result of one attempt.
pub struct Outcome {
    pub verdict: Verdict,
    pub why: String,
    /// The time before the same call is repeated.
    pub pause: Duration,
}

type Items = BTreeMap<(bool, Kind), BTreeMap<String, Vec<Arc<Source>>>>;

impl Queue {
    pub fn new(target: Arc<Target>, record: Progress) -> Self {
        let (cursor, jobs, replaced) = (record.done.clone(), VecDeque::new(), Versions::default());
        Self { target, cursor, record, jobs, replaced, retry_at: None, accepted_ms: 0, has_news: false }
    }

    /// Takes what the logs hold up to `end`. A gap has no selectors.
    pub fn add(&mut self, read: Vec<(Source, Mode, Option<Vec<Selector>>)>, end: Versions, now_ms: UnixMs) {
        let mut items = Items::new();
        if self.bytes() > WAITING_BYTES_MAX {
            tracing::warn!(cdn = self.target.name, "too many purges wait, so another CDN purges everything");
            items.entry((false, Kind::All)).or_default().insert(String::new(), self.replace_all());
        }
        for (source, mode, selectors) in read {
            let source = Arc::new(source);
            if selectors.is_none() {
                self.replace(&source.id);
            }
            for selector in selectors.as_deref().unwrap_or(&[Selector::Service]) {
                let translated = apis::items(&self.target, selector);
                for (kind, text) in
                    translated.map_err(|why| self.reject(&source, why, now_ms)).unwrap_or_default()
                {
                    let of_class = items.entry((mode == Mode::Soft, kind)).or_default();
                    of_class.entry(text).or_default().push(Arc::clone(&source));
                }
            }
            self.has_news = true;
        }
        self.cursor = end;
        self.plan(items);
    }

    /// Removes a call that was never refused, or else one whose retry is due. It must go back to [`Self::settle`].
    pub fn take(&mut self, now: Instant) -> Option<Job> {
        let due = |job: &Job| job.refusal.as_ref().map(|(_, due)| *due);
        let (at, job) = self.jobs.iter().enumerate().min_by_key(|(_, job)| due(job))?;
        due(job).is_none_or(|due| self.retry_at.max(Some(due)) <= Some(now)).then_some(())?;
        self.jobs.remove(at)
    }

    /// When the next retry is due.
    pub fn due(&self) -> Option<Instant> {
        let first = self.jobs.iter().filter_map(|job| Some(job.refusal.as_ref()?.1)).min()?;
        self.retry_at.max(Some(first))
    }

    pub fn call(&self, job: &Job) -> Call {
        let texts: Vec<_> = job.items.iter().map(|(text, _)| text.as_str()).collect();
        let ids: String = job.sources().map(|source| format!("{} ", source.id)).collect();
        apis::call(&self.target, job.class, &texts, &format!("{ids}{:?}", self.replaced))
    }

    pub fn settle(&mut self, mut job: Job, outcome: &Outcome, now: Instant, now_ms: UnixMs) {
        let Outcome { verdict, why, pause } = outcome;
        let error = (*verdict == Verdict::Down).then(|| why.clone());
        // A sender that keeps failing stays silent, so that another node tries.
        self.has_news |= error.is_some() != self.record.error.is_some()
            || matches!(verdict, Verdict::Accepted | Verdict::Invalid)
            || (error.is_none() && job.refusal.is_none());
        self.record.error = error;
        if matches!(verdict, Verdict::Refused | Verdict::Denied) {
            self.retry_at = Some(now + RETRY_GAP_MAX.min(*pause));
            job.refusal = Some((why.clone(), now));
        }
        match verdict {
            Verdict::Down => self.jobs.push_back(job),
            Verdict::Accepted => self.accept(&job, now_ms),
            Verdict::Invalid | Verdict::Refused if job.items.len() > 1 => {
                let items = job.items.split_off(job.items.len() / 2);
                let half = Job { class: job.class, items, refusal: job.refusal.clone(), failures: 0 };
                self.jobs.extend([Job { failures: 0, ..job }, half]);
            }
            Verdict::Invalid => job.sources().for_each(|source| self.reject(source, why, now_ms)),
            Verdict::Refused | Verdict::Denied => {
                if *verdict == Verdict::Refused && job.class.1 != Kind::All {
                    let accepted_ms = self.accepted_ms;
                    let is_old = |source: &mut Arc<Source>| source.at_ms + REFUSED_MS_MAX < accepted_ms;
                    job.items[0]
                        .1
                        .extract_if(.., is_old)
                        .for_each(|source| self.reject(&source, why, now_ms));
                }
                self.defer(Job {
                    refusal: Some((why.clone(), now + *pause)),
                    failures: job.failures + 1,
                    ..job
                });
            }
        }
    }

    /// Whether the record has changed since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    pub fn is_down(&self) -> bool {
        self.record.error.is_some()
    }

    pub fn progress(&self) -> Progress {
        let (mut done, mut tried) = (self.cursor.clone(), self.cursor.clone());
        let mut waiting = BTreeMap::new();
        for job in &self.jobs {
            for source in job.sources() {
                hold(&mut done, source);
                match &job.refusal {
                    Some((why, _)) => {
                        waiting
                            .insert((source.at_ms, &source.id.region, source.id.version), (&source.id, why));
                    }
                    None => hold(&mut tried, source),
                }
            }
        }
        let error = self.record.error.clone().filter(|_| !self.jobs.is_empty());
        let mut progress =
            Progress { done, tried, unlisted: self.replaced.clone(), error, ..self.record.clone() };
        progress.list_waiting(waiting.into_values().rev());
        progress
    }

    fn plan(&mut self, items: Items) {
        for (class, items) in items {
            let (mut items, count_max) =
                (items.into_iter().peekable(), apis::count_max(self.target.api, class.1));
            while let Some(first) = items.next() {
                let (mut bytes, mut part) = (apis::item_bytes(&first.0), vec![first]);
                while let Some(item) = items.next_if(|(text, _)| {
                    bytes += apis::item_bytes(text);
                    part.len() < count_max && bytes <= CALL_BYTES_MAX
                }) {
                    part.push(item);
                }
                self.jobs.push_back(Job { class, items: part, refusal: None, failures: 0 });
            }
        }
    }

    fn accept(&mut self, job: &Job, now_ms: UnixMs) {
        self.accepted_ms = now_ms;
        if let (is_soft, Kind::All) = job.class {
            // A refused item may lie outside of what the id names.
            let is_needed = |other: &Job| other.refusal.is_some() && other.class.1 != Kind::All;
            self.jobs.retain(|other| (is_soft && !other.class.0) || is_needed(other));
        }
        // The cause has passed, so all that waits is merged and tried again.
        if job.failures > 0 {
            let mut items = Items::new();
            for Job { class, items: own, .. } in self.jobs.drain(..) {
                for (text, sources) in own {
                    items.entry(class).or_default().entry(text).or_default().extend(sources);
                }
            }
            self.plan(items);
        }
    }

    /// An item that waits alone does so once, however many purges name it.
    fn defer(&mut self, mut job: Job) {
        let is_twin = |other: &&mut Job| match (&other.items[..], &job.items[..]) {
            ([(theirs, _)], [(ours, _)]) => {
                other.class == job.class && theirs == ours && other.refusal.is_some()
            }
            _ => false,
        };
        match self.jobs.iter_mut().find(is_twin) {
            Some(twin) => twin.items[0].1.append(&mut job.items[0].1),
            None if job.sources().next().is_some() => self.jobs.push_back(job),
            None => {}
        }
    }

    fn reject(&mut self, source: &Source, why: &str, now_ms: UnixMs) {
        if self.record.reject(&source.id, why, now_ms) {
            tracing::error!(cdn = self.target.name, id = %source.id, "another CDN has rejected a purge: {why}");
        }
        self.has_news = true;
    }

    /// Drops all jobs, and returns the first purge of each log.
    fn replace_all(&mut self) -> Vec<Arc<Source>> {
        let mut all: Vec<_> = self.jobs.iter().flat_map(Job::sources).cloned().collect();
        all.iter().for_each(|source| self.replace(&source.id));
        all.sort_by_key(|source| (source.id.region.clone(), source.before));
        all.dedup_by_key(|source| source.id.region.clone());
        self.jobs.clear();
        all
    }

    fn replace(&mut self, id: &EntryId) {
        self.replaced.raise(&id.region, id.version);
        self.record.forgotten.raise(&id.region, id.version);
    }

    fn bytes(&self) -> usize {
        let items = self.jobs.iter().flat_map(|job| &job.items);
        items.map(|(text, sources)| text.len() + ITEM_BYTES * sources.len()).sum()
    }
}

impl Job {
    /// What follows the paths of its items, which may be secret.
    pub fn parameters(&self) -> String {
        self.items.iter().filter_map(|(text, _)| text.get(text.find(['?', ';'])?..)).collect()
    }

    fn sources(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.items.iter().flat_map(|(_, sources)| sources)
    }
}

/// Keeps a cursor before a purge.
fn hold(cursor: &mut Versions, source: &Source) {
    if let Some(at) = cursor.take(&source.id.region).min(source.before) {
        cursor.set(source.id.region.clone(), at);
    }
}

#[cfg(test)]
mod tests {
    use starling_cluster::purges::ForwardState::{self, *};

    use super::*;
    use crate::settings::Api;

    /// A queue in virtual time.
    struct Run {
        queue: Queue,
        now: Instant,
        now_ms: UnixMs,
        last: u64,
    }

    fn id(index: u64) -> EntryId {
        format!("eu/1/{index}").parse().unwrap()
    }

    fn url(text: impl std::fmt::Display) -> Selector {
        Selector::Url(text.to_string())
    }

    fn refusing(word: &'static str) -> impl Fn(&str) -> Verdict {
        move |call| if call.contains(word) { Verdict::Refused } else { Verdict::Accepted }
    }

    impl Run {
        fn new(api: Api) -> Self {
            let target = Arc::new(Target { api, id: "7".into(), ..Target::default() });
            Self { queue: Queue::new(target, Progress::default()), now: Instant::now(), now_ms: 1, last: 0 }
        }

        fn purge(&mut self, selectors: impl IntoIterator<Item = Selector>) {
            let before = Some(id(self.last).version);
            self.last += 1;
            let (source, mut end) =
                (Source { id: id(self.last), before, at_ms: self.now_ms }, Versions::default());
            end.set(source.id.region.clone(), source.id.version);
            self.queue.add(
                vec![(source, Mode::Hard, Some(selectors.into_iter().collect()))],
                end,
                self.now_ms,
            );
        }

        /// Sends what is due after a minute, and returns the calls.
        fn send(&mut self, cdn: impl Fn(&str) -> Verdict) -> Vec<String> {
            let mut sent = Vec::new();
            self.now += Duration::from_secs(60);
            while let Some(job) = self.queue.take(self.now) {
                let Call { path, body, .. } = self.queue.call(&job);
                let call = path + &body;
                let outcome =
                    Outcome { verdict: cdn(&call), why: "no".into(), pause: Duration::from_secs(1) };
                self.queue.settle(job, &outcome, self.now, self.now_ms);
                sent.push(call);
            }
            sent
        }

        fn states<const N: usize>(&self, indexes: [u64; N]) -> [ForwardState; N] {
            let progress = self.queue.progress();
            indexes.map(|index| progress.state(&id(index)).unwrap().0)
        }
    }

    #[test]
    fn long_lists_are_cut_at_the_limits_of_each_api() {
        let count = |api, of: fn(String) -> Selector, padding: &str| {
            let mut run = Run::new(api);
            run.purge((0..300).map(|at| of(format!("a.test/{padding}{at}"))));
            let calls = run.send(|_| Verdict::Accepted);
            assert!(calls.iter().all(|call| call.len() < 41_000));
            calls.len()
        };
        assert_eq!(count(Api::Cloudflare, Selector::Url, ""), 6);
        assert_eq!(count(Api::Fastly, Selector::Tag, ""), 2);
        assert_eq!(count(Api::CloudFront, Selector::Prefix, ""), 20);
        assert_eq!(count(Api::CloudFront, |url| Selector::Url(url + "*"), ""), 20);
        assert_eq!(count(Api::CloudFront, Selector::Url, &"&".repeat(60)), 3);
        assert_eq!(count(Api::Akamai, Selector::Url, &"a".repeat(300)), 3);
    }

    #[test]
    fn a_purge_of_everything_replaces_other_calls_only_once_it_is_accepted() {
        let selectors = || [Selector::Prefix("a.test/img/".into()), url("a.test/a")];
        let mut run = Run::new(Api::Fastly);
        run.purge(selectors());
        assert_eq!(run.send(|_| Verdict::Accepted), ["/service/7/purge_all"]);
        run.purge(selectors());
        assert_eq!(run.send(refusing("purge_all")), ["/service/7/purge_all", "/purge/a.test/a"]);
        assert_eq!(run.states([1, 2]), [Accepted, Pending]);
    }

    #[test]
    fn an_item_fails_after_a_day_only_if_the_cdn_accepts_others() {
        let mut run = Run::new(Api::Fastly);
        run.purge([url("other.test/a")]);
        run.now_ms += 7 * REFUSED_MS_MAX;
        (0..2).for_each(|_| assert_eq!(run.send(refusing("other")).len(), 1));
        assert_eq!(run.states([1]), [Pending]);
        run.purge([url("a.test/a")]);
        assert_eq!(run.send(refusing("other")), ["/purge/a.test/a", "/purge/other.test/a"]);
        assert_eq!((run.states([1, 2]), run.queue.due()), ([Failed, Accepted], None));
    }

    #[test]
    fn the_queue_and_the_record_stay_small_and_nothing_that_waits_counts_as_accepted() {
        let mut run = Run::new(Api::Akamai);
        for purge in 0..80 {
            run.purge((0..40).map(|at| url(format!("a.test/{purge}/{at:2000}"))));
            run.send(|_| Verdict::Denied);
            assert!(run.queue.bytes() < WAITING_BYTES_MAX + 100_000);
            assert_eq!(run.states([1, 1 + purge / 2, 1 + purge]), [Pending; 3]);
        }
        assert!(serde_json::json!(run.queue.progress()).to_string().len() < 5_000);
        assert!(run.send(|_| Verdict::Accepted).iter().any(|call| call.contains("cpcode")));
        assert_eq!((run.states([1, 80]), run.queue.due()), ([Unknown, Accepted], None));
    }

    #[test]
    fn the_record_tells_the_next_sender_and_an_earlier_release_what_is_left() {
        let mut run = Run::new(Api::Akamai);
        for host in ["a", "other", "a"] {
            run.purge([url(format!("{host}.test/{}", run.last))]);
            run.send(refusing("other"));
        }
        let progress = run.queue.progress();
        assert_eq!([1, 2, 3, 4].map(|index| progress.is_open(&id(index))), [false, true, false, true]);
        assert_eq!(progress.done.get(&id(1).region), Some(id(1).version));
    }
}
