//! What holds throughout a run: how far its PoPs are from each other, and how good its links and disks are.

use std::{collections::BTreeMap, fmt};

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::{
    cpu::HANDSHAKE,
    plan::{Site, one_of},
};

/// The default is a mesh on one continent, with good links and disks.
#[derive(Default)]
pub struct Geography {
    /// The round trip from each PoP to a common centre, through which all packets between PoPs travel.
    pub remoteness_ms: BTreeMap<String, u64>,
    /// These two hold between PoPs.
    pub loss_percent: u32,
    pub bytes_per_ms: Option<u64>,
    /// Every sync takes this much longer.
    pub sync_ms: u64,
    /// No seed draws it.
    pub nodes_per_core: Option<u32>,
}

impl Geography {
    pub fn draw(rng: &mut ChaCha8Rng, sites: &[Site]) -> Self {
        if !rng.random_ratio(3, 10) {
            return Self::default();
        }
        let pops = sites.iter().map(|site| (site.pop.clone(), one_of(rng, &[10, 60, 140, 200])));
        Self {
            remoteness_ms: pops.collect(),
            loss_percent: one_of(rng, &[0, 0, 1, 5]),
            bytes_per_ms: one_of(rng, &[None, Some(1_250), Some(250)]),
            sync_ms: one_of(rng, &[0, 0, 0, 300]),
            nodes_per_core: None,
        }
    }

    /// The nodes that share each machine's core, while no incident starves it.
    pub fn core_sharers(&self) -> u32 {
        self.nodes_per_core.unwrap_or(1)
    }

    pub fn round_trip_ms(&self, from: &Site, to: &Site) -> u64 {
        match (self.remoteness_ms.get(&from.pop), self.remoteness_ms.get(&to.pop)) {
            _ if from.pop == to.pop => 2,
            (Some(from_ms), Some(to_ms)) => from_ms + to_ms,
            _ if from.region == to.region => 16,
            _ => 100,
        }
    }

    /// A commit has a round trip and two syncs, and may wait for two more. A region is right to call a second slow.
    pub fn may_commit_slowly(&self) -> bool {
        self.step_ms() + 3 * self.sync_ms >= 1_000
    }

    /// How much longer than in the default a step may take that has one round trip, with its losses, and one sync.
    pub fn step_ms(&self) -> u64 {
        let round_trip_ms = 2 * self.remoteness_ms.values().copied().max().unwrap_or_default();
        let resent_ms = if self.loss_percent > 0 { 400 } else { 0 };
        // A step may wait for the handshakes of others.
        let busy_ms = self.nodes_per_core.map_or(0, |nodes| (HANDSHAKE * nodes * 8).as_millis() as u64);
        round_trip_ms + resent_ms + self.sync_ms + busy_ms
    }
}

impl fmt::Display for Geography {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { remoteness_ms, loss_percent, bytes_per_ms, sync_ms, nodes_per_core } = self;
        if let Some(nodes) = nodes_per_core {
            write!(out, "{nodes} nodes share each core; ")?;
        }
        if remoteness_ms.is_empty() {
            return out.write_str("the PoPs are near each other");
        }
        let width = bytes_per_ms.map_or("any rate".to_owned(), |bytes| format!("{bytes} kB/s"));
        write!(
            out,
            "round trips to the centre take {remoteness_ms:?} ms; links carry {width} and lose {loss_percent} %; \
             syncs take {sync_ms} ms more"
        )
    }
}
