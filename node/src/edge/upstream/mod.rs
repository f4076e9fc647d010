//! The way upward: the one place where somebody else is asked for an object on behalf of a request.
//!
//! ```text
//!   plan(key, hop) ─►  owner ──► next owner ──► shield ──► next shield ──► origin     at the hop of a client
//!                        ╎ slow: hedge, stored only ╎
//!                      previous owner, stored only ──► shield ──► next ──► origin   at the hop of the owner
//!                      origin                                                       at the hop of the shield
//! ```
//!
//! A way that fails, refuses, is silent too long, or gives what is older than a purge or a change known here,
//! is left for the next; the last is the origin, and its failure is the failure of all. Where there is no
//! mesh the origin is the only way. What may be answered from a cache, be it a miss, a validation, a range or a
//! HEAD, goes this way; so the origin hears of it from the shield alone, as long as one can be reached.
//!
//! The stamp of what the origin gives is taken right before it is asked; what a peer gives carries its own. So
//! whoever stores an answer checks it against the purge table after, and promise P1 holds on every way.

mod kind;
mod peers;
mod reply;
mod request;

use std::{pin::pin, sync::Arc, time::Duration};

use starling_proto::{
    NodeId,
    cache::tags,
    members::View,
    purge::{Purged, Stamp, Subject, Versions},
    ring::{self, Candidate, Hop},
    wire::{self, Refusal},
};

pub(super) use self::kind::UpstreamKind;
pub use self::{
    peers::{Accepted, PeerAnswer, PeerBody, Peers},
    reply::{Reply, ReplyBody, UpstreamCacheStatus},
    request::{Requester, UpstreamRequest, range_cut},
};
use super::{Shared, mesh::Mesh, service::Service};
use crate::{
    link::{AskError, AskErrorKind, Peer},
    origin::FetchError,
};

/// An answer from what is stored comes at once, or the peer is in trouble.
const STORED_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Pauses before a peer is asked again that has not heard of a purge yet. It is a matter of milliseconds; who has not
/// after the last is passed over.
const PURGE_SPREADS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(30), Duration::from_millis(100)];

/// The ways that are left to one object, or to the shard of it that holds one byte.
#[derive(Clone)]
pub struct Upstream {
    shared: Arc<Shared>,
    service: Arc<Service>,
    requester: Requester,
    /// What purges see of the object.
    url: String,
    key: starling_proto::Key,
    view: Option<Arc<View>>,
    hop: Hop,
    /// The best first; without any, the origin is asked.
    candidates: Vec<Candidate>,
    /// The end of the shard that is asked for; `u64::MAX` where objects are not cut.
    shard_end: u64,
    failed: bool,
}

/// Why a way led nowhere.
#[derive(Debug, thiserror::Error)]
enum UpstreamError {
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("the response head timed out")]
    TooSlow,
    #[error("the node is not known any more")]
    Unknown,
    #[error("the peer's response predates a purge or a service change")]
    Outdated,
    #[error("the peer's response may belong to a release that this node has not applied")]
    Ahead,
    #[error("the peer's response is invalid: {0}")]
    Invalid(wire::HeadError),
}

impl UpstreamError {
    /// Whether the peer did what it could, and its origin failed it.
    fn is_of_origin(&self) -> bool {
        matches!(self, Self::Ask(AskError { kind: AskErrorKind::Refused(Refusal::Failed(_)), .. }))
    }
}

impl Upstream {
    /// The ways to the byte at `at` of an object, for who asks.
    pub fn new(
        shared: &Arc<Shared>,
        service: &Arc<Service>,
        requester: &Requester,
        wanted: Target<'_>,
    ) -> Self {
        let Target { key, url, at } = wanted;
        let mut upstream = Self {
            shared: Arc::clone(shared),
            service: Arc::clone(service),
            requester: requester.clone(),
            url: url.to_owned(),
            key,
            view: None,
            hop: requester.hop.max(Hop::Owner),
            candidates: Vec::new(),
            shard_end: u64::MAX,
            failed: false,
        };
        if let Some(mesh) = &shared.mesh {
            let view = mesh.view();
            let shard_bytes = mesh.settings.shard_bytes;
            let shard = at.checked_div(shard_bytes).unwrap_or_default();
            let mut plan = mesh.plan(&view, service, ring::shard_key(key, shard), requester.hop);
            // It would not ask for what it has.
            plan.candidates.retain(
                |candidate| !matches!(candidate, Candidate::Previous(node) if requester.node == Some(*node)),
            );
            if shard_bytes > 0 {
                upstream.shard_end = (shard + 1).saturating_mul(shard_bytes);
            }
            (upstream.hop, upstream.candidates, upstream.view) = (plan.hop, plan.candidates, Some(view));
        }
        upstream
    }

    /// The id of the request that asks.
    pub fn request_id(&self) -> u64 {
        self.requester.request_id
    }

    /// The hop reached here: who waits for this stands no higher.
    pub fn hop(&self) -> Hop {
        self.hop
    }

    /// The end of the shard that is asked for.
    pub fn shard_end(&self) -> u64 {
        self.shard_end
    }

    /// The lowest hop that may come to give the bytes.
    pub fn fed_by(&self) -> Hop {
        self.candidates.iter().map(|candidate| hop_of(*candidate)).min().unwrap_or(Hop::Origin)
    }

    /// Leaves the ways of the lowest hop.
    pub fn escalate(&mut self) {
        let lowest = self.fed_by();
        self.candidates.retain(|candidate| hop_of(*candidate) > lowest);
    }

    /// Leaves all ways but the origin.
    pub fn go_to_origin(&mut self) {
        self.candidates.clear();
    }

    /// The same, and has the origin asked for all that is wanted, whosever shard it is.
    pub fn go_whole(&mut self) {
        self.go_to_origin();
        self.shard_end = u64::MAX;
    }

    /// The last answer was of no use: the next question goes the next way.
    pub fn skip(&mut self) {
        if !self.candidates.is_empty() {
            self.candidates.remove(0);
        }
        self.failed = true;
    }

    /// Asks, one way after the other. The way that answered is asked again by the next question, unless it is
    /// [left](Self::skip).
    pub async fn ask(&mut self, upstream_request: &UpstreamRequest<'_>) -> Result<Reply, FetchError> {
        let shared = Arc::clone(&self.shared);
        if let Some(mesh) = &shared.mesh {
            let mut pauses = PURGE_SPREADS.into_iter();
            while let Some(candidate) =
                self.candidates.first().copied().filter(|candidate| *candidate != Candidate::Origin)
            {
                self.count_failover(mesh);
                match self.ask_peer(mesh, candidate, upstream_request).await {
                    Ok(reply) => return Ok(reply),
                    // Past it, the origin would be asked once more than the purge costs.
                    Err(UpstreamError::Outdated) if hop_of(candidate) != Hop::Origin && pauses.len() > 0 => {
                        tokio::time::sleep(pauses.next().unwrap_or_default()).await;
                    }
                    Err(failure) => {
                        tracing::debug!(%failure, ?candidate, url = %self.url, request_id = self.request_id(), "an upstream request failed");
                        self.skip();
                        match candidate {
                            // The shield may be there though the owner cannot reach it.
                            Candidate::Owner(_) if failure.is_of_origin() => {
                                self.candidates.retain(|candidate| !matches!(candidate, Candidate::Owner(_)));
                            }
                            // Another one would ask the same origin.
                            _ if failure.is_of_origin() => self.go_to_origin(),
                            // This node stays with the release that it knows, for all paths.
                            _ if matches!(failure, UpstreamError::Ahead) => self.go_to_origin(),
                            _ => {}
                        }
                    }
                }
            }
            self.count_failover(mesh);
        }
        self.ask_origin(upstream_request).await
    }

    fn count_failover(&mut self, mesh: &Mesh) {
        if std::mem::take(&mut self.failed) {
            mesh.counters.failovers.increment();
        }
    }

    async fn ask_origin(&self, upstream_request: &UpstreamRequest<'_>) -> Result<Reply, FetchError> {
        let counters = self.shared.mesh.as_ref().map(|mesh| mesh.counters.to(UpstreamKind::Origin));
        if let Some(counters) = counters {
            counters.asked.increment();
        }
        // Before the origin is asked, so that no purge that comes after is taken for one that came before.
        let stamp = self.requester.stamped(self.shared.store.stamp());
        let request = upstream_request.forward.request(upstream_request.interim.clone());
        let fetched = self
            .shared
            .ask_source(&self.requester, &self.service, upstream_request.forward, request, stamp)
            .await;
        if let Some(counters) = counters {
            if fetched.is_ok() { counters.answered.increment() } else { counters.failed.increment() }
        }
        fetched
    }

    async fn ask_peer(
        &self,
        mesh: &Mesh,
        candidate: Candidate,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        match candidate {
            Candidate::Owner(node) => self.ask_first(mesh, UpstreamKind::Owner, node, upstream_request).await,
            Candidate::Shield(node) => {
                self.ask_first(mesh, UpstreamKind::Shield, node, upstream_request).await
            }
            Candidate::Previous(node) => {
                self.ask_stored(mesh, UpstreamKind::Previous, node, upstream_request).await
            }
            Candidate::Origin => Err(UpstreamError::Unknown),
        }
    }

    /// Asks an owner or a shield; if it does not take the question on soon, the next is asked beside it for what
    /// it has.
    async fn ask_first(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        let sent_ms = self.shared.clock.now_ms();
        mesh.counters.to(kind).asked.increment();
        let asked = async {
            let fetch = self.fetch(upstream_request, kind.hop(), false);
            let outcome = mesh.peers.ask(self.peer(node)?, fetch).await;
            Ok::<Accepted, UpstreamError>(outcome?)
        };
        let mut asked = pin!(asked);
        let taken = match self.candidates.get(1) {
            Some(Candidate::Owner(other) | Candidate::Shield(other)) => tokio::select! {
                biased;
                taken = &mut asked => taken,
                () = tokio::time::sleep(self.patience(mesh, node)) => {
                    return self.hedge(mesh, (kind, node), *other, upstream_request, async {
                        let taken = asked.await?;
                        self.answer(mesh, kind, (node, sent_ms), taken, upstream_request).await
                    }).await;
                }
            },
            _ => asked.await,
        };
        let answered = match taken {
            Ok(taken) => self.answer(mesh, kind, (node, sent_ms), taken, upstream_request).await,
            Err(failure) => Err(failure),
        };
        self.count(mesh, kind, answered)
    }

    /// Whoever of the two gives an answer first.
    async fn hedge(
        &self,
        mesh: &Mesh,
        (kind, node): (UpstreamKind, NodeId),
        other: NodeId,
        upstream_request: &UpstreamRequest<'_>,
        first: impl Future<Output = Result<Reply, UpstreamError>>,
    ) -> Result<Reply, UpstreamError> {
        tracing::debug!(?node, ?other, url = %self.url, request_id = self.request_id(), "a peer is slow to accept a request");
        let mut first = pin!(first);
        let mut second = pin!(self.ask_stored(mesh, UpstreamKind::Hedge, other, upstream_request));
        tokio::select! {
            biased;
            answered = &mut first => match self.count(mesh, kind, answered) {
                Ok(reply) => Ok(reply),
                Err(failure) => second.await.map_err(|_| failure),
            },
            answered = &mut second => match answered {
                Ok(reply) => Ok(reply),
                Err(_) => self.count(mesh, kind, first.await),
            },
        }
    }

    /// Asks a node for what it has. It asks nobody and waits for nobody, so this is over soon.
    async fn ask_stored(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        mesh.counters.to(kind).asked.increment();
        let sent_ms = self.shared.clock.now_ms();
        let patience = match kind {
            UpstreamKind::Previous => self.patience(mesh, node),
            _ => STORED_ANSWER_TIMEOUT,
        };
        let answered = async {
            let asked = mesh.peers.ask(self.peer(node)?, self.fetch(upstream_request, kind.hop(), true));
            let taken = tokio::time::timeout(patience, asked).await.map_err(|_| UpstreamError::TooSlow)??;
            let answer = self.answer(mesh, kind, (node, sent_ms), taken, upstream_request);
            tokio::time::timeout(STORED_ANSWER_TIMEOUT, answer).await.map_err(|_| UpstreamError::TooSlow)?
        };
        self.count(mesh, kind, answered.await)
    }

    fn count(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        answered: Result<Reply, UpstreamError>,
    ) -> Result<Reply, UpstreamError> {
        match &answered {
            Ok(_) | Err(UpstreamError::Outdated | UpstreamError::Ahead) => {
                mesh.counters.to(kind).answered.increment()
            }
            Err(_) => mesh.counters.to(kind).failed.increment(),
        }
        answered
    }

    /// How long a peer may take to take a question on, before somebody else is thought of. Who is far off is given
    /// the time that the way there and back takes.
    fn patience(&self, mesh: &Mesh, node: NodeId) -> Duration {
        let settings = &mesh.settings;
        let rtt_us = self.view.as_ref().and_then(|view| view.members.get(&node)?.rtt_us);
        let longest = settings.hedge_max + Duration::from_micros(rtt_us.unwrap_or_default().into());
        mesh.peers.usual_ack(node).map_or(longest, |usual| usual * 3).clamp(settings.hedge_min, longest)
    }

    fn peer(&self, node: NodeId) -> Result<Peer, UpstreamError> {
        self.view.as_ref().and_then(|view| Peer::of(view, node)).ok_or(UpstreamError::Unknown)
    }

    fn fetch(&self, upstream_request: &UpstreamRequest<'_>, hop: Hop, stored_only: bool) -> wire::Fetch {
        let timeout = self.shared.mesh.as_ref().map_or(Duration::ZERO, |mesh| mesh.settings.answer_timeout);
        wire::Fetch {
            request: upstream_request.wire(&self.shared, self.requester.span),
            hop,
            stored_only,
            until: (upstream_request.may_be_cut && self.shard_end != u64::MAX).then_some(self.shard_end),
            // What the one above asks the origin for has also seen the purges of those who asked this node.
            versions: Versions::clone(&self.requester.stamped(self.shared.store.stamp())),
            deadline_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            trace: self.request_id(),
        }
    }

    /// What a peer that has taken the question on makes of it, if it is of use here.
    async fn answer(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        (node, sent_ms): (NodeId, u64),
        taken: Accepted,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        let answered = tokio::time::timeout(mesh.settings.answer_timeout, taken).await;
        let answer = answered.map_err(|_| UpstreamError::TooSlow)??;
        let name = self.view.as_ref().map_or_else(|| "".into(), |view| view.name_of(&node).into());
        let received_ms = self.shared.clock.now_ms();
        let mut reply = Reply::of_peer(answer, name, kind.hop(), (sent_ms, received_ms))
            .map_err(UpstreamError::Invalid)?;
        let is_bodiless = upstream_request.forward.method == http::Method::HEAD;
        if !is_bodiless && !reply.is_resumable() {
            mesh.counters.buffered.increment();
            let settings = &mesh.settings;
            reply.body.hold_back(settings.held_back_bytes, settings.held_back_for).await?;
        }
        if self.service.settings.bucket.is_some() && !self.shared.applies_soon(&reply.stamp).await {
            return Err(UpstreamError::Ahead);
        }
        // Last, for nothing waits between this look and the reply's use.
        if self.is_outdated(mesh, &reply) {
            mesh.counters.stale_responses.increment();
            return Err(UpstreamError::Outdated);
        }
        Ok(reply)
    }

    /// Whether this node knows better than the peer: a purge, or an unsafe request that went through here.
    fn is_outdated(&self, mesh: &Mesh, reply: &Reply) -> bool {
        if reply.shared().is_none() {
            return false;
        }
        let Ok(tags) = tags::tags(&reply.headers, &self.service.settings.policy.tag_headers) else {
            // It cannot be told whether a purge names it. Only an older node shares such a one.
            return true;
        };
        let subject = Subject { service: &self.service.name, url: &self.url, tags: &tags };
        self.shared.store.purged_subject(subject, &reply.stamp) != Purged::No
            || mesh.is_outdated(&self.key, reply.request_ms)
    }
}

/// The hop at which what is asked on this way may wait for others; [`Hop::Origin`] where it waits for no node.
fn hop_of(candidate: Candidate) -> Hop {
    match candidate {
        Candidate::Owner(_) => Hop::Owner,
        Candidate::Shield(_) => Hop::Shield,
        Candidate::Previous(_) | Candidate::Origin => Hop::Origin,
    }
}

/// Which byte of which object is wanted.
pub struct Target<'a> {
    /// The object.
    pub key: starling_proto::Key,
    /// What purges see of it.
    pub url: &'a str,
    /// The first byte that is wanted: it says whose shard it is.
    pub at: u64,
}

impl Requester {
    /// What is asked of the origin now has seen the purges of this node, and those of the peer that asked for
    /// it: it applied them before it asked.
    fn stamped(&self, own: Stamp) -> Stamp {
        let Some(theirs) = &self.versions else { return own };
        let mut both = Versions::clone(&own);
        for (region, theirs) in theirs.iter() {
            let ahead =
                own.get(region).is_none_or(|own| own.epoch == theirs.epoch && own.index < theirs.index);
            if ahead {
                both.set(region.clone(), theirs);
            }
        }
        if both == *own { own } else { Arc::new(both) }
    }
}

/// Why a peer gave no body, or not all of it, in a word.
fn word(error: &AskErrorKind) -> &'static str {
    match error {
        AskErrorKind::Connect => "peer-connect",
        AskErrorKind::NotAdmitted(_) => "peer-not-admitted",
        AskErrorKind::Silent => "peer-silent",
        AskErrorKind::Broken => "peer-broken",
        AskErrorKind::Refused(_) => "peer-refused",
        AskErrorKind::Protocol(_) => "peer-protocol",
        AskErrorKind::Full => "peer-full",
    }
}
