//! The round trips from client networks to PoPs, as all nodes have reported them.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The bound on pairs of a network and a PoP, which take up to 200 bytes each.
pub(super) const PATHS_MAX: usize = 200_000;
/// A network is forgotten this long after its last sample.
pub(super) const KEEP_MS: u64 = 7 * 24 * 3_600_000;
const SWEEP_EVERY_MS: u64 = 3_600_000;
/// A path's round trip is the median of so many latest samples.
const WINDOW: usize = 7;
/// A network moves only to a PoP with so many samples.
const SAMPLES_MIN: u8 = 3;
/// A network moves only to gain more than this, and more than an eighth.
const GAIN_MIN_MS: u16 = 10;
/// One in so many answers is a trial while a comparison is open, and otherwise.
const TRIAL_EVERY: u32 = 16;
const RECHECK_EVERY: u32 = 128;
/// The fastest path stays on trial for so many answers after it has become slow, since that may pass.
const SETBACK_ANSWERS: u32 = 256;
/// After so many answers without progress, the clients seem not to reach the PoPs on trial.
const FRUITLESS_ANSWERS_MAX: u32 = 1024;

/// A /24 of IPv4 or a /48 of IPv6, the smallest networks that BGP routes: a bit for the family, then the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct NetworkId(u64);

impl NetworkId {
    pub(super) fn of(address: IpAddr) -> Self {
        Self(match address {
            IpAddr::V4(v4) => u64::from(v4.to_bits() >> 8) << 39,
            IpAddr::V6(v6) => (1 << 63) | (((v6.to_bits() >> 80) as u64) << 15),
        })
    }

    /// The shortest prefix of this network that excludes another one; 0 for the other family.
    fn bits_apart(self, other: Self) -> u8 {
        (self.0 ^ other.0).leading_zeros() as u8
    }
}

/// The connections of one network to one node, during a moment.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) network: NetworkId,
    pub(super) median_ms: u16,
    pub(super) samples: u8,
}

#[derive(Default)]
pub(super) struct Learned {
    networks: BTreeMap<NetworkId, Network>,
    paths: usize,
    swept_ms: u64,
}

impl Learned {
    pub(super) fn networks(&self) -> usize {
        self.networks.len()
    }

    /// The client's network, and the prefix length for which that result holds. A subnet that is up to 8 bits wider
    /// than a network follows the first network in it.
    pub(super) fn find(&self, client: IpNet) -> (Option<&Network>, u8) {
        let (id, bits) = (NetworkId::of(client.addr()), if client.addr().is_ipv4() { 24 } else { 48 });
        let after = match self.networks.range(id..).next() {
            Some((next, network)) if id.bits_apart(*next) > client.prefix_len().min(bits) => {
                return ((client.prefix_len() + 8 >= bits).then_some(network), bits);
            }
            next => next.map_or(0, |(next, _)| id.bits_apart(*next)),
        };
        let before = self.networks.range(..id).next_back().map_or(0, |(last, _)| id.bits_apart(*last));
        (None, after.max(before))
    }

    /// `pop` is the hash of the PoP's name.
    pub(super) fn add(&mut self, pop: u64, summaries: &[Summary], now_ms: u64) {
        if now_ms.saturating_sub(self.swept_ms) >= SWEEP_EVERY_MS {
            self.networks.retain(|_, network| now_ms.saturating_sub(network.seen_ms) < KEEP_MS);
            self.paths = self.networks.values().map(|network| network.paths.len()).sum();
            self.swept_ms = now_ms;
        }
        for summary in summaries {
            if self.paths >= PATHS_MAX {
                self.evict();
            }
            let network = self.networks.entry(summary.network).or_default();
            let index = network.paths.iter().position(|path| path.pop == pop).unwrap_or(network.paths.len());
            if index == network.paths.len() {
                network.paths.reserve_exact(1);
                network.paths.push(Path { pop, ..Path::default() });
                self.paths += 1;
            }
            network.add(index, summary);
            network.seen_ms = now_ms;
        }
    }

    /// Drops the oldest sixteenth. Networks that have seen only one PoP go first, so that a crowd of new ones erases
    /// few comparisons.
    fn evict(&mut self) {
        let mut all: Vec<_> =
            self.networks.iter().map(|(id, one)| (one.paths.len() > 1, one.seen_ms, *id)).collect();
        let last = all.len() / 16;
        all.select_nth_unstable(last);
        for (.., id) in &all[..=last] {
            self.paths -= self.networks.remove(id).map_or(0, |network| network.paths.len());
        }
    }
}

#[derive(Default)]
pub(super) struct Network {
    paths: Vec<Path>,
    seen_ms: u64,
    answers: AtomicU32,
    answers_at_progress: u32,
    trials: AtomicU32,
    /// The PoP that was the fastest until it became slow, and the number of answers then.
    setback: Option<(u64, u32)>,
}

impl Network {
    fn add(&mut self, index: usize, summary: &Summary) {
        let before = self.paths[index];
        self.paths[index].add(summary);
        let is_setback = before.is_confirmed()
            && before.beats(&self.paths[index])
            && self.paths.iter().all(|path| before.rtt_ms <= path.rtt_ms);
        if is_setback {
            self.setback = Some((before.pop, *self.answers.get_mut()));
        }
        if is_setback || !before.is_confirmed() {
            self.answers_at_progress = *self.answers.get_mut();
        }
    }

    pub(super) fn path(&self, pop: u64) -> Option<&Path> {
        self.paths.iter().find(|path| path.pop == pop)
    }

    /// Counts an answer, and returns the rival that it tries instead of the `usual` path, if any. Rivals without a sample
    /// come first, and then the fastest one that lacks only confirmation or had a setback.
    pub(super) fn trial(&self, usual: &Path, rivals: impl Iterator<Item = (usize, u64)>) -> Option<usize> {
        let answers = self.answers.fetch_add(1, Relaxed).wrapping_add(1);
        // Multiples of the golden ratio spread evenly, and fall in step with no cycle of names or families.
        let is_one_in = |every: u32| answers.wrapping_mul(0x9e37_79b9) < u32::MAX / every;
        if usual.rtt_ms <= GAIN_MIN_MS || !is_one_in(TRIAL_EVERY) {
            return None;
        }
        let rivals: Vec<_> = rivals.map(|(index, pop)| (index, self.path(pop))).collect();
        let since = answers.wrapping_sub(self.answers_at_progress);
        let setback = self
            .setback
            .filter(|(_, then)| answers.wrapping_sub(*then) <= SETBACK_ANSWERS)
            .map(|(pop, _)| pop);
        let is_promising =
            |path: &Path| setback == Some(path.pop) || (!path.is_confirmed() && path.beats(usual));
        let mut due: Vec<_> = rivals.iter().filter(|(_, path)| path.is_none()).collect();
        if due.is_empty() {
            let promising = rivals.iter().filter(|(_, path)| path.is_some_and(is_promising));
            due.extend(promising.min_by_key(|(_, path)| path.map(|path| path.rtt_ms)));
        }
        if due.is_empty() || since > FRUITLESS_ANSWERS_MAX {
            due = is_one_in(RECHECK_EVERY).then(|| rivals.iter().collect())?;
        }
        Some(due[(self.trials.fetch_add(1, Relaxed) as usize).checked_rem(due.len())?].0)
    }
}

/// From one network to one PoP.
#[derive(Clone, Copy, Default)]
pub(super) struct Path {
    pop: u64,
    latest_ms: [u16; WINDOW],
    pub(super) samples: u8,
    pub(super) rtt_ms: u16,
}

impl Path {
    pub(super) fn is_confirmed(&self) -> bool {
        self.samples >= SAMPLES_MIN
    }

    pub(super) fn beats(&self, other: &Self) -> bool {
        other.rtt_ms.saturating_sub(self.rtt_ms) > GAIN_MIN_MS.max(other.rtt_ms / 8)
    }

    fn add(&mut self, summary: &Summary) {
        // One moment never fills half of the window.
        let count = summary.samples.clamp(1, SAMPLES_MIN);
        self.latest_ms.rotate_right(count.into());
        self.latest_ms[..usize::from(count)].fill(summary.median_ms);
        self.samples = (self.samples + count).min(WINDOW as u8);
        let (mut sorted, samples) = (self.latest_ms, usize::from(self.samples));
        sorted[..samples].sort_unstable();
        self.rtt_ms = sorted[(samples - 1) / 2];
    }
}
