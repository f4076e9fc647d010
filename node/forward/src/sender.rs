//! The task for one CDN. At one node it sends, and at the others it waits to take over.

use std::{sync::Arc, time::Duration};

use http::{StatusCode, Uri};
use starling_base::{metrics::Counter, text::printable};
use starling_proto::{
    UnixMs,
    purge::{Change, EntryId, Mode, Record, Selector, Versions},
};
use starling_store::StoreError;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    Parts, Target,
    apis::Call,
    progress::{KIND, Progress},
    queue::{Outcome, Queue, Source},
    settings::Secret,
    signing,
    verdict::Verdict,
};

/// The interval at which a waiting node looks at the sender, and at which a failed commit is repeated.
const TICK: Duration = Duration::from_secs(1);
/// A sender with work commits its progress at least this often, unless its calls fail.
const SIGN_OF_LIFE: Duration = Duration::from_secs(60);
const STALLED: Duration = Duration::from_secs(600);
/// The selectors from one log that are merged.
const SELECTORS_MAX: usize = 1000;
/// An idle cursor is committed when it is this far behind, long before the log drops anything.
const BEHIND_ENTRIES_MAX: usize = 1000;
const BEHIND_MS_MAX: u64 = 3_600_000;

pub struct Sender {
    pub parts: Arc<Parts>,
    pub target: Arc<Target>,
    pub requests: Arc<Requests>,
}

/// The requests to a CDN, by their result.
#[derive(Default)]
pub struct Requests {
    pub accepted: Counter,
    pub rejected: Counter,
    pub retried: Counter,
}

/// What the logs hold after a cursor.
#[derive(Default)]
struct Batch {
    /// The purges that are open, and the gaps, which have no selectors.
    purges: Vec<(Source, Mode, Option<Vec<Selector>>)>,
    end: Versions,
    entries: usize,
    oldest_ms: Option<UnixMs>,
}

/// Another node has taken over.
struct Replaced;

impl Sender {
    /// `since` is where a new CDN begins. It is not known before the node has caught up.
    pub async fn run(self, since: Option<Versions>) {
        while !self.parts.trust.is_caught_up() {
            sleep(TICK / 20).await;
        }
        let since = since.unwrap_or_else(|| Versions::clone(&self.parts.store.stamp()));
        loop {
            let new = || Progress { since: since.clone(), done: since.clone(), ..Progress::default() };
            let progress = Progress { sender: self.me(), ..self.await_turn().await.unwrap_or_else(new) };
            if self.is_sender() || self.commit(&progress).await {
                tracing::info!(cdn = self.target.name, "this node sends the purges to another CDN");
                let Err(Replaced) = self.send_all(progress).await;
            }
        }
    }

    /// Waits until no other node sends, and returns the record.
    async fn await_turn(&self) -> Option<Progress> {
        let (mut changed, mut vacant) = ((self.changed_at(), Instant::now()), Instant::now());
        loop {
            let (progress, view) = (self.progress(), (self.parts.view)());
            let live =
                || view.members.iter().filter(|(_, member)| member.status.is_in_ring()).map(|(id, _)| id);
            if changed.0 != self.changed_at() {
                changed = (self.changed_at(), Instant::now());
            }
            match &progress {
                Some(own) if own.sender == self.me() => return progress,
                Some(other) if live().any(|id| id.to_string() == other.sender) => {
                    vacant = Instant::now();
                    // The sender may have lost the table from its configuration.
                    if changed.1.elapsed() >= STALLED {
                        changed.1 = Instant::now();
                        if self.has_work(other).await {
                            return progress;
                        }
                    }
                }
                // Nodes take turns, so that few of them claim it at once.
                _ if vacant.elapsed() >= TICK * live().filter(|id| **id < view.me).count().min(5) as u32 => {
                    return progress;
                }
                _ => {}
            }
            sleep(TICK).await;
        }
    }

    async fn has_work(&self, progress: &Progress) -> bool {
        let mut cursor = progress.done.clone();
        while let Ok(batch) = self.read(&cursor, progress).await {
            if !batch.purges.is_empty() || batch.entries == 0 {
                return !batch.purges.is_empty();
            }
            cursor = batch.end;
        }
        false
    }

    async fn send_all(&self, found: Progress) -> Result<std::convert::Infallible, Replaced> {
        let (mut stamps, mut queue) =
            (self.parts.store.stamps(), Queue::new(Arc::clone(&self.target), found.clone()));
        let (mut behind, mut oldest_ms) = (0, None);
        loop {
            self.is_sender().then_some(()).ok_or(Replaced)?;
            stamps.mark_unchanged();
            let batch = match self.read(&queue.cursor, &found).await {
                Ok(batch) => batch,
                Err(error) => {
                    tracing::debug!(%error, "the purge logs cannot be read");
                    sleep(TICK).await;
                    continue;
                }
            };
            (behind, oldest_ms) = (behind + batch.entries, oldest_ms.or(batch.oldest_ms));
            queue.add(batch.purges, batch.end, self.parts.clock.wall_ms());
            self.deliver(&mut queue).await?;
            let is_old = oldest_ms.is_some_and(|ms| ms + BEHIND_MS_MAX < self.parts.clock.wall_ms());
            if queue.take_news() || behind >= BEHIND_ENTRIES_MAX || is_old {
                self.save(&queue.progress()).await?;
                (behind, oldest_ms) = (0, None);
            } else if batch.entries == 0 {
                let _ = timeout_at(queue.due().unwrap_or_else(|| Instant::now() + STALLED), stamps.changed())
                    .await;
            }
        }
    }

    /// Reads a bounded part of each log, without the purges that `found` has settled.
    async fn read(&self, cursor: &Versions, found: &Progress) -> Result<Batch, StoreError> {
        let mut batch = Batch { end: cursor.clone(), ..Batch::default() };
        for (region, _) in self.parts.store.stamp().iter() {
            let at = cursor.get(region);
            let Some(part) = self.parts.store.missing_of(region, at).await? else { continue };
            if part.base.is_some() || at.is_some_and(|at| at.epoch != part.after.epoch) {
                tracing::warn!(cdn = self.target.name, %region, "a log has a gap, so another CDN purges everything");
                let id = EntryId { region: region.clone(), version: part.after };
                batch.purges.push((
                    Source { id, before: at, at_ms: self.parts.clock.wall_ms() },
                    Mode::Hard,
                    None,
                ));
            }
            batch.end.set(region.clone(), part.after);
            let mut count = 0;
            for entry in &part.entries {
                if count >= SELECTORS_MAX {
                    break;
                }
                let source = Source { id: entry.id(), before: batch.end.get(region), at_ms: entry.at_ms };
                batch.end.set(region.clone(), entry.version);
                batch.entries += 1;
                batch.oldest_ms.get_or_insert(entry.at_ms);
                // Any visitor can cause these, and other CDNs limit or bill their purges.
                if entry.is_of_writes() {
                    continue;
                }
                let purge = entry.purge().filter(|purge| purge.service == self.target.service);
                let Some(purge) = purge.filter(|_| found.is_open(&source.id)) else { continue };
                // A release purges by tags that only this mesh knows.
                let is_release =
                    matches!(&entry.change, Change::Record(record, _) if record.kind == Record::BUCKET);
                let selectors = if is_release { &[Selector::Service] } else { &purge.selectors[..] };
                count += selectors.len();
                let revealed = selectors.iter().map(|selector| self.parts.purges.reveal(selector));
                batch.purges.push((source, purge.mode, Some(revealed.collect())));
            }
        }
        Ok(batch)
    }

    /// Sends until only calls are left that wait for a retry. While the CDN is down, later purges stay in the logs.
    async fn deliver(&self, queue: &mut Queue) -> Result<(), Replaced> {
        let (cdn, mut saved, mut outages) = (&self.target.name, Instant::now(), 0);
        // Retries that become due meanwhile wait for the next round, so that they cannot keep new purges unread.
        let began = Instant::now();
        while let Some(job) = queue.take(began) {
            let outcome = self.attempt(&queue.call(&job), &job.parameters(), job.failures.max(outages)).await;
            let was_down = queue.is_down();
            if matches!(outcome.verdict, Verdict::Refused | Verdict::Denied) && job.failures == 1 {
                tracing::warn!(cdn, error = outcome.why, "another CDN refuses a purge, which is retried");
            }
            queue.settle(job, &outcome, Instant::now(), self.parts.clock.wall_ms());
            let is_down = queue.is_down();
            match (was_down, is_down) {
                (false, true) => tracing::warn!(
                    cdn,
                    error = outcome.why,
                    "a purge has not reached another CDN, and is retried"
                ),
                (true, false) => tracing::info!(cdn, "purges reach another CDN again"),
                _ => {}
            }
            if (is_down || saved.elapsed() >= SIGN_OF_LIFE) && queue.take_news() {
                self.save(&queue.progress()).await?;
                saved = Instant::now();
            }
            outages = if is_down { outages + 1 } else { 0 };
            if is_down {
                sleep(outcome.pause).await;
                self.is_sender().then_some(()).ok_or(Replaced)?;
            }
        }
        Ok(())
    }

    /// `parameters` are those of the call's URLs. An error may repeat them, and is kept in records and logs.
    async fn attempt(&self, call: &Call, parameters: &str, failures: u32) -> Outcome {
        let target = &*self.target;
        let base = target.url.as_ref().map(Uri::to_string).unwrap_or_default();
        let url = format!("{}{}", base.trim_end_matches('/'), call.path).parse::<Uri>();
        let (Ok(url), Some(endpoint)) = (url, &target.endpoint) else {
            let why = "the URL does not fit into a request".to_owned();
            return Outcome { verdict: Verdict::Invalid, why, pause: Duration::ZERO };
        };
        let fields = signing::fields(target, call, &url, (self.parts.clock.wall_ms() / 1000) as i64);
        let fields: Vec<_> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let posted = endpoint.post_to(&url, &fields, call.body.clone().into()).await;
        // Even a success of HTTP needs the API's own acknowledgement.
        let response = posted.map_or_else(|error| error, |body| endpoint.unacknowledged(body));
        let judge = |status: StatusCode| Verdict::of(target.api, call, status.as_u16(), response.body());
        let verdict = response.status().map_or(Verdict::Down, judge);
        match verdict {
            Verdict::Accepted => self.requests.accepted.increment(),
            Verdict::Invalid => self.requests.rejected.increment(),
            Verdict::Refused | Verdict::Denied | Verdict::Down => self.requests.retried.increment(),
        }
        let message = match response.status() {
            Some(status) if verdict != Verdict::Accepted => {
                endpoint.describe(status, response.body(), parameters)
            }
            _ => response.to_string(),
        };
        let secrets = [&target.token, &target.access_token].map(Secret::text);
        let why = secrets
            .iter()
            .filter(|secret| !secret.is_empty())
            .fold(message, |text, secret| text.replace(secret, "*"));
        Outcome {
            verdict,
            why: printable(&why[..why.floor_char_boundary(300)]),
            pause: response.pause(failures),
        }
    }

    async fn save(&self, progress: &Progress) -> Result<(), Replaced> {
        while self.is_sender() {
            if self.commit(progress).await {
                return Ok(());
            }
        }
        Err(Replaced)
    }

    /// After a failure it pauses, and returns false.
    async fn commit(&self, progress: &Progress) -> bool {
        let value = serde_json::json!(progress).to_string();
        let Err(error) = self.parts.records.set(KIND, &self.target.name, Some(value), None).await else {
            return true;
        };
        tracing::debug!(%error, cdn = self.target.name, "the progress of purges is not committed");
        sleep(TICK).await;
        false
    }

    fn progress(&self) -> Option<Progress> {
        Progress::read(&self.parts.records.catalog(), &self.target.name)
    }

    fn changed_at(&self) -> Option<starling_proto::purge::Hlc> {
        self.parts.records.catalog().record(KIND, &self.target.name).map(|record| record.at)
    }

    fn is_sender(&self) -> bool {
        self.progress().is_some_and(|progress| progress.sender == self.me())
    }

    fn me(&self) -> String {
        self.parts.me.to_string()
    }
}
