//! Follows the PoP's delegates, while `Members` says so.

use starling_base::simulation::{RareBranch, reach};
use starling_link::Peer;
use starling_proto::{
    NodeId, UnixMs,
    members::{Input, NewsRequest, PopNews, ROSTER_MAX},
    traffic::PopName,
};

use super::Task;

/// A follower keeps a connection to another PoP for this long, since it may turn out to need it.
const LINGER_MS: u64 = 10_000;

impl Task {
    pub(super) fn ask_for_news(&mut self, node: NodeId, request: NewsRequest) {
        let peer = Peer::of(&self.view.borrow(), node);
        match self.requests.link.get().cloned().zip(peer) {
            Some((link, peer)) => self.probes.ask_for_news(link, peer, request),
            None => self.feed(Input::News(None)),
        }
    }

    /// A delegate vouches for no node: each needs a ticket for the PoP that lists it.
    pub(super) fn on_news(&mut self, mut news: Option<Vec<PopNews>>) {
        let now = self.clock.now_ms();
        for pop in news.iter_mut().flatten().filter(|pop| !pop.roster.is_empty()) {
            pop.roster.truncate(ROSTER_MAX);
            pop.roster.retain(|entry| PopName::of(&entry.profile.ticket.claim) == pop.name);
            pop.roster = self.tickets.sift(std::mem::take(&mut pop.roster), now).unwrap_or_else(|error| {
                tracing::debug!(%error, pop = %pop.name, "the nodes in a delegate's news were rejected");
                Vec::new()
            });
            for entry in &pop.roster {
                self.allow(entry.profile.node());
            }
        }
        self.feed(Input::News(news));
    }

    /// Subscribes to summaries unless this node follows.
    pub(super) fn choose_topics(&mut self) {
        let is_following = self.members.is_following();
        if is_following != std::mem::replace(&mut self.is_following, is_following) {
            reach(if is_following { RareBranch::FollowedDelegates } else { RareBranch::StoppedFollowing });
            self.counts.is_following.set(is_following.into());
            self.overlay.hear_summaries(!is_following);
            self.is_changed = true;
        }
    }

    pub(super) fn close_remote_connections(&mut self, now: UnixMs) {
        let view = self.view.borrow().clone();
        let own = &self.identity.ticket.claim;
        for node in self.peers.connected_before(now.saturating_sub(LINGER_MS)) {
            if view.members.get(&node).is_some_and(|member| !member.profile.ticket.claim.shares_pop(own)) {
                self.overlay.disconnect(node);
            }
        }
    }
}
