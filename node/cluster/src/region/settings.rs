//! The keys of `[region]`.

use std::{path::PathBuf, time::Duration};

use starling_proto::{NodeId, purge::Region, settings::Section};

use crate::purges::Timeouts;

starling_proto::settings! {
    /// The Raft group of a region keeps the log of purges and service changes. Its voters, and under load some learners,
    /// are the region's shields, which alone ask origins. These keys must be the same on all nodes of a region,
    /// and `fence` in the whole mesh.
    #[derive(Clone, Debug)]
    pub struct Settings {
        /// A new region forms its Raft group when this many of its nodes see each other.
        ///
        /// `region_expect` matters only at the first start of a region and must be the same on all its nodes.
        /// An existing group admits later nodes regardless. If the value exceeds the number of nodes, the
        /// group never forms: the region serves requests but accepts no purge, and `starling status` says
        /// what it waits for. Without the key, a node that has no `peers` forms a group after 9 s, and a node
        /// with `peers` waits until it meets another node. With `1`, it begins alone. If the key is missing
        /// or too small, nodes that cannot reach each other may form two groups. When these meet, one log is
        /// discarded and the objects fetched under it are revalidated.
        expect as "/node.region_expect": Option<usize> = number(1..=65_535).optional().flag("region-expect", "N"),
        /// The group has at most this many voters, an odd number. Five survive the loss of two. With more voters, every
        /// purge waits for more disks.
        voters_max: usize = number::<usize>(1..=9)
            .rule("this is an odd number: one more voter survives no more losses", |voters| voters % 2 == 1)
            .default(5),
        /// The leader sends heartbeats at intervals of 1 to 1.5 times this value.
        heartbeat as "heartbeat_ms": Duration = duration().default("250ms"),
        /// This is the election timeout, at least three heartbeats. Each node adds up to 20 % at random. It
        /// should be five round trips between the region's voters or more, so the default suits up to 400 ms.
        /// Too short a timeout causes needless elections, and too long a timeout replaces a dead leader late.
        /// Both delay purges.
        election as "election_ms": Duration = duration().default("2s"),
        /// A node that is cut off from a region for this long, from 1 s to 1 h, assumes that it has missed
        /// purges. It then revalidates hits of services with `freshness = "strict"`. This time also bounds
        /// the wait of `starling purge --wait fenced`. If nodes differ in this value, such a purge may
        /// complete while a node still serves the old copy.
        fence as "fence_ms": Duration = duration().default("5s"),
        /// A node that has been absent for this long leaves the [roster](mesh.md#the-roster), and its place as a voter.
        absent_max as "absent_max_ms": Duration = duration().default("7d"),
        /// This directory holds log, vote and snapshots.
        dir: PathBuf = internal(PathBuf::new),
        region: Region = internal(|| Region::new("")),
        /// The name of this node, for errors.
        name: String = internal(String::new),
        me: NodeId = internal(|| NodeId::from_bytes([0; 32])),
        /// A node that has peers looks for them before it forms a group.
        has_peers: bool = internal(|| false),
    }
    then Self::check;
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        let message =
            "the time is less than three heartbeats (`heartbeat`): one lost message would cause an election";
        section.ensure(self.election >= self.heartbeat.saturating_mul(3), "election_ms", message);
        let message = "the time is less than 1000 ms: leases would expire in transit, and services with \
                       freshness = \"strict\" would ask the origin for every hit";
        section.ensure(self.fence >= Duration::from_secs(1), "fence_ms", message);
        let message = "the time is more than 3600000 ms: a node that is cut off would trust its cache for as long, \
                       and purges that wait for `fenced` would wait for it";
        section.ensure(self.fence <= Timeouts::FENCE_MAX, "fence_ms", message);
    }
}
