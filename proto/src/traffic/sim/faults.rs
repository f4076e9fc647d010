//! Injected faults.

use crate::sim::Rng;

/// What happens to a PoP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// All of it dies.
    Death,
    /// Half of its nodes die.
    Half,
    /// The PoP is degraded but still serves.
    Degradation,
    /// Nearby demand from one of its providers multiplies.
    Surge,
    /// It is drained.
    Drain,
}

/// A temporary fault at a PoP.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub kind: Kind,
    pub pop: usize,
    pub began_ms: u64,
    pub ends_ms: u64,
    pub landed_ms: Option<u64>,
    pub settled_ms: Option<u64>,
    /// Clients that want more.
    pub surging: Vec<usize>,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Death => "death",
            Self::Half => "half of the nodes die",
            Self::Degradation => "ailment",
            Self::Surge => "surge at one provider",
            Self::Drain => "drain",
        }
    }

    fn random(rng: &mut Rng) -> Self {
        match rng.below(6) {
            0 | 1 => Self::Death,
            2 => Self::Half,
            3 => Self::Degradation,
            4 => Self::Surge,
            _ => Self::Drain,
        }
    }
}

impl Fault {
    pub fn new(kind: Kind, pop: usize, now: u64, lasts_ms: u64) -> Self {
        Self {
            kind,
            pop,
            began_ms: now,
            ends_ms: now + lasts_ms,
            landed_ms: None,
            settled_ms: None,
            surging: Vec::new(),
        }
    }

    /// Picks a random fault and PoP, lasting one to ten minutes.
    pub fn random(pops: usize, now: u64, rng: &mut Rng) -> Self {
        let kind = Kind::random(rng);
        Self::new(kind, rng.below(pops as u64) as usize, now, 60_000 + rng.below(540_000))
    }
}
