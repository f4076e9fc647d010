//! All fetches of objects from peers and origins go through this module.
//!
//! ```text
//!   plan(key, hop) ─►  owner ──► next owner ──► shield ──► next shield ──► origin     client hop
//!                        ╎ slow: hedge, stored only ╎
//!                      previous owner, stored only ──► shield ──► next ──► origin     owner hop
//!                      origin                                                         shield hop
//! ```
//!
//! A candidate is skipped if it fails, refuses, times out, or returns an object older than a known purge or change. The
//! origin is the last candidate, and the only one without a mesh. Misses, revalidations, ranges and HEADs all take this
//! path, so only a shield contacts the origin while one is reachable.
//!
//! An origin response is stamped just before the request is sent. A peer response carries its own stamp. The caller
//! checks the purge table afterwards, so guarantee P1 holds for every candidate.

use std::{pin::pin, sync::Arc, time::Duration};

use starling_base::handler::Interim;
use starling_link::{AskError, AskErrorKind, Peer};
use starling_origin::{FetchError, FetchErrorKind};
use starling_outcomes::upstream_kind::UpstreamKind;
use starling_proto::{
    FieldList, Key, NodeId,
    cache::tags,
    members::View,
    purge::{Subject, Versions},
    ring::{self, Candidate, Hop},
    wire::{self, Asked, Facts, ObjectFacts, Purpose, Refusal},
};
use starling_service::{
    RoutedRequest,
    content::recipe::DERIVED,
    forward::{CONDITIONS, Forward},
    service::Service,
};
use starling_store::Admission;
use tokio::sync::mpsc;

use crate::{
    ask::{Requester, Sent, request_for_peers},
    mesh::Mesh,
    peers::Accepted,
    reply::Reply,
    source::{Errand, SourceRequest},
    state::Cache,
    writes::spread::PeerTimes,
};

/// A healthy peer answers a stored-only fetch immediately.
const STORED_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Retry delays for a peer that has not applied a purge yet, which normally takes milliseconds. After the last one, the
/// peer is skipped.
const PURGE_SPREADS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(30), Duration::from_millis(100)];

/// One fetch spans at most this many further shards.
const FURTHER_SHARDS_MAX: usize = 7;

/// The remaining candidates for one object or shard.
#[derive(Clone)]
pub struct Upstream {
    cache: Arc<Cache>,
    service: Arc<Service>,
    requester: Requester,
    /// The URL that purges match against.
    url: String,
    view: Option<Arc<View>>,
    hop: Hop,
    /// The best first; without any, the origin is asked.
    candidates: Vec<Candidate>,
    /// The end of the requested shard; `u64::MAX` without sharding.
    shard_end: u64,
    failed: bool,
    /// The fetch copies from one node, and never reaches the origin.
    pub is_copy: bool,
    /// Set if a client waits, and may have asked for something else than the fetch does.
    pub sent: Option<Arc<Sent>>,
}

pub struct UpstreamRequest<'a> {
    /// The client's request.
    pub request: &'a RoutedRequest,
    /// The request as the origin sees it, with its conditions and its range.
    pub forward: &'a Forward,
    pub purpose: Purpose,
    /// Where 1xx responses of the origin go.
    pub interim: Option<mpsc::Sender<Interim>>,
}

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
    #[error("the peer runs a release without derived objects")]
    Underived,
    #[error("the peer's response is invalid: {0}")]
    Invalid(wire::HeadError),
}

impl UpstreamError {
    /// Whether the peer worked but its origin failed.
    fn is_of_origin(&self) -> bool {
        matches!(self, Self::Ask(AskError { kind: AskErrorKind::Refused(Refusal::Failed(_)), .. }))
    }
}

impl Upstream {
    /// Plans the candidates for the byte at `at` of an object.
    pub fn new(
        cache: &Arc<Cache>,
        service: &Arc<Service>,
        requester: &Requester,
        wanted: Target<'_>,
    ) -> Self {
        let Target { key, url, at } = wanted;
        let mut upstream = Self {
            cache: Arc::clone(cache),
            service: Arc::clone(service),
            requester: requester.clone(),
            url: url.to_owned(),
            view: None,
            hop: requester.hop.max(Hop::Owner),
            candidates: Vec::new(),
            shard_end: u64::MAX,
            failed: false,
            is_copy: false,
            sent: None,
        };
        if let Some(mesh) = &cache.mesh {
            let view = mesh.view();
            let shard_bytes = mesh.settings.shard_bytes;
            let shard = at.checked_div(shard_bytes).unwrap_or_default();
            let mut plan = mesh.plan(&view, service, ring::shard_key(key, shard), requester.hop);
            plan.candidates.retain(|candidate| match *candidate {
                // The requester does not have the object, or it would not ask.
                Candidate::Previous(node) => {
                    requester.node != Some(node) && mesh.previous(&view, node).allows_request()
                }
                _ => true,
            });
            if shard_bytes > 0 {
                upstream.shard_end = (shard + 1).saturating_mul(shard_bytes);
            }
            upstream.hop = plan.hop;
            upstream.candidates = plan.candidates;
            upstream.view = Some(view);
        }
        upstream
    }

    /// Lets the fetch span the next shards that come from the same node, as with a single shield. A fetch over another connection
    /// would have to grow its congestion window anew. A peer's fetch ends at `until`.
    pub fn span_shards(&mut self, key: Key, until: Option<u64>) {
        let Some((mesh, view)) = self.cache.mesh.as_ref().zip(self.view.as_ref()) else { return };
        let shard_bytes = mesh.settings.shard_bytes;
        let until = until.unwrap_or(u64::MAX);
        for _ in 0..FURTHER_SHARDS_MAX {
            if self.shard_end >= until {
                return;
            }
            let next = mesh.plan(
                view,
                &self.service,
                ring::shard_key(key, self.shard_end / shard_bytes),
                self.requester.hop,
            );
            if (next.hop, next.candidates.first()) != (self.hop, self.candidates.first()) {
                return;
            }
            self.shard_end = self.shard_end.saturating_add(shard_bytes);
        }
    }

    /// As after a change of the ring, the owner first asks the node that may have the object under its former key.
    pub fn try_holder_of(&mut self, former: Key) {
        let Some(view) = &self.view else { return };
        if self.hop < Hop::Owner || self.requester.hop > Hop::Owner {
            return;
        }
        let holder = view
            .ring
            .owner(&ring::shard_key(former, 0))
            .filter(|node| *node != view.me && self.requester.node != Some(*node));
        self.candidates.splice(..0, holder.map(Candidate::Previous));
    }

    pub fn only_cache_of(self, node: NodeId) -> Self {
        Self { candidates: vec![Candidate::Previous(node)], is_copy: true, ..self }
    }

    pub fn request_id(&self) -> u64 {
        self.requester.request_id
    }

    /// The hop of this fetch. Only requests at this hop or below may wait for it.
    pub fn hop(&self) -> Hop {
        self.hop
    }

    /// What the fill of this reply asks of the disk. A shield keeps everything, so that the origin is asked once.
    pub fn admission(&self, reply: &Reply) -> Admission {
        let has_peers = self.view.as_ref().is_some_and(|view| view.members.len() > 1);
        match self.hop {
            Hop::Client if reply.is_of_peer() => Admission::Copy,
            _ if self.requester.is_prefill => Admission::Prefill,
            _ if self.is_copy || (self.hop >= Hop::Shield && has_peers) => Admission::Always,
            _ => Admission::Popular,
        }
    }

    /// Owners and shields keep a copy. Other nodes do if it cost an origin request, or is popular.
    pub fn keeps_copy(&self, key: &Key, reply: &Reply) -> bool {
        self.hop >= Hop::Owner
            || !reply.is_of_peer()
            || self.cache.mesh.as_ref().is_none_or(|mesh| mesh.takes_copy(key, reply.total()))
    }

    pub fn shard_end(&self) -> u64 {
        self.shard_end
    }

    /// The lowest hop that may supply the bytes.
    pub fn fed_by(&self) -> Hop {
        self.candidates.iter().map(|candidate| hop_of(*candidate)).min().unwrap_or(Hop::Origin)
    }

    /// Skips the candidates of the lowest hop.
    pub fn escalate(&mut self) {
        let lowest = self.fed_by();
        self.candidates.retain(|candidate| hop_of(*candidate) > lowest);
    }

    /// Skips all candidates but the origin.
    pub fn go_to_origin(&mut self) {
        self.candidates.clear();
    }

    /// Goes to the origin, and ignores shard boundaries.
    pub fn go_whole(&mut self) {
        self.go_to_origin();
        self.shard_end = u64::MAX;
    }

    /// Skips the current candidate after an unusable response.
    pub fn skip(&mut self) {
        if !self.candidates.is_empty() {
            self.candidates.remove(0);
        }
        self.failed = true;
    }

    /// Tries the candidates in order. The next call starts with the one that responded, unless it is
    /// [skipped](Self::skip).
    pub async fn ask(&mut self, upstream_request: &UpstreamRequest<'_>) -> Result<Reply, FetchError> {
        match self.ask_peers(upstream_request).await {
            Some(result) => result,
            None => self.ask_origin(upstream_request).await,
        }
    }

    /// Tries the candidates before the origin in order. Returns `None` when it is the origin's turn.
    pub async fn ask_peers(
        &mut self,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Option<Result<Reply, FetchError>> {
        let cache = Arc::clone(&self.cache);
        if let Some(mesh) = &cache.mesh {
            let mut pauses = PURGE_SPREADS.into_iter();
            while let Some(candidate) =
                self.candidates.first().copied().filter(|candidate| *candidate != Candidate::Origin)
            {
                self.count_failover(mesh);
                // The box keeps the future of a request to the origin small.
                match Box::pin(self.ask_peer(mesh, candidate, upstream_request)).await {
                    Ok(reply) => return Some(Ok(reply)),
                    // Skipping this peer would cost an extra origin request.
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
            if self.is_copy {
                // This kind is not recorded as a failure of the origin.
                return Some(Err(FetchError {
                    kind: FetchErrorKind::BadRequest,
                    origin: Arc::default(),
                    source: None,
                }));
            }
            self.count_failover(mesh);
        }
        None
    }

    fn count_failover(&mut self, mesh: &Mesh) {
        if std::mem::take(&mut self.failed) {
            mesh.counters.failovers.increment();
        }
    }

    pub fn ask_origin<'a>(
        &'a self,
        asked: &UpstreamRequest<'a>,
    ) -> impl Future<Output = Result<Reply, FetchError>> + use<'a> {
        self.cache.ask_source(SourceRequest {
            requester: &self.requester,
            service: &self.service,
            request: asked.request,
            forward: asked.forward,
            interim: asked.interim.clone(),
            errand: Errand::Cacheable,
        })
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
                let kind = if self.is_copy { UpstreamKind::Copy } else { UpstreamKind::Previous };
                self.ask_stored(mesh, kind, node, upstream_request).await
            }
            Candidate::Origin => Err(UpstreamError::Unknown),
        }
    }

    /// Asks an owner or shield. If it is slow to accept, hedges with a stored-only fetch to the next one.
    async fn ask_first(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        let sent_ms = self.cache.clock.now_ms();
        mesh.counters.to(kind).asked.increment();
        let mut asked = pin!(self.send(mesh, kind, node, upstream_request));
        let taken = match self.candidates.get(1) {
            Some(Candidate::Owner(other) | Candidate::Shield(other)) => tokio::select! {
                biased;
                taken = &mut asked => taken,
                () = tokio::time::sleep(self.hedge_delay(mesh, node)) => {
                    return self.hedge(mesh, kind, node, *other, upstream_request, async {
                        let taken = asked.await?;
                        self.answer(mesh, kind, node, sent_ms, taken, upstream_request).await
                    }).await;
                }
            },
            _ => asked.await,
        };
        let answered = match taken {
            Ok(taken) => self.answer(mesh, kind, node, sent_ms, taken, upstream_request).await,
            Err(failure) => Err(failure),
        };
        self.count(mesh, kind, answered)
    }

    /// Returns the first of the two responses.
    async fn hedge(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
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

    /// Sends a stored-only fetch, which the peer answers without fetching or waiting.
    async fn ask_stored(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        mesh.counters.to(kind).asked.increment();
        let sent_ms = self.cache.clock.now_ms();
        let ack_timeout = match kind {
            UpstreamKind::Previous => self.hedge_delay(mesh, node),
            _ => STORED_ANSWER_TIMEOUT,
        };
        let answered = async {
            let asked = self.send(mesh, kind, node, upstream_request);
            let taken =
                tokio::time::timeout(ack_timeout, asked).await.map_err(|_| UpstreamError::TooSlow)??;
            let answer = self.answer(mesh, kind, node, sent_ms, taken, upstream_request);
            tokio::time::timeout(STORED_ANSWER_TIMEOUT, answer).await.map_err(|_| UpstreamError::TooSlow)?
        };
        let answered = answered.await;
        let is_absent = matches!(
            answered,
            Err(UpstreamError::Ask(AskError { kind: AskErrorKind::Refused(Refusal::NotStored), .. }))
        );
        if let (UpstreamKind::Previous, Some(view)) = (kind, &self.view)
            && (is_absent || answered.is_ok())
        {
            mesh.previous(view, node).note(!is_absent);
        }
        self.count(mesh, kind, answered)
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

    fn hedge_delay(&self, mesh: &Mesh, node: NodeId) -> Duration {
        self.view.as_ref().map_or(mesh.settings.hedge_max, |view| mesh.hedge_delay(view, node))
    }

    /// Sends the client's request with this node's conditions.
    async fn send(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        asked: &UpstreamRequest<'_>,
    ) -> Result<Accepted, UpstreamError> {
        let peer = self.view.as_ref().and_then(|view| Peer::of(view, node)).ok_or(UpstreamError::Unknown)?;
        let ends_with_shard = asked.purpose == Purpose::Object && self.shard_end != u64::MAX;
        let fetch = wire::Fetch {
            request: request_for_peers(
                asked.request,
                asked.forward.method.clone(),
                self.fields_for_peers(asked),
            ),
            hop: kind.hop(),
            stored_only: !matches!(kind, UpstreamKind::Owner | UpstreamKind::Shield),
            until: ends_with_shard.then_some(self.shard_end),
            // The upstream stamp must also cover the purges known to this node's requester.
            versions: Versions::clone(&self.requester.stamped(self.cache.store.stamp())),
            deadline_ms: u32::try_from(mesh.settings.answer_timeout.as_millis()).unwrap_or(u32::MAX),
            trace: self.request_id(),
        };
        let facts = ObjectFacts {
            routing: asked.request.routing(&self.service),
            purpose: asked.purpose,
            sent: self.sent.as_deref().map(Sent::for_peers),
            is_prefill: self.requester.is_prefill,
        };
        Ok(mesh.peers.ask(peer, fetch, Some(Facts::Object(Box::new(facts)))).await?)
    }

    fn fields_for_peers(&self, asked: &UpstreamRequest<'_>) -> FieldList {
        let mut fields = asked.request.fields.clone();
        for name in CONDITIONS {
            match asked.forward.headers.get(name) {
                Some(value) => fields.set(name, value),
                None => fields.remove(name),
            }
        }
        self.cache.marks.add_to(asked.request.version, &mut fields);
        if let Some(span) = self.requester.span {
            let mut headers = fields.to_map();
            span.inject(&mut headers);
            fields = FieldList::from(&headers);
        }
        fields
    }

    /// Waits for the response to an accepted request, and checks that it is usable.
    async fn answer(
        &self,
        mesh: &Mesh,
        kind: UpstreamKind,
        node: NodeId,
        sent_ms: u64,
        taken: Accepted,
        upstream_request: &UpstreamRequest<'_>,
    ) -> Result<Reply, UpstreamError> {
        let answered = tokio::time::timeout(mesh.settings.answer_timeout, taken).await;
        let answer = answered.map_err(|_| UpstreamError::TooSlow)??;
        let name = self.view.as_ref().map_or_else(|| "".into(), |view| view.name_of(&node).into());
        let received_ms = self.cache.clock.now_ms();
        let mut reply =
            Reply::of_peer(answer, name, kind.hop(), sent_ms, received_ms).map_err(UpstreamError::Invalid)?;
        if upstream_request.request.notes.is_derived() && !reply.headers.has(DERIVED) {
            return Err(UpstreamError::Underived);
        }
        let is_bodiless = upstream_request.forward.method == http::Method::HEAD
            || (reply.asked == Asked::AsSent && self.sent.as_ref().is_some_and(|sent| sent.is_head));
        // A body of unknown length may be a stream, and one from another PoP takes round trips. Their first piece must not wait.
        let is_near = self.view.as_ref().is_some_and(|view| view.is_in_ring(&node));
        if is_near
            && !is_bodiless
            && upstream_request.purpose != Purpose::Blocks
            && !reply.is_resumable()
            && reply.headers.has(http::header::CONTENT_LENGTH)
        {
            mesh.counters.buffered.increment();
            let settings = &mesh.settings;
            reply.body.hold_back(settings.held_back_bytes, settings.held_back_for).await?;
        }
        if self.service.settings.bucket.is_some() && !self.cache.applies_soon(&reply.stamp).await {
            return Err(UpstreamError::Ahead);
        }
        // Check this last, so that there is no await between the check and the reply's use.
        if self.is_outdated(upstream_request, &reply) {
            mesh.counters.stale_responses.increment();
            return Err(UpstreamError::Outdated);
        }
        Ok(reply)
    }

    /// Whether the reply predates a purge or an unsafe request known to this node.
    fn is_outdated(&self, asked: &UpstreamRequest<'_>, reply: &Reply) -> bool {
        let Some(peers) = reply.shared() else { return false };
        let Ok(tags) = tags::tags(&reply.headers, &self.service.settings.policy.tag_headers) else {
            // Purges cannot be matched against this reply. Only older releases share such replies.
            return true;
        };
        let subject = Subject { service: &self.service.name, url: &self.url, tags: &tags };
        // The origin answered after this request, so a write since then is concurrent with it.
        let asked_ms = if peers.fetched { u64::MAX } else { reply.request_ms };
        let times = PeerTimes { asked_ms, sent_ms: peers.sent_ms };
        self.cache.is_outdated(&self.service, asked.request, subject, &reply.stamp, times)
    }
}

/// The hop at which this candidate may wait for other nodes; [`Hop::Origin`] if it waits for none.
fn hop_of(candidate: Candidate) -> Hop {
    match candidate {
        Candidate::Owner(_) => Hop::Owner,
        Candidate::Shield(_) => Hop::Shield,
        Candidate::Previous(_) | Candidate::Origin => Hop::Origin,
    }
}

/// The object and offset to fetch.
pub struct Target<'a> {
    pub key: Key,
    /// The URL that purges match against.
    pub url: &'a str,
    /// The first requested byte, which selects the shard.
    pub at: u64,
}
