//! Gossip message validation.
//!
//! The swarm has verified the author's signature. This module checks that the author belongs to the mesh, and reports
//! only on itself or its own PoP.

use starling_proto::{
    NodeId, UnixMs,
    members::{self, NodeState, PopSummary, RosterEntry},
    ticket::{Claim, TicketError},
    wire::{self, WireError},
};

use super::{
    flood::FloodControl,
    overlay::{Message, MessageAcceptance, Topic},
    ticket_cache::TicketCache,
};

/// Why a message is not accepted or relayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    /// The author is not a valid node id.
    #[error("its author is not a node")]
    NoNode,
    /// Its author sends more than it may.
    #[error("its author exceeds the rate limit")]
    TooMany,
    /// It cannot be read.
    #[error("{0}")]
    Wire(#[from] WireError),
    /// It is on the topic of another kind of message.
    #[error("it is on the wrong topic")]
    WrongTopic,
    /// A heartbeat or summary from outside of the PoP it is about.
    #[error("its author is not in that PoP")]
    OtherPop,
    /// Its author does not belong here.
    #[error("its author is not admitted: {0}")]
    Ticket(#[from] TicketError),
    /// The roster is too long.
    #[error("its roster is too long")]
    Roster,
    /// A summary by a node that is not known yet.
    #[error("its author is not known yet")]
    Unknown,
}

impl Rejection {
    /// Penalises the relaying peer only for messages that every honest node rejects, since clocks, versions and
    /// knowledge differ.
    pub fn acceptance(&self) -> MessageAcceptance {
        match self {
            Self::TooMany | Self::Unknown | Self::Wire(WireError::Version { .. }) => {
                MessageAcceptance::Ignore
            }
            Self::Ticket(TicketError::Expired { .. } | TicketError::Revoked { .. }) => {
                MessageAcceptance::Ignore
            }
            _ => MessageAcceptance::Reject,
        }
    }
}

pub(super) enum ValidMessage {
    /// A heartbeat of a node of this PoP, or the departure of any node.
    State(Box<NodeState>),
    /// A summary by a node of the PoP it is about.
    Summary(NodeId, Box<PopSummary>),
    /// A neighbour's report of nodes that do not answer.
    Silent(Vec<NodeId>),
}

pub(super) struct MessageValidator {
    pub home: Claim,
}

impl MessageValidator {
    /// Validates `message`. The author's rate is checked before decoding.
    pub fn validate(
        &self,
        message: &Message,
        tickets: &mut TicketCache,
        flood: &mut FloodControl,
        now: UnixMs,
    ) -> Result<ValidMessage, Rejection> {
        let author = message.author.ok_or(Rejection::NoNode)?;
        if !flood.admits(author, now) {
            return Err(Rejection::TooMany);
        }
        match wire::decode::<wire::Gossip>(&message.data)? {
            wire::Gossip::State(state) if message.topic == Some(Topic::Pop) => {
                self.state(&state, author, tickets, now)?;
                Ok(ValidMessage::State(state))
            }
            wire::Gossip::Summary(mut summary) if message.topic == Some(Topic::World) => {
                if summary.roster.len() > members::ROSTER_MAX {
                    return Err(Rejection::Roster);
                }
                // Verify the author before any other roster entry.
                let is_of_author = |entry: &&RosterEntry| entry.profile.ticket.claim.node == author;
                if tickets.claim(author).is_none()
                    && let Some(own) = summary.roster.iter().find(is_of_author)
                {
                    tickets.check(&own.profile, author, now)?;
                }
                let speaker = tickets.claim(author).ok_or(Rejection::Unknown)?;
                if !is_of(speaker, &summary.region, &summary.pop) {
                    return Err(Rejection::OtherPop);
                }
                summary
                    .roster
                    .retain(|entry| is_of(&entry.profile.ticket.claim, &summary.region, &summary.pop));
                summary.roster = tickets.sift(summary.roster, now)?;
                Ok(ValidMessage::Summary(author, summary))
            }
            wire::Gossip::State(state) if state.leaving && message.topic == Some(Topic::Departures) => {
                tickets.check(&state.profile, author, now)?;
                Ok(ValidMessage::State(state))
            }
            wire::Gossip::Silent(nodes) if message.topic == Some(Topic::Watch) => {
                let watcher = tickets.claim(author).ok_or(Rejection::Unknown)?;
                watcher
                    .shares_pop(&self.home)
                    .then_some(ValidMessage::Silent(nodes))
                    .ok_or(Rejection::OtherPop)
            }
            _ => Err(Rejection::WrongTopic),
        }
    }

    fn state(
        &self,
        state: &NodeState,
        author: NodeId,
        tickets: &mut TicketCache,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let claim = &state.profile.ticket.claim;
        if !is_of(claim, &self.home.region, &self.home.pop) {
            return Err(Rejection::OtherPop);
        }
        // The ticket must be the author's own, so nobody speaks for another.
        Ok(tickets.check(&state.profile, author, now)?)
    }
}

fn is_of(claim: &Claim, region: &str, pop: &str) -> bool {
    claim.region == region && claim.pop == pop
}
