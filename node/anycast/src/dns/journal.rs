//! The latest summaries of this node's own clients, which each name server reads from its own position.

use std::{collections::VecDeque, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};
use starling_proto::codec::{Codec, Trailing};

use super::learned::{NetworkId, Summary};

const SUMMARIES_MAX: usize = 1 << 16;
const PAGE_SUMMARIES_MAX: usize = 1 << 12;
const CODEC: Codec<{ 1 << 20 }> = Codec { version: 1, bytes_max: 1 << 20, trailing: Trailing::Skipped };

pub(super) struct Journal {
    summaries: VecDeque<Summary>,
    /// The position of the oldest summary.
    first: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Page {
    pub(super) next: u64,
    pub(super) summaries: Vec<Summary>,
}

impl Journal {
    /// With a random first position, a position from before a restart lies outside the journal.
    pub(super) fn new(first: u64) -> Self {
        Self { summaries: VecDeque::new(), first }
    }

    pub(super) fn add(&mut self, samples: &[(IpAddr, Duration)]) {
        let compact = |(address, rtt): &(IpAddr, Duration)| {
            // The kernel reports over an hour if it has no measurement.
            Some((NetworkId::of(address.to_canonical()), u16::try_from(rtt.as_millis()).ok()?))
        };
        let mut samples: Vec<_> = samples.iter().filter_map(compact).collect();
        samples.sort_unstable();
        for group in samples.chunk_by(|a, b| a.0 == b.0) {
            if self.summaries.len() == SUMMARIES_MAX {
                self.summaries.pop_front();
                self.first = self.first.wrapping_add(1);
            }
            let (network, median_ms) = group[(group.len() - 1) / 2];
            self.summaries.push_back(Summary {
                network,
                median_ms,
                samples: group.len().try_into().unwrap_or(u8::MAX),
            });
        }
    }

    /// The encoded page at a position, or the oldest one if there is no such position.
    pub(super) fn page(&self, position: u64) -> Vec<u8> {
        let skipped = position.wrapping_sub(self.first);
        let skipped = if skipped <= self.summaries.len() as u64 { skipped as usize } else { 0 };
        let summaries: Vec<_> = self.summaries.range(skipped..).take(PAGE_SUMMARIES_MAX).copied().collect();
        let next = self.first.wrapping_add((skipped + summaries.len()) as u64);
        CODEC.encode(&Page { next, summaries }).expect("a page is below the limit")
    }
}

impl Page {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        CODEC.decode(bytes).ok()
    }
}
