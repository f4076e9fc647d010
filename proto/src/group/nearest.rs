//! Which voter should lead: the one at which a purge takes the least time.

use std::{collections::BTreeMap, time::Duration};

use crate::NodeId;

/// The round trips from one voter to the others.
pub type Distances = BTreeMap<NodeId, Duration>;

/// A leader that is nearer than this to all voters has no reason to look for a better one.
pub const NEGLIGIBLE_ROUND_TRIP: Duration = Duration::from_millis(20);

/// The voter that should take over from `leader`, among those that have `measured` their distances to all others.
///
/// A transfer holds purges up for two round trips. So it must save a tenth of their time, and more than jitter explains.
pub fn nearer_leader(
    leader: NodeId,
    voters: &[NodeId],
    measured: &BTreeMap<NodeId, Distances>,
) -> Option<NodeId> {
    let own = purge_time(leader, voters, measured)?;
    let (best, voter) =
        voters.iter().filter_map(|voter| Some((purge_time(*voter, voters, measured)?, *voter))).min()?;
    (best + NEGLIGIBLE_ROUND_TRIP < own * 9 / 10).then_some(voter)
}

/// The round trips from an average voter to this leader, from there to a majority, and to the farthest voter.
fn purge_time(leader: NodeId, voters: &[NodeId], measured: &BTreeMap<NodeId, Distances>) -> Option<Duration> {
    let round_trip = |voter: &NodeId| {
        if *voter == leader {
            return Some(Duration::ZERO);
        }
        // Both ends must agree on a path, or each could think the other the better leader.
        let back = measured.get(voter).and_then(|distances| distances.get(&leader));
        let there = measured.get(&leader)?.get(voter)?;
        Some(*back.map_or(there, |back| back.min(there)))
    };
    let mut round_trips: Vec<Duration> = voters.iter().map(round_trip).collect::<Option<_>>()?;
    round_trips.sort_unstable();
    let mean = round_trips.iter().sum::<Duration>().checked_div(u32::try_from(voters.len()).ok()?)?;
    Some(mean + *round_trips.get(voters.len() / 2)? + *round_trips.last()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// The successor of each voter, if the voters stand at these points of a line and `silent` measures nothing.
    fn successors(places_ms: &[u64], silent: Option<u8>) -> Vec<Option<u8>> {
        let places = Vec::from_iter((0..).map(id).zip(places_ms.iter().copied()));
        let distances = |from: u64| {
            places.iter().map(|(to, ms)| (*to, Duration::from_millis(ms.abs_diff(from)))).collect()
        };
        let mut measured = BTreeMap::from_iter(places.iter().map(|(from, ms)| (*from, distances(*ms))));
        measured.retain(|voter, _| Some(*voter) != silent.map(id));
        let voters = Vec::from_iter(places.iter().map(|(voter, _)| *voter));
        voters.iter().map(|voter| Some(nearer_leader(*voter, &voters, &measured)?.as_bytes()[0])).collect()
    }

    #[test]
    fn the_voter_in_the_middle_leads() {
        assert_eq!(successors(&[0, 100, 260], None), [Some(1), None, Some(1)]);
        assert_eq!(successors(&[0, 90, 150, 210, 300], None), [Some(2), Some(2), None, Some(2), Some(2)]);
    }

    #[test]
    fn a_small_gain_moves_nothing() {
        assert_eq!(successors(&[0, 8, 16], None), [None; 3]);
        assert_eq!(successors(&[0, 10, 400], None), [None, None, Some(1)]);
    }

    #[test]
    fn a_voter_that_offers_no_distances_is_passed_over() {
        assert_eq!(successors(&[0, 50, 400], Some(1)), [None, None, Some(0)]);
    }
}
