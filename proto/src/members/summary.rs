//! The summary that a PoP publishes to the mesh.

use serde::{Deserialize, Serialize};

use super::{Load, Profile, Status};
use crate::traffic::PopReport;

/// Entries of one roster that are looked at: what fits in one gossip message. A PoP should have no more nodes.
pub const ROSTER_MAX: usize = 640;

/// A PoP's summary, published by one of its speakers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PopSummary {
    pub region: String,
    pub pop: String,
    /// Grows with every summary of one speaker.
    pub seq: u64,
    /// The sum over its nodes (thousandths and waiting: the mean).
    pub load: Load,
    /// The PoP's health, capacity, load and failover PoPs.
    pub report: PopReport,
    /// Its nodes that are not dead, each with its status; empty when unchanged since a summary that had it.
    pub roster: Vec<RosterEntry>,
    /// Identifies the roster, so that an unchanged one need not be resent.
    pub roster_hash: u64,
}

/// A node as reported by another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub profile: Profile,
    pub status: Status,
}

impl RosterEntry {
    /// Identifies a roster in the order it is written.
    pub fn hash_of(roster: &[Self]) -> u64 {
        let mut hasher = blake3::Hasher::new();
        for entry in roster {
            let bytes = crate::codec::encode_bare(entry);
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(&bytes);
        }
        let mut first = [0; 8];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        u64::from_le_bytes(first)
    }
}

impl Load {
    /// Sums the loads. Per-mille values and queueing delay are averaged.
    pub(super) fn sum<'a>(loads: impl Iterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        let (mut cpu, mut memory, mut queue_us, mut count) = (0_u64, 0_u64, 0_u64, 0_u64);
        for load in loads {
            cpu += u64::from(load.cpu_permille);
            memory += u64::from(load.memory_permille);
            queue_us += u64::from(load.queue_us);
            count += 1;
            sum.in_flight = sum.in_flight.saturating_add(load.in_flight);
            sum.peer_in_flight = sum.peer_in_flight.saturating_add(load.peer_in_flight);
            sum.requests_per_s = sum.requests_per_s.saturating_add(load.requests_per_s);
            sum.bytes_per_s = sum.bytes_per_s.saturating_add(load.bytes_per_s);
        }
        let mean = |total: u64| u16::try_from(total / count.max(1)).unwrap_or(u16::MAX);
        (sum.cpu_permille, sum.memory_permille) = (mean(cpu), mean(memory));
        sum.queue_us = u32::try_from(queue_us / count.max(1)).unwrap_or(u32::MAX);
        sum
    }
}
