//! Serves a log follower: polls every node of the mesh and merges their lines into one stream.
//!
//! Each node is polled by itself, so a silent one holds up no other. The stream has no task: a follower that reads
//! slowly makes polls rarer, and is told how many lines were skipped.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use starling_link::rpc::CallError;
use starling_proto::NodeId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Filter, Peers, Telemetry,
    peers::CALL_TIMEOUT,
    tail::{Lines, Poll},
};

pub(super) const FOLLOWERS_MAX: usize = 16;
const POLL_EVERY: Duration = Duration::from_millis(250);
/// Polls of one round. In a larger mesh the nodes take turns.
const POLLS_MAX: usize = 64;
/// An idle stream carries an empty line this often, so that both ends notice a dead connection.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// [`Following::follow`], as the admin API holds it.
pub type Follow = Arc<
    dyn Fn(String, Option<BTreeSet<String>>) -> Result<BoxStream<'static, String>, FollowError> + Send + Sync,
>;

/// Opens streams of the mesh's requests.
pub struct Following {
    telemetry: Telemetry,
    peers: Peers,
    places: Arc<Semaphore>,
    stop: CancellationToken,
}

#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error("{0}")]
    Filter(String),
    /// There are too many streams.
    #[error("this node has {FOLLOWERS_MAX} followers already")]
    Busy,
}

struct Follower {
    telemetry: Telemetry,
    peers: Peers,
    poll: Poll,
    nodes: BTreeMap<NodeId, Source>,
    polls: FuturesUnordered<BoxFuture<'static, (NodeId, Result<Lines, String>)>>,
    next_round: Instant,
    written: Instant,
    is_announced: bool,
    _place: OwnedSemaphorePermit,
}

/// One node, as a follower knows it.
#[derive(Default)]
struct Source {
    name: String,
    polled: Option<Instant>,
    is_pending: bool,
    is_failing: bool,
    /// [`Lines::matched`] of its last answer.
    matched: Option<u64>,
}

impl Following {
    pub(super) fn new(telemetry: Telemetry, peers: Peers, stop: CancellationToken) -> Self {
        Self { telemetry, peers, places: Arc::new(Semaphore::new(FOLLOWERS_MAX)), stop }
    }

    /// Whole lines of JSON: requests, and objects with a `notice`. Every round yields an item, which may be empty.
    pub fn follow(
        &self,
        filter: String,
        services: Option<BTreeSet<String>>,
    ) -> Result<BoxStream<'static, String>, FollowError> {
        filter.parse::<Filter>().map_err(FollowError::Filter)?;
        let follower = Follower {
            telemetry: self.telemetry.clone(),
            peers: self.peers.clone(),
            poll: Poll { follower: rand::random(), filter, services },
            nodes: BTreeMap::new(),
            polls: FuturesUnordered::new(),
            next_round: Instant::now(),
            written: Instant::now(),
            is_announced: false,
            _place: Arc::clone(&self.places).try_acquire_owned().map_err(|_| FollowError::Busy)?,
        };
        let lines =
            stream::unfold(follower, |mut follower| async { Some((follower.next().await, follower)) });
        Ok(lines.take_until(self.stop.clone().cancelled_owned()).boxed())
    }
}

impl Follower {
    async fn next(&mut self) -> String {
        let mut text = tokio::select! {
            biased;
            Some((node, answer)) = self.polls.next() => {
                self.nodes.get_mut(&node).map(|source| source.answered(answer)).unwrap_or_default()
            }
            () = sleep_until(self.next_round) => self.begin_round(),
        };
        if !self.is_announced && self.nodes.values().all(|node| node.matched.is_some() || node.is_failing) {
            self.is_announced = true;
            let followed = self.nodes.values().filter(|node| !node.is_failing).count();
            text += &notice(format!("following {followed} of {} nodes", self.nodes.len()));
        }
        if text.is_empty() && self.written.elapsed() >= HEARTBEAT {
            text.push('\n');
        }
        if !text.is_empty() {
            self.written = Instant::now();
        }
        text
    }

    fn begin_round(&mut self) -> String {
        self.next_round = Instant::now() + POLL_EVERY;
        let view = (self.peers.view)();
        let is_member = |id: &NodeId| view.members.get(id).is_some_and(|member| member.status.is_in_ring());
        let gone = self.nodes.extract_if(.., |id, _| !is_member(id));
        let notices =
            gone.map(|(_, node)| notice(format!("{} has left the mesh or is dead", node.name))).collect();
        for id in view.members.keys().filter(|id| is_member(id)) {
            self.nodes.entry(*id).or_insert_with(|| Source { name: view.name_of(id), ..Source::default() });
        }
        let mut idle: Vec<_> = self.nodes.iter_mut().filter(|(_, node)| !node.is_pending).collect();
        idle.sort_by_key(|(_, node)| node.polled);
        for (&id, node) in idle.into_iter().take(POLLS_MAX) {
            (node.is_pending, node.polled) = (true, Some(Instant::now()));
            self.polls.push(if id == view.me {
                std::future::ready((id, self.telemetry.0.tails.poll(&self.poll))).boxed()
            } else {
                poll_peer(self.peers.clone(), id, self.poll.clone()).map(move |lines| (id, lines)).boxed()
            });
        }
        notices
    }
}

async fn poll_peer(peers: Peers, node: NodeId, poll: Poll) -> Result<Lines, String> {
    peers.call(node, poll, CALL_TIMEOUT).await.map_err(|error| match error {
        CallError::NotInMesh => "it has left the mesh".to_owned(),
        CallError::Refused(refusal) => refusal.to_string(),
        error => error.to_string(),
    })?
}

impl Source {
    fn answered(&mut self, answer: Result<Lines, String>) -> String {
        self.is_pending = false;
        let (name, was_failing) = (&self.name, std::mem::replace(&mut self.is_failing, answer.is_err()));
        let Lines { mut text, matched, is_new } = match answer {
            Ok(lines) => lines,
            Err(_) if was_failing => return String::new(),
            Err(why) => return notice(format!("{name} is not followed: {why}")),
        };
        let before = self.matched.replace(matched);
        let skipped = matched.saturating_sub(before.unwrap_or(0) + text.lines().count() as u64);
        if is_new && (before.is_some() || was_failing) {
            text += &notice(format!("{name} is followed again; its requests in between are missing"));
        } else if was_failing {
            text += &notice(format!("{name} is followed again"));
        }
        if skipped > 0 {
            text += &notice(format!("{skipped} lines of {name} were skipped; a narrower filter avoids that"));
        }
        text
    }
}

fn notice(text: String) -> String {
    format!("{}\n", serde_json::json!({ "notice": text }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_gap_is_reported() {
        let mut node = Source { name: "lon-1".to_owned(), ..Source::default() };
        let lines = |text: &str, matched| Ok(Lines { text: text.to_owned(), matched, is_new: matched == 0 });
        assert_eq!(node.answered(lines("", 0)) + &node.answered(lines("a\nb\n", 2)), "a\nb\n");
        assert!(node.answered(Err("silent".to_owned())).contains("lon-1 is not followed: silent"));
        assert_eq!(node.answered(Err("silent".to_owned())), "");
        assert!(node.answered(lines("c\n", 10)).contains("7 lines of lon-1 were skipped"));
        assert!(node.answered(lines("", 0)).contains("missing"));
    }
}
