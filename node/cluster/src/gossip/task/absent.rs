//! Greets the last known addresses of absent nodes, so that a mesh finds together again without its seeds.
//!
//! Whoever answers there is admitted by its ticket, since a new machine may have taken the address over.

use std::{collections::HashSet, net::SocketAddr};

use super::{super::probes::DialReason, Task};

/// The live nodes together greet each absent one about this often in a second.
const GREETERS: usize = 8;
/// The limit of one node's greetings in a second.
const GREETINGS_MAX: usize = 8;

impl Task {
    /// Call it once a second.
    pub(super) fn greet_absent(&mut self) {
        let view = self.view.borrow().clone();
        let live = view.members.values().filter(|member| member.status.is_in_ring());
        let in_use: HashSet<SocketAddr> = live.map(|member| member.profile.addresses.mesh).collect();
        let (earlier, later): (Vec<_>, Vec<_>) = view
            .members
            .iter()
            .map(|(node, member)| (*node, member.profile.addresses.mesh))
            .filter(|(_, address)| !in_use.contains(address))
            .filter(|_| rand::random_range(0..in_use.len().max(1)) < GREETERS)
            .partition(|(node, _)| *node <= self.last_absent);
        for (node, address) in later.into_iter().chain(earlier).take(GREETINGS_MAX) {
            self.last_absent = node;
            self.probes.greet(DialReason::Absent, address);
        }
    }
}
