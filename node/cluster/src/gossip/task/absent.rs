//! Greets the last known addresses of absent nodes, so that a mesh finds together again without its seeds.
//!
//! Whoever answers there is admitted by its ticket, since a new machine may have taken the address over.

use std::{collections::HashSet, net::SocketAddr};

use starling_proto::members::Status;

use super::{super::probes::DialReason, Task};

/// The live nodes together greet each absent one about this often in a second.
const GREETERS: usize = 8;
/// The limit of one node's greetings in a second. It falls to one as more nodes share the work.
const GREETINGS_MAX: usize = 8;

impl Task {
    /// Call it once a second.
    pub(super) fn greet_absent(&mut self) {
        let view = self.view.borrow().clone();
        let live_count = view.members.count(Status::Alive) + view.members.count(Status::Suspect);
        let drawn = view.members.absent().filter(|_| rand::random_range(0..live_count.max(1)) < GREETERS);
        let mut drawn = Vec::from_iter(drawn.map(|(node, member)| (*node, member.profile.addresses.mesh)));
        if drawn.is_empty() {
            return;
        }
        let live = view.members.values().filter(|member| member.status.is_in_ring());
        let in_use: HashSet<SocketAddr> = live.map(|member| member.profile.addresses.mesh).collect();
        drawn.retain(|(_, address)| !in_use.contains(address));
        drawn.sort_unstable();
        let (earlier, later): (Vec<_>, Vec<_>) =
            drawn.into_iter().partition(|(node, _)| *node <= self.last_absent);
        let greetings_max = (GREETERS * GREETINGS_MAX / live_count.max(1)).clamp(1, GREETINGS_MAX);
        for (node, address) in later.into_iter().chain(earlier).take(greetings_max) {
            self.last_absent = node;
            self.probes.greet(DialReason::Absent, address);
        }
    }
}
