//! Step 1, in a mesh: chooses the region that commits a change.
//!
//! The node asks its own region first and gives it half of the time. Then it asks the other regions, nearest first. A
//! region comes last if it is slow, or most voters are dead or unreachable. It repeats this until the deadline, because an election ends
//! quickly. All attempts carry the same key, so a region commits the change once. Two regions may both commit it if the
//! first does not respond, which is harmless. If its entry arrives while another is being asked, that counts as its answer.

use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use starling_base::tokens::{Author, AuthorError};
use starling_link::{AskErrorKind, Peer};
use starling_proto::{
    NodeId, UnixMs,
    members::Status,
    purge::{Change, EntryId, Region, Version},
    wire::{Call, Committed, NotCommitted, Proposal, Reply},
};
use tokio::time::{Instant, sleep, timeout};

use super::{CommitError, Replication, Timeouts, millis};

/// The pause between rounds.
const PAUSE: Duration = Duration::from_millis(100);
/// The minimum time for an attempt.
const SLICE_MIN: Duration = Duration::from_millis(20);
/// The peer gives up this much earlier, so that its reply arrives in time.
const MARGIN: Duration = Duration::from_millis(100);
/// Nodes of other regions that are asked in one round.
const OTHERS_MAX: usize = 6;
/// The first region that orders changes may just have failed.
const ORDERING_MAX: usize = 2;

/// Sends proposals to regions.
pub trait Proposer: Send + Sync + 'static {
    /// The name of this node.
    fn name(&self) -> String;
    /// Proposes to the local region.
    fn local(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>>;
    /// Whether most voters of the local region may be alive, and commit in time.
    fn may_have_quorum(&self) -> bool {
        true
    }

    /// Whom to ask first for a conditional change, given [`Self::others`]. `None` is the local region.
    fn ordering(&self, _others: &[NodeId]) -> Vec<Option<NodeId>> {
        Vec::new()
    }

    /// Nodes of other regions: one of each, the nearest first, then a second of each.
    fn others(&self) -> Vec<NodeId>;
    /// Asks a node of another region.
    fn remote(&self, node: NodeId, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>>;

    /// Waits until this node has applied an entry with this key, from any region.
    fn until_applied(&self, _key: u128) -> BoxFuture<'_, Committed> {
        std::future::pending().boxed()
    }
}

/// Why a change is not known to be committed, after all attempts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// No region has a quorum.
    #[error("failed, nothing was committed: {0}")]
    NoQuorum(String),
    /// The disk of this node failed.
    #[error("failed, nothing was acknowledged: {0}")]
    NotDurable(String),
    /// It may be committed, or may be later.
    #[error("unknown whether it was committed: {0}")]
    Unknown(String),
    /// The change was never proposed.
    #[error("failed, nothing was committed: too many changes are in progress on this node; try again")]
    Busy,
    /// The token of its request may no longer make it.
    #[error("failed, nothing was committed: {0}")]
    Author(#[from] AuthorError),
    /// It can never be committed.
    #[error("failed: {0}")]
    Refused(String),
}

impl From<Failure> for CommitError {
    fn from(failure: Failure) -> Self {
        let text = failure.to_string();
        match failure {
            Failure::NoQuorum(_) => Self::NoQuorum(text),
            Failure::NotDurable(_) => Self::NotDurable(text),
            Failure::Unknown(_) => Self::Unknown(text),
            Failure::Busy | Failure::Author(_) => Self::Unavailable(text),
            Failure::Refused(_) => Self::Refused(text),
        }
    }
}

/// A change on its way into a log.
#[derive(Clone, Debug)]
pub struct PendingChange {
    /// The idempotency key, which is never 0.
    pub key: u128,
    /// The time of submission.
    pub at_ms: UnixMs,
    pub change: Change,
    pub deadline: Deadline,
    pub regions: Regions,
}

/// When the caller gives up.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    pub at: Instant,
    /// The part of the time that the caller would like to have left after the commit.
    pub reserved: Duration,
}

impl From<Instant> for Deadline {
    fn from(at: Instant) -> Self {
        Self { at, reserved: Duration::ZERO }
    }
}

/// Which regions may commit a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Regions {
    /// The first that can.
    Any,
    /// Only the region of this node.
    Own,
}

/// Commits a change in the first region that can. Also returns the remote node, or `None` for the local region.
pub async fn commit(
    proposer: &dyn Proposer,
    pending: &PendingChange,
) -> Result<(Committed, Option<NodeId>), Failure> {
    let author = Author::current();
    let mut failures = Failures::default();
    // The first attempt whose outcome is unknown.
    let mut unanswered = None;
    loop {
        let others_max = if pending.regions == Regions::Any { OTHERS_MAX } else { 0 };
        let others = proposer.others();
        let mut tries: Vec<_> =
            std::iter::once(None).chain(others.iter().copied().take(others_max).map(Some)).collect();
        tries.rotate_left(usize::from(!proposer.may_have_quorum()));
        if pending.regions == Regions::Any && pending.change.is_conditional() {
            let first = proposer.ordering(&others);
            tries.retain(|whom| !first.contains(whom));
            tries.splice(..0, first);
        }
        let count = tries.len();
        for (tried, whom) in tries.into_iter().enumerate() {
            if let Err(error) = author.check(pending.left()).await {
                // An earlier attempt may still be committed.
                return Err(if failures.unknown.is_some() { failures.sum() } else { error.into() });
            }
            let left = pending.left();
            // The last attempt gets all remaining time, and each earlier one gets half of what is meant for the commit.
            let for_commit = left.saturating_sub(pending.deadline.reserved).max(left.min(Timeouts::COMMIT));
            let slice = if tried + 1 == count { left } else { for_commit / 2 };
            if slice < SLICE_MIN {
                break;
            }
            // A round that has no time left keeps the errors of the one before.
            if tried == 0 {
                failures.texts.clear();
            }
            let proposal = pending.proposal(slice);
            let asked = match whom {
                None => proposer.local(proposal),
                Some(node) => proposer.remote(node, proposal),
            };
            let answer = tokio::select! {
                biased;
                // The attempt may be waiting for a leader, which must not get it any more.
                error = author.until_revoked() => return Err(Failure::Unknown(error.to_string())),
                answer = timeout(slice, asked) => answer,
                committed = async { proposer.until_applied(pending.key).await }, if unanswered.is_some() => {
                    return Ok((committed, unanswered.flatten()));
                }
            };
            let answer = answer.unwrap_or_else(|_| {
                let text = whom.map_or_else(|| "the local region".to_owned(), |node| node.to_string());
                Err(NotCommitted::Unknown(format!("{text} did not answer in {} ms", slice.as_millis())))
            });
            match answer {
                Ok(committed) => return Ok((committed, whom)),
                Err(NotCommitted::Refused(why)) => return Err(Failure::Refused(why)),
                Err(why) => failures.add(why, |node| whom.is_none() && node == proposer.name()),
            }
            unanswered = unanswered.or(failures.unknown.is_some().then_some(whom));
        }
        // A failed disk does not recover quickly, so the caller should learn of it now.
        let is_hopeless = failures.is_disk;
        if is_hopeless || pending.left() < PAUSE + SLICE_MIN {
            return Err(failures.sum());
        }
        sleep(PAUSE).await;
    }
}

impl PendingChange {
    fn left(&self) -> Duration {
        self.deadline.at.saturating_duration_since(Instant::now())
    }

    fn proposal(&self, slice: Duration) -> Proposal {
        let slice = slice - MARGIN.min(slice / 4);
        let deadline_ms = u32::try_from(slice.as_millis()).unwrap_or(u32::MAX);
        Proposal { key: self.key, at_ms: self.at_ms, change: self.change.clone(), deadline_ms }
    }
}

/// The errors of the attempts.
#[derive(Default)]
struct Failures {
    /// The errors of the current round.
    texts: Vec<String>,
    /// Whether the disk of this node failed.
    is_disk: bool,
    /// An unknown outcome from any round. A later failure does not rule out that commit.
    unknown: Option<String>,
}

impl Failures {
    fn add(&mut self, why: NotCommitted, is_me: impl Fn(&str) -> bool) {
        let text = match &why {
            // `Failure::Unknown` says that the outcome is unknown.
            NotCommitted::Unknown(cause) => cause.clone(),
            _ => why.to_string(),
        };
        match why {
            NotCommitted::NotDurable { node, .. } if is_me(&node) => self.is_disk = true,
            // The disk of another node failed: it may have sent the change to others before.
            NotCommitted::Unknown(_) | NotCommitted::NotDurable { .. } => self.unknown = Some(text.clone()),
            NotCommitted::NoQuorum { .. } | NotCommitted::Refused(_) => {}
        }
        if !self.texts.contains(&text) {
            self.texts.push(text);
        }
    }

    fn sum(mut self) -> Failure {
        if let Some(unknown) = &self.unknown
            && !self.texts.contains(unknown)
        {
            self.texts.push(unknown.clone());
        }
        let text = match self.texts.is_empty() {
            true => "no time was left to ask any region".to_owned(),
            false => self.texts.join("; "),
        };
        match (&self.unknown, self.is_disk) {
            (Some(_), _) => Failure::Unknown(text),
            (None, true) => Failure::NotDurable(text),
            (None, false) => Failure::NoQuorum(text),
        }
    }
}

impl Replication {
    /// Whether a region is worth asking before the others. That also holds before its group has formed.
    fn may_commit_soon(&self, name: &str) -> bool {
        let (view, roster) = (self.view.borrow().clone(), self.roster.borrow().clone());
        let region = Region::new(name);
        let voters = roster.voters_of(&region);
        let members = voters.iter().filter_map(|voter| view.members.get(voter));
        let alive = members.filter(|member| member.status == Status::Alive).count();
        // A voter that takes no connections stays suspect. A lease shows that a detour reaches it.
        let is_reached = voters.is_empty() || 2 * alive > voters.len() || self.leases.has(&region);
        is_reached && !self.is_slow(name)
    }

    /// An only voter with an old disk reuses positions until it meets a peer and begins a new epoch. This node would never
    /// apply such an entry, so it proposes the change again.
    async fn unless_reused(&self, key: u128, committed: Committed) -> Result<Committed, NotCommitted> {
        let (store, id) = (&self.replicator.0.parts.store, &committed.id);
        let is_reached = store.stamp().get(&id.region).is_some_and(|at| at.reaches(id.version));
        if is_reached
            && store.find(&id.region, key).is_none()
            && store.entry(id).await.ok().flatten().is_some_and(|entry| entry.key != key)
        {
            let why = format!(
                "the leader of region {} has lost entries, and its next epoch has not begun",
                id.region
            );
            return Err(NotCommitted::Unknown(why));
        }
        Ok(committed)
    }
}

impl Proposer for Replication {
    fn name(&self) -> String {
        let view = self.view.borrow();
        view.name_of(&view.me)
    }

    fn local(&self, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>> {
        let key = proposal.key;
        async move { self.unless_reused(key, self.group.propose(proposal).await?).await }.boxed()
    }

    fn until_applied(&self, key: u128) -> BoxFuture<'_, Committed> {
        let (logs, fence_ms) = (self.logs(), millis(self.leases.fence()));
        let find = move |(region, applied): (&Region, Version)| {
            // An entry of an earlier epoch may have been lost.
            let (version, at_ms) =
                logs.find(region, key).filter(|(version, _)| version.epoch == applied.epoch)?;
            Some(Committed { id: EntryId { region: region.clone(), version }, at_ms, fence_ms })
        };
        async move {
            let mut stamps = logs.stamps();
            loop {
                if let Some(committed) = logs.stamp().iter().find_map(find) {
                    return committed;
                }
                if stamps.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
        .boxed()
    }

    fn may_have_quorum(&self) -> bool {
        self.group.may_have_quorum() && self.may_commit_soon(self.logs().region())
    }

    fn ordering(&self, others: &[NodeId]) -> Vec<Option<NodeId>> {
        self.ordering_regions(others).into_iter().map(|(_, node)| node).take(ORDERING_MAX).collect()
    }

    fn others(&self) -> Vec<NodeId> {
        let mut is_soon = std::collections::BTreeMap::new();
        let view = self.view.borrow().clone();
        let mut nodes = view.nearest_per_region();
        // A cache can only forward the proposal, and a suspect node may use up the time.
        nodes.sort_by_cached_key(|node| {
            let member = &view.members[node];
            let region = &member.profile.ticket.claim.region;
            (
                !*is_soon.entry(region.clone()).or_insert_with(|| self.may_commit_soon(region)),
                member.status,
                !member.is_durable(),
            )
        });
        nodes
    }

    fn remote(&self, node: NodeId, proposal: Proposal) -> BoxFuture<'_, Result<Committed, NotCommitted>> {
        async move {
            let (peer, name, region) = {
                let view = self.view.borrow();
                let claim = view.members.get(&node).map(|member| &member.profile.ticket.claim);
                let region = claim.map_or("", |claim| claim.region.as_str());
                (Peer::of(&view, node), view.name_of(&node), Region::new(region))
            };
            let unreached = |why: String| NotCommitted::NoQuorum { region: region.clone(), why };
            let Some(peer) = peer else { return Err(unreached(format!("{name} is gone"))) };
            let key = proposal.key;
            let within = Duration::from_millis(proposal.deadline_ms.into()) + MARGIN;
            match self.link.call(peer, Call::Propose(proposal), within).await {
                Ok(Reply::Proposed(outcome)) => self.unless_reused(key, outcome?).await,
                Ok(Reply::Refused(why)) => Err(unreached(format!("{name} says: {why}"))),
                Ok(_) => Err(NotCommitted::Unknown(format!("{name} sent an unexpected reply"))),
                Err(error) => Err(match error.kind {
                    AskErrorKind::Connect | AskErrorKind::NotAdmitted(_) | AskErrorKind::Full => {
                        unreached(format!("{name} was not reached: {error}"))
                    }
                    _ => NotCommitted::Unknown(format!("the request to {name} of {region} failed: {error}")),
                }),
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
