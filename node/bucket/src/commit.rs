//! From a change to the log entry that makes it visible.
//!
//! Every node sends its changes to the leader of the bucket's home region. The leader applies all that are waiting to
//! the index, stores the new index blocks, and proposes the next head together with its purge. Safety does not rest on
//! there being one leader: a head that lost its compare-and-swap is built again from the winner's.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_api::buckets::inventory::Tree;
use starling_base::tokens::Author;
use starling_inputs::site::pushed;
use starling_proto::purge::{Change, EntryId, Mode, Purge, Selector};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use tokio_util::task::TaskTracker;

use super::{
    Bucket, BucketError, Condition, File,
    file::is_asset,
    head::{Head, Space},
    home::MOVE_AFTER,
    merge::Source,
    share::Charge,
    site,
    tree::Edits,
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// A change that was not committed is tried again for this long, which covers an election.
const RETRY_FOR: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Changes of one bucket that wait for the next commit.
const WAITING_MAX: usize = 1_024;

/// New variants go at the end.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Operation {
    Create,
    Put(Space, String, Box<File>, Condition),
    Delete(Space, Vec<String>),
    Release {
        tree: Tree,
        message: String,
        kept: usize,
    },
    Rollback(u64),
    Clear,
    MoveHome,
    /// Gives a bucket without releases those of this head, which is JSON. Code and keys of functions are merged.
    Restore(String),
    /// Deletes the files of these keys that still have these entity tags.
    DeleteUnchanged(Vec<(String, String)>),
    /// Moves the home to the committer's region, if it is still this one.
    TakeOver(String),
    /// Brings in the writes of this head, which is JSON.
    Merge(String),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Proposal {
    operation: Operation,
    copies: usize,
    /// After this the blocks that it names may be collected, so it must not be proposed any more.
    valid_for: Duration,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Committed {
    pub id: EntryId,
    pub release: u64,
}

/// The changes that wait, by bucket. A bucket has an entry for as long as a task commits for it.
#[derive(Default)]
pub(super) struct Queues {
    waiting: Mutex<HashMap<Arc<str>, Vec<Waiting>>>,
    /// Each change holds a token until it has its outcome.
    changes: TaskTracker,
    last: Mutex<Option<EntryId>>,
}

impl Queues {
    /// Refuses further changes, finishes the others, and returns the last entry that this node has committed.
    pub async fn close(&self) -> Option<EntryId> {
        self.changes.close();
        self.changes.wait().await;
        self.last.lock().take()
    }

    pub fn is_closed(&self) -> bool {
        self.changes.is_closed()
    }
}

struct Waiting {
    proposal: Proposal,
    deadline: Instant,
    reply: oneshot::Sender<Outcome>,
}

type Outcome = Result<Committed, BucketError>;

impl Bucket {
    /// Commits an operation whose blocks were confirmed at `confirmed` or later.
    #[starling_base::boxed]
    pub(super) async fn commit(&self, operation: Operation, confirmed: Instant) -> Outcome {
        let expires = confirmed + self.shared.parts.settings.gc_grace / 2;
        let (began, mut unknown) = (Instant::now(), None);
        let propose = |node, operation| {
            let valid_for = expires.saturating_duration_since(Instant::now());
            self.commit_at(node, Proposal { operation, copies: self.settings.copies, valid_for })
        };
        // A second attempt at a conditional write could fail because of the first.
        let is_repeatable = match &operation {
            Operation::Put(.., condition) => *condition == Condition::Always,
            other => !matches!(other, Operation::Restore(_)),
        };
        let author = Author::current();
        loop {
            if let Err(error) = author.check(RETRY_FOR).await {
                return Err(unknown.unwrap_or_else(|| BucketError::Unavailable(error.to_string())));
            }
            let is_last = began.elapsed() >= RETRY_FOR;
            let attempt = async {
                let (node, former) = self.committer(&operation, began.elapsed() >= MOVE_AFTER).await?;
                if let Some(former) = former {
                    let moved = propose(node, Operation::TakeOver(former)).await;
                    moved.map_err(|error| BucketError::Unavailable(error.to_string()))?;
                }
                propose(node, operation.clone()).await
            };
            let outcome = tokio::select! {
                biased;
                // A proposal that still waits in the queue is then left out of its batch.
                error = author.until_revoked() => return Err(BucketError::Unknown(error.to_string())),
                outcome = attempt.boxed() => outcome,
            };
            let error = match outcome {
                Err(error @ BucketError::Unknown(_)) if is_repeatable => unknown.insert(error).clone(),
                Err(error @ BucketError::Unavailable(_)) => error,
                outcome => return outcome.map_err(|error| unknown.unwrap_or(error)),
            };
            let is_over = is_last || began.elapsed() >= TIMEOUT || Instant::now() + RETRY_PAUSE >= expires;
            if is_over
                || self.shared.queues.is_closed()
                || (unknown.is_some() && self.shared.parts.mesh.is_none())
            {
                return Err(unknown.unwrap_or(error));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Has this node commit a proposal with the next batch.
    pub(super) async fn enqueue(&self, proposal: Proposal) -> Outcome {
        let _under_way = self.shared.queues.changes.token();
        if self.shared.queues.is_closed() {
            return Err(self.shared.stopping());
        }
        let (reply, outcome) = oneshot::channel();
        {
            let mut queues = self.shared.queues.waiting.lock();
            let queue = queues.entry(Arc::clone(&self.name)).or_insert_with(|| {
                self.shared.spawn(self.clone().drain_queue());
                Vec::new()
            });
            if queue.len() >= WAITING_MAX {
                return Err(BucketError::Unavailable(
                    "too many changes of the bucket are waiting".to_owned(),
                ));
            }
            queue.push(Waiting {
                deadline: Instant::now() + proposal.valid_for.min(TIMEOUT),
                proposal,
                reply,
            });
        }
        let stopped = || BucketError::Unknown(format!("{} stopped while it was committing", self.me().name));
        // Nobody drains the queue of a node that has stopped.
        self.shared.parts.stop.run_until_cancelled(outcome).await.and_then(Result::ok).ok_or_else(stopped)?
    }

    fn drain_queue(mut self) -> BoxFuture<'static, ()> {
        async move {
            while let Some(batch) = self.next_batch() {
                let now = Instant::now();
                let (batch, late): (Vec<_>, Vec<_>) =
                    batch.into_iter().partition(|waiting| waiting.deadline > now);
                late.into_iter().for_each(|waiting| drop(waiting.reply.send(Err(too_late()))));
                let Some(deadline) = batch.iter().map(|waiting| waiting.deadline).min() else { continue };
                self.settings.copies =
                    batch.iter().map(|waiting| waiting.proposal.copies).fold(1, usize::max);
                let outcomes = self.commit_batch(&batch, deadline).await;
                let outcomes =
                    outcomes.unwrap_or_else(|error| batch.iter().map(|_| Err(error.clone())).collect());
                for (waiting, outcome) in batch.into_iter().zip(outcomes) {
                    // The requester may have gone.
                    let _ = waiting.reply.send(outcome);
                }
            }
        }
        .boxed()
    }

    fn next_batch(&self) -> Option<Vec<Waiting>> {
        let mut queues = self.shared.queues.waiting.lock();
        let mut batch = std::mem::take(queues.get_mut(&self.name)?);
        // A requester that has given up may have sent a later change, which this one must not overwrite.
        batch.retain(|waiting| !waiting.reply.is_closed());
        if batch.is_empty() {
            queues.remove(&self.name);
            return None;
        }
        Some(batch)
    }

    async fn commit_batch(&self, batch: &[Waiting], deadline: Instant) -> Result<Vec<Outcome>, BucketError> {
        self.reconcile_if_alone().await?;
        // The home may have moved while this node was down.
        self.shared.caught_up().await;
        loop {
            let parts = &self.shared.parts;
            let new = || Head::new(&self.me().region, parts.mesh.is_none(), parts.clock.wall_ms());
            let old = self.head()?.unwrap_or_else(new);
            let mut head = old.clone();
            let at_ms = head.begin(self.shared.writer, parts.clock.now_ms());
            let mut draft = Draft {
                bucket: self,
                head,
                at_ms,
                edits: BTreeMap::new(),
                growth_bytes: 0,
                has_merged: false,
            };
            let mut releases = Vec::new();
            let prepare = async {
                for waiting in batch {
                    releases.push(draft.apply(&waiting.proposal.operation).await?);
                }
                draft.flush().await?;
                Ok::<_, BucketError>(self.purge_between(&old, &draft.head, draft.has_merged).await)
            };
            let purge = timeout_at(deadline, prepare).await.map_err(|_| too_late())??;
            if releases.iter().all(Result::is_err) {
                return Ok(releases.into_iter().filter_map(Result::err).map(Err).collect());
            }
            if Instant::now() >= deadline {
                return Err(too_late());
            }
            let (mut head, commit) = (draft.head, rand::random());
            head.copies = self.settings.copies;
            let change = Change::Record(head.advance(&self.name, commit), purge);
            let id = tokio::select! {
                id = parts.host.commit(change, deadline) => id?,
                error = self.home_fails() => return Err(error),
            };
            match self.head().ok().flatten().and_then(|now| now.descends_from(head.generation, commit)) {
                Some(true) => {
                    *self.shared.queues.last.lock() = Some(id.clone());
                    self.save(&head).await.map_err(|error| BucketError::Unknown(error.to_string()))?;
                    let committed = |release: Option<u64>| Committed {
                        id: id.clone(),
                        release: release.unwrap_or(head.current),
                    };
                    return Ok(releases.into_iter().map(|release| release.map(committed)).collect());
                }
                Some(false) => {}
                None => {
                    return Err(BucketError::Unknown(format!("it is not known whether {id} took effect")));
                }
            }
        }
    }

    async fn purge_between(&self, old: &Head, new: &Head, has_merged: bool) -> Option<Purge> {
        let (before, after) = (old.tree(Space::Live), new.tree(Space::Live));
        // Responses from before the first release may have no tags, and a former home may have served other files.
        let is_tagged = (old.current != 0 || before == after) && old.home == new.home && !has_merged;
        let selectors = match self.changed_keys(before, after, Purge::SELECTORS_MAX - 1).await {
            Ok(Some(keys))
                if is_tagged && !keys.iter().any(|key| pushed::RULE_FILES.contains(&key.as_str())) =>
            {
                let previous =
                    (old.previous_tree() != new.previous_tree()).then(|| site::PREVIOUS_TAG.to_owned());
                keys.iter().map(|key| site::tag(key)).chain(previous).map(Selector::Tag).collect()
            }
            // That covers an old index that cannot be read: a release must be able to replace it.
            _ => vec![Selector::Service],
        };
        (!selectors.is_empty()).then(|| Purge { service: self.name.to_string(), selectors, mode: Mode::Hard })
    }
}

/// The next head while it is built.
struct Draft<'a> {
    bucket: &'a Bucket,
    head: Head,
    /// The time of its commit.
    at_ms: u64,
    edits: BTreeMap<Space, Edits>,
    /// How much longer the files that `edits` puts into the served release are than those that they replace.
    growth_bytes: u64,
    has_merged: bool,
}

impl Draft<'_> {
    async fn current(&self, space: Space, key: &str) -> Result<Option<File>, BucketError> {
        match self.edits.get(&space).and_then(|edits| edits.get(key)) {
            Some(edited) => Ok(edited.clone()),
            None => self.bucket.find(self.head.tree(space), key).await,
        }
    }

    /// Returns the release that the operation switched to. The outer error fails the batch, the inner one the operation.
    async fn apply(
        &mut self,
        operation: &Operation,
    ) -> Result<Result<Option<u64>, BucketError>, BucketError> {
        let parts = &self.bucket.shared.parts;
        if matches!(operation, Operation::MoveHome)
            || matches!(operation, Operation::TakeOver(former) if *former == self.head.home)
            || parts.mesh.is_none()
            || self.bucket.shared.is_closed(&self.head.home)
        {
            self.head.move_home(&parts.me.region);
        }
        if self.head.home != parts.me.region {
            return Ok(Err(BucketError::Unavailable(format!("the bucket's home is now {}", self.head.home))));
        }
        match operation {
            Operation::Create | Operation::MoveHome | Operation::TakeOver(_) => {}
            Operation::Put(space, key, file, condition) => {
                let replaced = self.current(*space, key).await?;
                if !condition.holds(replaced.as_ref()) {
                    return Ok(Err(BucketError::Precondition(format!(
                        "the condition does not hold for {key:?}"
                    ))));
                }
                if *space == Space::Live {
                    let growth =
                        file.content.bytes.saturating_sub(replaced.map_or(0, |old| old.content.bytes));
                    if let Err(error) = self.check_grant(self.served_bytes() + growth) {
                        return Ok(Err(error));
                    }
                    self.growth_bytes += growth;
                }
                let file = File { modified_ms: self.at_ms, ..File::clone(file) };
                self.edits.entry(*space).or_default().insert(key.clone(), Some(file));
            }
            Operation::Delete(space, keys) => {
                // A deleted asset must not come back from the previous release.
                if *space == Space::Live && keys.iter().any(|key| is_asset(key)) {
                    self.head.previous = 0;
                }
                self.edits.entry(*space).or_default().extend(keys.iter().map(|key| (key.clone(), None)));
            }
            Operation::DeleteUnchanged(files) => {
                for (key, etag) in files {
                    if self.current(Space::Live, key).await?.is_some_and(|file| file.etag == *etag) {
                        self.edits.entry(Space::Live).or_default().insert(key.clone(), None);
                    }
                }
            }
            Operation::Release { tree, message, kept } => {
                self.flush().await?;
                if let Err(error) = self.check_grant(tree.bytes) {
                    return Ok(Err(error));
                }
                self.head.add_release(*tree, message.clone(), self.at_ms, *kept);
                self.head.note_switch(self.at_ms);
                return Ok(Ok(Some(self.head.current)));
            }
            Operation::Rollback(number) => {
                self.flush().await?;
                let target = self.head.rollback_target(Some(*number));
                if let Err(error) = target.and_then(|release| self.check_grant(release.tree.bytes)) {
                    return Ok(Err(error));
                }
                self.head.switch_to(*number);
                self.head.note_switch(self.at_ms);
                return Ok(Ok(Some(*number)));
            }
            Operation::Merge(fork) => return self.merge(fork, Source::Node).await,
            Operation::Restore(saved) if self.bucket.holds_functions() && self.head.current != 0 => {
                return self.merge(saved, Source::Backup).await;
            }
            Operation::Restore(saved) => {
                self.flush().await?;
                if self.head.current != 0 {
                    return Ok(Err(BucketError::Precondition("the bucket has releases already".to_owned())));
                }
                self.head.restore(Head::parse(saved)?);
                self.head.note_switch(self.at_ms);
            }
            Operation::Clear => {
                self.edits.clear();
                self.growth_bytes = 0;
                self.head.note_switch(self.at_ms);
                self.head.releases.clear();
                (self.head.current, self.head.staging) = (0, Tree::default());
            }
        }
        Ok(Ok(None))
    }

    /// A head that cannot be read does not fail the writes beside it.
    async fn merge(
        &mut self,
        other: &str,
        source: Source,
    ) -> Result<Result<Option<u64>, BucketError>, BucketError> {
        self.flush().await?;
        let (other, mut head) = (Head::parse(other)?, self.head.clone());
        if !head.contains(&other) {
            if let Err(error) =
                self.bucket.charged(Charge::Exempt).merge(&mut head, &other, source, self.at_ms).await
            {
                return Ok(Err(error));
            }
            (self.head, self.has_merged) = (head, true);
        }
        Ok(Ok(None))
    }

    fn served_bytes(&self) -> u64 {
        self.head.tree(Space::Live).bytes + self.growth_bytes
    }

    fn check_grant(&self, bytes_after: u64) -> Result<(), BucketError> {
        self.bucket.check_grant(self.served_bytes(), bytes_after)
    }

    async fn flush(&mut self) -> Result<(), BucketError> {
        self.growth_bytes = 0;
        for (space, edits) in std::mem::take(&mut self.edits) {
            edits.keys().filter(|_| space == Space::Live).for_each(|key| self.head.note_write(key));
            let charge = if edits.values().all(Option::is_none) { Charge::Exempt } else { Charge::ToShare };
            let (tree, _) = self.bucket.charged(charge).edit(self.head.tree(space), edits).await?;
            self.head.set_tree(space, tree, self.at_ms);
        }
        Ok(())
    }
}

fn too_late() -> BucketError {
    BucketError::Unavailable(format!(
        "the change was not ready within {TIMEOUT:?}, or half of `buckets.gc_grace`"
    ))
}
