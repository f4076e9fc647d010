//! The limits and times of a group that are no settings.

use std::time::Duration;

/// An empty file beside the group's directory, from the creation of the cluster key until the next start. No mesh can know
/// such a node, so it waits for none.
pub const NEW_CLUSTER_FILE: &str = "new-cluster";

/// Tests and simulations make these smaller.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Entries between two snapshots, and entries that are kept behind one.
    pub snapshot_every: u64,
    pub keep: u64,
    /// A disk that failed is tried again after this.
    pub retry: Duration,
    /// Without `expect`, the set of nodes must be stable for this long.
    pub stable: Duration,
    /// A node that may form a group alone first waits this long for others of its region.
    pub alone_after: Duration,
    /// A node without peers waits this long for a mesh that remembers its address. After a quick restart, that mesh
    /// keeps its stale connections for `dead_after_ms` (6 s by default), and then dials within 2 s.
    pub founding_after: Duration,
    /// A group without remaining members is abandoned after this.
    pub new_epoch_after: Duration,
    /// Silent members are replaced after this.
    pub replace_after: Duration,
    /// If some voters are unreachable, entries that no reachable voter has count as lost after this.
    pub lost_after: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            snapshot_every: 4_000,
            keep: 4_000,
            retry: Duration::from_secs(2),
            stable: Duration::from_secs(3),
            alone_after: Duration::from_secs(5),
            founding_after: Duration::from_secs(9),
            new_epoch_after: Duration::from_secs(30),
            replace_after: Duration::from_secs(5),
            lost_after: Duration::from_secs(30),
        }
    }
}
