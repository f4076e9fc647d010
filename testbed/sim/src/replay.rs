//! PoPs that run no code. Their delegates publish summaries, and their nodes answer like pure caches that have everything.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use starling_cluster::gossip::overlay::{Message, Topic};
use starling_proto::{
    NodeId,
    members::{Addresses, Load, PopSummary, Profile, RosterEntry, Status},
    ticket::{Claim, Ticket},
    traffic::{Fitness, PopReport},
    wire::{self, Call, Comparison, Gossip, Reach, Refusal, Reply},
};
use tokio::time::sleep;

use crate::{
    plan::REGIONS,
    world::{World, address_of, new_key},
};

/// The delay between a real node and a replayed one.
pub const ONE_WAY: Duration = Duration::from_millis(50);
const SUMMARY_EVERY: Duration = Duration::from_secs(2);
/// As often as a PoP of 50 repeats its roster.
const ROSTER_EVERY: u64 = 20;

pub struct ReplayedPop {
    /// By id.
    roster: Vec<RosterEntry>,
    pub is_lost: AtomicBool,
}

impl ReplayedPop {
    /// Its nodes have the addresses of the machines from `first` on.
    pub fn new(number: usize, first: usize, size: usize) -> Self {
        let entry = |machine: usize| {
            let claim = Claim {
                node: NodeId::of(&new_key().public()).expect("the key is ed25519"),
                name: format!("far{number}-{machine}"),
                region: REGIONS[number % REGIONS.len()].to_owned(),
                pop: format!("far{number}"),
                may_shield: false,
                expires_ms: u64::MAX,
            };
            let addresses = Addresses { mesh: address_of(machine), link_quic: address_of(machine) };
            let ticket = Ticket::open(claim).expect("the names are valid");
            RosterEntry {
                profile: Profile { ticket, incarnation: 1, addresses, weight: 100 },
                status: Status::Alive,
            }
        };
        let mut roster = Vec::from_iter((first..first + size).map(entry));
        roster.sort_by_key(|entry| entry.profile.node());
        Self { roster, is_lost: false.into() }
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.roster.iter().map(|entry| entry.profile.node())
    }

    /// Sends the summaries of one of its two delegates to each real node that listens, until the PoP is lost.
    pub async fn speak(&self, world: &World, delegate: usize) {
        let Claim { node, region, pop, .. } = &self.roster[delegate].profile.ticket.claim;
        let nodes = self.roster.len() as u32;
        let report = PopReport {
            fitness: Fitness::Healthy,
            nodes,
            capacity: 100 * u64::from(nodes),
            ..PopReport::default()
        };
        let (roster_hash, phase) = (RosterEntry::hash_of(&self.roster), rand::random_range(0..ROSTER_EVERY));
        sleep(SUMMARY_EVERY.mul_f64(rand::random())).await;
        for seq in (0..).take_while(|_| !self.is_lost.load(Relaxed)) {
            let roster =
                if seq == 0 || seq % ROSTER_EVERY == phase { self.roster.clone() } else { Vec::new() };
            let (region, pop, report) = (region.clone(), pop.clone(), report.clone());
            let summary = PopSummary { region, pop, seq, load: Load::default(), report, roster, roster_hash };
            let data = wire::encode(&Gossip::Summary(Box::new(summary))).expect("a summary fits").into();
            let message = Message { from: *node, author: Some(*node), topic: Some(Topic::World), data };
            for listener in world.nodes().filter(|listener| listener.port.hear(&message)) {
                world.network.count_at(listener.process.number, 0, &message.data);
            }
            sleep(SUMMARY_EVERY).await;
        }
    }
}

/// The reply of a replayed node, whose clock is the caller's.
pub fn answer(world: &World, node: NodeId, call: &Call, now_ms: u64) -> Reply {
    match call {
        Call::Ping => Reply::Pong,
        Call::PingFor(other) => {
            let is_lost = |pop: &ReplayedPop| pop.is_lost.load(Relaxed) && pop.nodes().any(|id| id == *other);
            Reply::PongOf(*other, !world.replayed.iter().any(is_lost))
        }
        Call::PushToPop { .. } => Reply::PopReached,
        Call::Push { batch, relay } => {
            let at = Some(batch.entries.last().map_or(batch.after, |entry| entry.version));
            Reply::Reached(
                std::iter::once(&node).chain(relay).map(|node| Reach { node: *node, at }).collect(),
            )
        }
        Call::Compare(versions, digest) => Reply::Compared(Comparison {
            batches: Vec::new(),
            digest: *digest,
            has_all: true,
            is_empty: false,
            now_ms,
            versions: Some(versions.clone()),
        }),
        _ => Reply::Refused(Refusal::NotServed),
    }
}
