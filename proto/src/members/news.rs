//! Lets a PoP's delegates hear the other PoPs for all its nodes.
//!
//! In a large mesh only delegates listen to summaries, and have gossip connections to other PoPs. Any other node *follows*: it
//! asks a delegate for news every second, and for a PoP's nodes when their hash is new. A delegate keeps nothing about its
//! followers, and any node can answer, so the next one takes over without a loss.
//!
//! A follower listens itself for a while when the news is stale, or lacks a PoP that it knows to live. The next nodes by id do
//! so first, and pass on what they hear, so that a whole PoP rarely has to. A starved node does not: late news is then
//! likely to come from a lack of CPU, and listening costs more than anything else.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Load, Members, Output, PopSummary, RosterEntry, Status, mix, summarise::SPEAKERS};
use crate::{
    NodeId, UnixMs,
    traffic::{PopName, PopReport},
};

/// A request asks for the nodes of so many PoPs at most.
pub const ROSTERS_ASKED_MAX: usize = 32;
/// So many nodes begin to listen one after another, and then all others.
const STAND_INS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewsRequest {
    /// Only PoPs that have reported within this time.
    pub within_ms: u64,
    /// The PoPs whose nodes are wanted.
    pub rosters: Vec<PopName>,
}

/// The latest report of a PoP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PopNews {
    pub name: PopName,
    pub age_ms: u64,
    pub report: PopReport,
    pub roster_hash: u64,
    /// It is empty unless it was asked for.
    pub roster: Vec<RosterEntry>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Following {
    /// The mesh is large, and has no node of an earlier release, which would expect every neighbour to relay summaries.
    pub(super) has_delegates: bool,
    is_following: bool,
    /// Since when it could follow.
    since_ms: Option<UnixMs>,
    listens_until_ms: UnixMs,
    /// When the request in flight was sent.
    asked_ms: Option<UnixMs>,
    next_ms: UnixMs,
    /// When the last request with an answer was sent.
    answered_ms: Option<UnixMs>,
    /// Each failure turns to another node.
    failures: usize,
    wanted: BTreeSet<PopName>,
    /// The hash of the own PoP's nodes when they were last received.
    own_hash: u64,
    /// Numbers the news like the summaries of a speaker.
    received: u64,
}

impl Following {
    /// Delays the next request for news.
    pub(super) fn postpone(&mut self, by_ms: u64) {
        self.next_ms += by_ms;
    }
}

impl Members {
    /// Whether this node leaves the summaries of other PoPs, and the connections to them, to its delegates.
    pub fn is_following(&self) -> bool {
        self.following.is_following
    }

    /// Answers a request for news.
    pub fn news(&self, request: &NewsRequest, now: UnixMs) -> Vec<PopNews> {
        let mut news = self.remote_pops.news(request, &self.settings, now);
        news.push(PopNews {
            name: self.place.clone(),
            age_ms: 0,
            report: self.own_pop(),
            roster_hash: self.own_digest(),
            roster: if request.rosters.contains(&self.place) { self.own_roster() } else { Vec::new() },
        });
        news
    }

    /// Decides at each tick whether to follow, and asks for news when that is due.
    pub(super) fn follow(&mut self, now: UnixMs, out: &mut Vec<Output>) {
        let remote = self.directory.known.pops().filter(|pop| pop.name != self.place);
        let is_large = remote.map(|pop| pop.live.len()).sum::<usize>() > self.settings.remote_connections;
        let has_delegates = is_large && !self.expected.has_earlier_release;
        self.has_changed |=
            std::mem::replace(&mut self.following.has_delegates, has_delegates) != has_delegates;
        let could_follow = self.following.has_delegates && !self.is_speaker();
        self.following.since_ms = could_follow.then(|| self.following.since_ms.unwrap_or(now));
        if self.is_frugal() {
            self.following.listens_until_ms = 0;
        } else if self.following.since_ms.is_some_and(|since_ms| self.lacks_news(since_ms, now)) {
            self.following.listens_until_ms = now + self.settings.remote_dead_after_ms();
        }
        self.following.is_following = could_follow && now >= self.following.listens_until_ms;

        // A greeting names only a part of a large mesh, so a delegate too asks until it knows the rest.
        let is_new = self.following.answered_ms.is_none() || !self.following.wanted.is_empty();
        let is_due = self.following.asked_ms.is_none() && now >= self.following.next_ms;
        if is_due && (could_follow || (self.following.has_delegates && is_new)) {
            self.ask_for_news(now, out);
        }
    }

    fn ask_for_news(&mut self, now: UnixMs, out: &mut Vec<Output>) {
        let known = &self.directory.known;
        let Some(own) = known.pop_of(&self.me()) else { return };
        let others = |pops: &mut dyn Iterator<Item = _>| {
            let delegates = pops.flat_map(|pop: &Arc<_>| known.delegates(pop)).map(|(id, _)| *id);
            Vec::from_iter(delegates.filter(|id| *id != self.me()))
        };
        let mut nodes = others(&mut std::iter::once(own));
        if nodes.is_empty() {
            nodes = others(&mut known.pops());
        }
        let following = &mut self.following;
        let turn =
            (mix(self.own.profile.node(), NodeId::default()) as usize).wrapping_add(following.failures);
        let Some(at) = turn.checked_rem(nodes.len()) else { return };
        // The extra time covers a report that reaches two delegates at different times.
        let since_answer_ms = following.answered_ms.map(|at| now - at + self.settings.heartbeat_ms / 4);
        let request = NewsRequest {
            within_ms: since_answer_ms.unwrap_or(u64::MAX),
            rosters: following.wanted.iter().take(ROSTERS_ASKED_MAX).cloned().collect(),
        };
        // Ticks come twice in a heartbeat, and may be a moment early.
        following.next_ms = now + self.settings.summary_ms / 2 - self.settings.heartbeat_ms / 4;
        following.asked_ms = Some(now);
        out.push(Output::AskForNews { node: nodes[at], request });
    }

    pub(super) fn on_news(&mut self, news: Option<Vec<PopNews>>, now: UnixMs, out: &mut Vec<Output>) {
        let Some(asked_ms) = self.following.asked_ms.take() else { return };
        let Some(news) = news else {
            self.following.failures += 1;
            return;
        };
        self.following.answered_ms = Some(asked_ms);
        // What was asked for and is not in the answer is asked for again with its next report.
        self.following.wanted =
            std::mem::take(&mut self.following.wanted).into_iter().skip(ROSTERS_ASKED_MAX).collect();
        for PopNews { name, age_ms, report, roster_hash, roster } in news {
            let is_asked = !roster.is_empty();
            let is_known = if name == self.place {
                self.on_roster(&roster, now, out);
                if is_asked {
                    self.following.own_hash = roster_hash;
                }
                [self.following.own_hash, self.own_digest()].contains(&roster_hash)
            } else {
                self.following.received += 1;
                let (PopName { region, pop }, seq) = (name.clone(), self.following.received);
                let summary = Arc::new(PopSummary {
                    region,
                    pop,
                    seq,
                    load: Load::default(),
                    report,
                    roster,
                    roster_hash,
                });
                let change =
                    self.remote_pops.relayed(&summary, asked_ms.saturating_sub(age_ms), self.remote_max());
                self.on_listed(&summary, change, out);
                self.remote_pops.has_roster(&name, roster_hash) || self.notices.is_full
            };
            if !is_known && !is_asked {
                self.following.wanted.insert(name);
            }
        }
        if self.following.wanted.iter().any(|name| *name != self.place) {
            self.following.next_ms = now;
        }
    }

    /// Whether the delegates' news is stale, or lacks a PoP of which this node has heard otherwise.
    fn lacks_news(&self, since_ms: UnixMs, now: UnixMs) -> bool {
        let before_me = self.near.range(..self.me()).filter(|(_, record)| record.status == Status::Alive);
        let turn = before_me.take(SPEAKERS + STAND_INS).count().saturating_sub(SPEAKERS) as u64;
        let patience_ms = self.settings.remote_suspect_after_ms() / 2 + turn * self.settings.summary_ms;
        let lags = |relayed_ms: UnixMs, heard_ms: UnixMs| heard_ms > relayed_ms.max(since_ms) + patience_ms;

        let latest_ms = self.remote_pops.relayed_and_heard().map(|(relayed_ms, _)| relayed_ms).max();
        lags(latest_ms.unwrap_or(0), now)
            || self.remote_pops.relayed_and_heard().any(|(relayed_ms, heard_ms)| lags(relayed_ms, heard_ms))
            || self.met.values().filter(|record| record.status == Status::Alive).any(|record| {
                lags(
                    self.remote_pops.relayed_ms(&record.profile().place()).max(record.came_ms),
                    record.heard_ms,
                )
            })
    }

    fn own_digest(&self) -> u64 {
        self.directory.known.pop_of(&self.me()).map_or(0, |pop| pop.digest)
    }
}
