//! How long a caller that names no timeout waits for a change.
//!
//! | state | it waits for the commit, and then until |
//! | --- | --- |
//! | `accepted`, `committed` | |
//! | `applied` | a node that has just crashed counts as dead, and one that is stuck as lagging |
//! | `fenced` | every lease from before the commit has expired |

use std::time::Duration;

use crate::purge::Wait;

/// The default timeouts of a mesh. The default value is for a standalone node, which waits for no other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// The silence after which a node that a receipt waits for is dead.
    pub dead_after: Duration,
    /// `region.fence`, which is also the time after which a node that is behind lags.
    pub fence: Duration,
}

impl Timeouts {
    /// The time for a commit, which includes an election.
    pub const COMMIT: Duration = Duration::from_secs(5);
    /// No caller may name a longer timeout. Only the default for `fenced` can exceed it.
    pub const MAX: Duration = Duration::from_secs(60);
    /// The limit of `region.fence`.
    pub const FENCE_MAX: Duration = Duration::from_secs(3_600);

    pub fn default_for(self, wait: Wait) -> Duration {
        match wait {
            Wait::Accepted | Wait::Committed => Self::COMMIT,
            Wait::Applied => Self::COMMIT.saturating_add(self.dead_after.max(self.fence)).min(Self::MAX),
            // Clocks may drift by 1 %.
            Wait::Fenced => Self::COMMIT + self.fence + self.fence / 100,
        }
    }

    /// The longest default of any mesh, for a client that does not know the settings.
    pub fn longest_default_for(wait: Wait) -> Duration {
        Self { dead_after: Duration::MAX, fence: Self::FENCE_MAX }.default_for(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_outlasts_what_it_waits_for() {
        let defaults_ms = |dead_after_s, fence_s| {
            let timeouts = Timeouts {
                dead_after: Duration::from_secs(dead_after_s),
                fence: Duration::from_secs(fence_s),
            };
            [Wait::Committed, Wait::Applied, Wait::Fenced].map(|wait| timeouts.default_for(wait).as_millis())
        };
        assert_eq!(defaults_ms(0, 0), [5_000, 5_000, 5_000]);
        assert_eq!(defaults_ms(6, 5), [5_000, 11_000, 10_050]);
        assert_eq!(defaults_ms(30, 5), [5_000, 35_000, 10_050]);
        assert_eq!(defaults_ms(6, 100), [5_000, 60_000, 106_000]);
        assert!(Timeouts::longest_default_for(Wait::Fenced) > Timeouts::FENCE_MAX);
    }
}
