//! What `/metrics` tells of the region's log, and of how the logs of all regions are spread and trusted.

use crate::{metrics::Exposition, region::GroupStatus};

/// How the group stands, as this node sees it.
pub(super) fn group(out: &mut Exposition<'_>, standing: &GroupStatus) {
    let is_leader = f64::from(u8::from(standing.role == "leader"));
    out.gauge("region_leader", "Whether this node leads its region's group.", None, is_leader);
    out.gauge("region_term", "The term of the region's group.", None, standing.term as f64);
    let members = [
        (&[("kind", "voter")][..], standing.voters.len() as f64),
        (&[("kind", "learner")][..], standing.learners.len() as f64),
    ];
    out.gauges("region_members", "Members of the region's group.", None, &members);
    let committed = standing.committed.map_or(0, |at| at.index);
    out.gauge("region_committed_index", "The last entry known to be committed.", None, committed as f64);
}
