//! Metrics of the region's Raft group.

use super::Group;
use starling_base::metrics::{By, Collector, Scrape, expose};

impl Collector for Group {
    fn collect(&self, out: &mut Scrape) {
        let group = self.status().borrow().clone();
        expose! { out;
            /// 1 while this node leads its region's Raft group.
            gauge starling_region_leader = group.role == "leader";
            /// Current term of the region's Raft group.
            gauge starling_region_term = group.term;
            /// Members of the region's Raft group: `voter` or `learner`.
            gauge starling_region_members = By("kind", [("voter", group.voters.len()), ("learner", group.learners.len())]);
            /// Index of the last entry of the region's log that this node knows to be committed.
            gauge starling_region_committed_index = group.committed.map_or(0, |at| at.index);
        }
    }
}
