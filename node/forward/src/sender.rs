//! The task for one CDN. At one node it sends, and at the others it waits to take over.

use std::{sync::Arc, time::Duration};

use http::Uri;
use starling_base::{metrics::Counter, text::printable};
use starling_proto::{
    UnixMs,
    purge::{Change, EntryId, Mode, Record, Selector, Versions},
};
use starling_store::StoreError;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Parts, Target,
    apis::{Call, Selectors},
    progress::{KIND, Progress},
    settings::Secret,
    signing,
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
/// These errors have the status 400, but pass: CloudFront's throttling, a malformed token at Cloudflare, a wrong clock at Akamai.
const PASSING: [&str; 4] = ["TooManyInvalidations", "Throttling", r#"code\":6003"#, "Invalid timestamp"];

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
    purges: Vec<EntryId>,
    hard: Selectors,
    soft: Selectors,
    end: Versions,
    /// The entries up to here were lost before they could be read.
    lost: Versions,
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
                        if self.has_work(other.done.clone()).await {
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

    async fn has_work(&self, mut cursor: Versions) -> bool {
        while let Ok(batch) = self.read(&cursor, true).await {
            if !batch.purges.is_empty() || !batch.lost.is_empty() || batch.entries == 0 {
                return batch.entries > 0 || !batch.lost.is_empty();
            }
            cursor = batch.end;
        }
        false
    }

    async fn send_all(&self, mut progress: Progress) -> Result<std::convert::Infallible, Replaced> {
        let (mut stamps, mut singles) = (self.parts.store.stamps(), 0_usize);
        let (mut behind, mut oldest_ms) = (0, None);
        loop {
            self.is_sender().then_some(()).ok_or(Replaced)?;
            stamps.mark_unchanged();
            let batch = match self.read(&progress.done, singles > 0).await {
                Ok(batch) => batch,
                Err(error) => {
                    tracing::debug!(%error, "the purge logs cannot be read");
                    sleep(TICK).await;
                    continue;
                }
            };
            let has_work = !batch.purges.is_empty() || !batch.lost.is_empty();
            if has_work {
                match (self.deliver(&batch, &mut progress).await?, &batch.purges[..]) {
                    (Some(why), [id]) => {
                        tracing::error!(cdn = self.target.name, %id, "another CDN has rejected a purge: {why}");
                        progress.reject(id.clone(), why);
                    }
                    (Some(why), []) => {
                        tracing::error!(cdn = self.target.name, "another CDN has missed purges: {why}")
                    }
                    // Sending them one by one finds the purge that it objects to.
                    (Some(_), several) => {
                        singles = several.len();
                        continue;
                    }
                    (None, _) => {}
                }
                batch.lost.iter().for_each(|(region, version)| progress.forgotten.raise(region, version));
                singles = singles.saturating_sub(1);
                if progress.error.take().is_some() {
                    tracing::info!(cdn = self.target.name, "purges reach another CDN again");
                }
            }
            (progress.done, behind, oldest_ms) =
                (batch.end, behind + batch.entries, oldest_ms.or(batch.oldest_ms));
            let is_old = oldest_ms.is_some_and(|ms| ms + BEHIND_MS_MAX < self.parts.clock.wall_ms());
            if has_work || behind >= BEHIND_ENTRIES_MAX || is_old {
                self.save(&progress).await?;
                (behind, oldest_ms) = (0, None);
            } else if batch.entries == 0 {
                let _ = timeout(STALLED, stamps.changed()).await;
            }
        }
    }

    /// Reads a bounded part of each log, or up to the first purge.
    async fn read(&self, cursor: &Versions, is_single: bool) -> Result<Batch, StoreError> {
        let mut batch = Batch { end: cursor.clone(), ..Batch::default() };
        for (region, _) in self.parts.store.stamp().iter() {
            let at = cursor.get(region);
            let Some(part) = self.parts.store.missing_of(region, at).await? else { continue };
            if part.base.is_some() || at.is_some_and(|at| at.epoch != part.after.epoch) {
                tracing::warn!(cdn = self.target.name, %region, "a log has a gap, so another CDN purges everything");
                batch.lost.set(region.clone(), part.after);
                batch.hard.add(&Selector::Service);
            }
            batch.end.set(region.clone(), part.after);
            let mut count = 0;
            for entry in &part.entries {
                if count >= SELECTORS_MAX || (is_single && !batch.purges.is_empty()) {
                    break;
                }
                batch.end.set(region.clone(), entry.version);
                batch.entries += 1;
                batch.oldest_ms.get_or_insert(entry.at_ms);
                let Some(purge) = entry.purge().filter(|purge| purge.service == self.target.service) else {
                    continue;
                };
                // A release purges by tags that only this mesh knows.
                let is_release =
                    matches!(&entry.change, Change::Record(record, _) if record.kind == Record::BUCKET);
                let selectors = if is_release { &[Selector::Service] } else { &purge.selectors[..] };
                let merged = if purge.mode == Mode::Hard { &mut batch.hard } else { &mut batch.soft };
                selectors.iter().for_each(|selector| merged.add(selector));
                count += selectors.len();
                batch.purges.push(entry.id());
            }
        }
        Ok(batch)
    }

    /// Repeats each call until the CDN accepts or rejects it. Returns the reason for a rejection.
    async fn deliver(&self, batch: &Batch, progress: &mut Progress) -> Result<Option<String>, Replaced> {
        let (mut rejection, mut saved) = (None, Instant::now());
        for (selectors, mode) in [(&batch.hard, Mode::Hard), (&batch.soft, Mode::Soft)] {
            let reference = format!("{:?}{:?}", batch.purges, batch.lost);
            let calls = selectors.calls(&self.target, mode, &reference);
            for call in calls.map_err(|why| rejection = Some(why)).unwrap_or_default() {
                for failures in 0.. {
                    let (error, pause) = self.attempt(&call, failures).await;
                    let is_news = pause.is_some() && progress.error.is_none();
                    if pause.is_some() {
                        progress.error.clone_from(&error);
                    }
                    if is_news {
                        tracing::warn!(
                            cdn = self.target.name,
                            error,
                            "a purge has not reached another CDN, and is retried"
                        );
                    }
                    // A sender that keeps failing stays silent, so that another node tries.
                    if is_news || (pause.is_none() && saved.elapsed() >= SIGN_OF_LIFE) {
                        self.save(progress).await?;
                        saved = Instant::now();
                    }
                    let Some(pause) = pause else {
                        rejection = rejection.or(error);
                        break;
                    };
                    sleep(pause).await;
                    self.is_sender().then_some(()).ok_or(Replaced)?;
                }
            }
        }
        Ok(rejection)
    }

    /// Returns the error, and the pause if another attempt may help.
    async fn attempt(&self, call: &Call, failures: u32) -> (Option<String>, Option<Duration>) {
        let target = &*self.target;
        let base = target.url.as_ref().map(Uri::to_string).unwrap_or_default();
        let url = format!("{}{}", base.trim_end_matches('/'), call.path).parse::<Uri>();
        let (Ok(url), Some(endpoint)) = (url, &target.endpoint) else {
            return (Some("the URL does not fit into a request".to_owned()), None);
        };
        let fields = signing::fields(target, call, &url, (self.parts.clock.wall_ms() / 1000) as i64);
        let fields: Vec<_> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let (error, pause) = match endpoint.post_to(&url, &fields, call.body.clone().into()).await {
            Ok(body) => match serde_json::from_slice::<serde_json::Value>(&body) {
                // Cloudflare reports some errors with the status 200.
                Ok(answer) if answer["success"] == false => {
                    (format!("{endpoint:?} answers {}", answer["errors"]), None)
                }
                _ => {
                    self.requests.accepted.increment();
                    return (None, None);
                }
            },
            Err(error) => {
                let text = error.to_string();
                // A URL of a host that the account lacks must not hold up all later purges.
                let is_foreign = call.is_by_host()
                    && error.status().is_some_and(|status| matches!(status.as_u16(), 403 | 404 | 414));
                let is_final =
                    is_foreign || (error.is_rejection() && !PASSING.iter().any(|code| text.contains(code)));
                (text, (!is_final).then(|| error.pause(failures)))
            }
        };
        (if pause.is_some() { &self.requests.retried } else { &self.requests.rejected }).increment();
        let secrets = [&target.token, &target.access_token].map(Secret::text);
        let error = secrets
            .iter()
            .filter(|secret| !secret.is_empty())
            .fold(error, |text, secret| text.replace(secret, "*"));
        (Some(printable(&error[..error.floor_char_boundary(300)])), pause)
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
