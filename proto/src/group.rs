//! The decisions of a region's Raft group. [`Decider`] makes them, and this file chooses founders, learners and voters.
//!
//! One change at a time, each decided anew from what is seen. Invariants:
//! - The number of voters is odd unless fewer are there, and at most `voters_max`.
//! - An unresponsive voter is replaced by a caught-up learner, or kept, since shrinking the group would leave fewer
//!   copies of acknowledged entries. Voters that left gracefully go without a replacement, down to three: a single one
//!   after a delay, since it may only restart, and several at once.
//! - Three voters become one only if one is removed, or if one that stops would take the quorum along.
//! - A majority of the new voters is alive.

mod decider;
mod facts;
mod following;
mod forming;
mod leading;
mod nearest;

use std::collections::{BTreeMap, BTreeSet};

pub use self::{
    decider::{Action, Decided, Decider, Input, Note, Question, Settings},
    facts::{Answer, Facts, Fitness, Peers, Promise, RaftFacts, Standing, State},
    leading::LEARNERS_MAX,
    nearest::{Distances, NEGLIGIBLE_ROUND_TRIP, nearer_leader},
};
use crate::NodeId;

/// The last node waits this long before it takes the only vote. If the whole region is stopping, three voters stay, and
/// any two of them can start it again.
pub const ALONE_AFTER_MS: u64 = 1_000;

/// How a node of the region fares, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// It is there, or no verdict has been reached.
    Alive,
    /// Dead or unknown for this many milliseconds.
    Silent(u64),
    /// It asked this many milliseconds ago to be relieved of its vote, and still answers.
    Stopping(u64),
    /// Left gracefully this many milliseconds ago. `u64::MAX` means that it was removed.
    Left(u64),
}

/// A node of the region that may shield, or that is in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub pop: String,
    /// How it fares.
    pub liveness: Liveness,
    /// Whether it has the log up to its end, or nearly.
    pub caught_up: bool,
}

/// Size limits and timeouts of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub voters_max: usize,
    pub learners_max: usize,
    /// Silence after which a voter is replaced.
    pub replace_after_ms: u64,
    /// Time after a graceful departure until a voter is removed even without a replacement.
    pub release_after_ms: u64,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Take nodes in as learners. Every change goes to all nodes of the mesh, so one adds all that fit.
    AddLearners(BTreeSet<NodeId>),
    /// Let a learner go.
    RemoveLearner(NodeId),
    /// These vote from now on; who voted before is a learner then.
    SetVoters(BTreeSet<NodeId>),
}

/// The next change that the leader `me` of a group should make, if there is one.
pub fn next_change(
    me: NodeId,
    voters: &BTreeSet<NodeId>,
    learners: &BTreeSet<NodeId>,
    seen: &BTreeMap<NodeId, Observed>,
    bounds: Bounds,
) -> Option<Step> {
    let is_there = |node: &NodeId| seen.get(node).is_some_and(|seen| seen.liveness == Liveness::Alive);
    let is_gone = |node: &NodeId| match seen.get(node).map(|seen| seen.liveness) {
        Some(Liveness::Alive | Liveness::Stopping(_)) => false,
        Some(Liveness::Silent(for_ms)) => for_ms >= bounds.replace_after_ms,
        Some(Liveness::Left(_)) | None => true,
    };
    let wanted = next_voters(me, voters, learners, seen, bounds);
    if wanted != *voters {
        return Some(Step::SetVoters(wanted));
    }
    if let Some(gone) = learners.iter().find(|node| is_gone(node)) {
        return Some(Step::RemoveLearner(*gone));
    }
    let is_new = |node: &NodeId| is_there(node) && !voters.contains(node) && !learners.contains(node);
    let room = bounds.learners_max.saturating_sub(learners.len());
    let new: BTreeSet<NodeId> = seen.keys().copied().filter(is_new).take(room).collect();
    (!new.is_empty()).then_some(Step::AddLearners(new))
}

/// Returns the desired voters.
fn next_voters(
    me: NodeId,
    voters: &BTreeSet<NodeId>,
    learners: &BTreeSet<NodeId>,
    seen: &BTreeMap<NodeId, Observed>,
    bounds: Bounds,
) -> BTreeSet<NodeId> {
    let liveness = |node: &NodeId| seen.get(node).map_or(Liveness::Left(u64::MAX), |seen| seen.liveness);
    let left_ms = |node: &NodeId| match liveness(node) {
        _ if *node == me => None,
        Liveness::Stopping(_) => Some(0),
        Liveness::Left(for_ms) => Some(for_ms),
        Liveness::Alive | Liveness::Silent(_) => None,
    };
    let are_several = voters.iter().filter_map(left_ms).count() > 1;
    let has_left =
        |node: &NodeId| left_ms(node).is_some_and(|for_ms| are_several || for_ms >= bounds.release_after_ms);
    let is_lost = |node: &NodeId| {
        *node != me
            && match liveness(node) {
                Liveness::Alive => false,
                Liveness::Silent(for_ms) => for_ms >= bounds.replace_after_ms,
                Liveness::Stopping(_) | Liveness::Left(_) => true,
            }
    };
    let sound: Vec<NodeId> = voters.iter().copied().filter(|node| !is_lost(node)).collect();
    let ready = learners
        .iter()
        .copied()
        .filter(|node| seen.get(node).is_some_and(|seen| seen.liveness == Liveness::Alive && seen.caught_up));
    let candidates: Vec<NodeId> = sound.iter().copied().chain(ready).collect();
    let mut kept: Vec<NodeId> =
        voters.iter().copied().filter(|node| left_ms(node) != Some(u64::MAX)).collect();
    // The node that left last is the likeliest to return.
    kept.sort_by_key(left_ms);
    let stayed = kept.iter().filter(|node| !has_left(node)).count().max(kept.len().min(3));
    let is_present = |node: &&NodeId| **node == me || liveness(node) == Liveness::Alive;
    // Only nodes that keep up make the group grow, and unresponsive voters are not removed without a replacement.
    let keeps_up = |node: &&NodeId| **node == me || seen.get(*node).is_some_and(|seen| seen.caught_up);
    let present = candidates.iter().filter(is_present);
    let count_max = present.clone().filter(keeps_up).count().max(voters.len()).min(bounds.voters_max);
    let count = odd(present.count().min(count_max)).max(odd(stayed.min(bounds.voters_max)));
    let pop = |node: &NodeId| seen.get(node).map_or("", |seen| seen.pop.as_str());
    let choose = |candidates: &[NodeId], count: usize| {
        let mut chosen = spread(candidates, count, |node| (*node != me, !voters.contains(node)), pop);
        let missing = count - chosen.len();
        chosen.extend(kept.iter().filter(|node| !candidates.contains(node)).take(missing));
        (chosen.iter().filter(is_present).count() * 2 > chosen.len()).then_some(chosen)
    };
    let shrink = || {
        let is_waiting =
            |node: &NodeId| matches!(liveness(node), Liveness::Stopping(for_ms) if for_ms >= ALONE_AFTER_MS);
        voters.iter().find(|node| **node != me && is_waiting(node))?;
        let present: Vec<NodeId> = candidates.iter().filter(is_present).copied().collect();
        choose(&present, count.min(odd(2 * present.len())))
    };
    choose(&candidates, count).or_else(shrink).unwrap_or_else(|| voters.clone())
}

/// Returns the initial voters among `founders`.
pub fn first_voters(me: NodeId, founders: &BTreeMap<NodeId, String>, voters_max: usize) -> BTreeSet<NodeId> {
    let all: Vec<NodeId> = founders.keys().copied().collect();
    let pop = |node: &NodeId| founders.get(node).map_or("", String::as_str);
    spread(&all, odd(all.len().min(voters_max)), |node| (*node != me, false), pop)
}

/// `count` of `candidates`: always one of a PoP that has the fewest so far, by preference, then by id.
fn spread<'a>(
    candidates: &[NodeId],
    count: usize,
    preference: impl Fn(&NodeId) -> (bool, bool),
    pop: impl Fn(&NodeId) -> &'a str,
) -> BTreeSet<NodeId> {
    let (mut chosen, mut of_pop) = (BTreeSet::new(), BTreeMap::<&str, usize>::new());
    while chosen.len() < count {
        let best = candidates.iter().filter(|node| !chosen.contains(*node)).min_by_key(|node| {
            let (is_other, is_new) = preference(node);
            (is_other, of_pop.get(pop(node)).copied().unwrap_or_default(), is_new, **node)
        });
        let Some(best) = best.copied() else { break };
        *of_pop.entry(pop(&best)).or_default() += 1;
        chosen.insert(best);
    }
    chosen
}

/// Rounds down to an odd number, at least 1.
fn odd(number: usize) -> usize {
    number.saturating_sub(1) / 2 * 2 + 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BOUNDS: Bounds =
        Bounds { voters_max: 5, learners_max: 16, replace_after_ms: 5_000, release_after_ms: 60_000 };

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn ids(numbers: &[u8]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(id).collect()
    }

    fn there(pop: &str) -> Observed {
        Observed { pop: pop.to_owned(), liveness: Liveness::Alive, caught_up: true }
    }

    fn region(nodes: &[(u8, &str)]) -> BTreeMap<NodeId, Observed> {
        nodes.iter().map(|(number, pop)| (id(*number), there(pop))).collect()
    }

    /// Carries out steps until there is none.
    fn settle(
        voters: &mut BTreeSet<NodeId>,
        learners: &mut BTreeSet<NodeId>,
        seen: &BTreeMap<NodeId, Observed>,
        me: NodeId,
    ) -> usize {
        for steps in 0..100 {
            match next_change(me, voters, learners, seen, BOUNDS) {
                None => return steps,
                Some(Step::AddLearners(new)) => {
                    assert!(new.is_disjoint(learners) && new.is_disjoint(voters));
                    learners.extend(new);
                }
                Some(Step::RemoveLearner(node)) => assert!(learners.remove(&node)),
                Some(Step::SetVoters(new)) => {
                    learners.extend(voters.difference(&new));
                    learners.retain(|node| !new.contains(node));
                    *voters = new;
                }
            }
        }
        panic!("it does not settle: {voters:?} {learners:?} {seen:?}");
    }

    #[test]
    fn a_suspect_voter_does_not_make_the_group_grow() {
        let mut seen = region(&[(1, "a"), (2, "a"), (4, "a"), (5, "a")]);
        seen.insert(id(3), Observed { caught_up: false, ..there("a") });
        assert_eq!(next_change(id(1), &ids(&[1, 2, 3]), &ids(&[4, 5]), &seen, BOUNDS), None);
    }

    #[test]
    fn a_region_grows_to_odd_numbers_of_voters_spread_over_pops() {
        let all = [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c"), (6, "c"), (7, "d")];
        for (nodes, expected) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)] {
            let seen = region(&all[..nodes]);
            let (mut voters, mut learners) = (ids(&[1]), BTreeSet::new());
            settle(&mut voters, &mut learners, &seen, id(1));
            assert_eq!((voters.len(), voters.len() + learners.len()), (expected, nodes));
        }
        let (mut voters, mut learners) = (ids(&[1]), BTreeSet::new());
        settle(&mut voters, &mut learners, &region(&all), id(1));
        let pops: BTreeSet<_> =
            all.iter().filter(|(n, _)| voters.contains(&id(*n))).map(|(_, p)| p).collect();
        assert_eq!(pops.len(), 4, "{voters:?}");
    }

    #[test]
    fn a_dead_voter_is_replaced_after_a_while_or_kept() {
        let mut seen = region(&[(1, "a"), (2, "a"), (3, "a")]);
        let (mut voters, mut learners) = (ids(&[1, 2, 3]), BTreeSet::new());
        seen.get_mut(&id(3)).unwrap().liveness = Liveness::Silent(60_000);
        assert_eq!(settle(&mut voters, &mut learners, &seen, id(1)), 0, "nobody is there instead");
        seen.insert(id(4), there("a"));
        seen.get_mut(&id(3)).unwrap().liveness = Liveness::Silent(4_999);
        settle(&mut voters, &mut learners, &seen, id(1));
        assert_eq!(voters, ids(&[1, 2, 3]), "it may come back");
        seen.get_mut(&id(3)).unwrap().liveness = Liveness::Silent(5_000);
        settle(&mut voters, &mut learners, &seen, id(1));
        assert_eq!((voters, learners), (ids(&[1, 2, 4]), ids(&[])));
    }

    /// Five voters would keep the dead one for good, because four nodes have no spare.
    #[test]
    fn a_silent_voter_does_not_make_the_group_grow() {
        let mut seen = region(&[(1, "a"), (2, "a"), (3, "a"), (4, "a"), (5, "a")]);
        let (mut voters, mut learners) = (ids(&[1, 2, 3]), BTreeSet::new());
        for silent_ms in [0, 5_000] {
            seen.get_mut(&id(3)).unwrap().liveness = Liveness::Silent(silent_ms);
            settle(&mut voters, &mut learners, &seen, id(1));
        }
        assert_eq!((voters, learners), (ids(&[1, 2, 4]), ids(&[5])));
    }

    #[test]
    fn a_departing_voter_is_replaced_at_once_and_a_lagging_learner_does_not_vote() {
        let mut seen = region(&[(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")]);
        let (mut voters, mut learners) = (ids(&[1, 2, 3]), ids(&[4, 5]));
        seen.get_mut(&id(2)).unwrap().liveness = Liveness::Left(0);
        seen.get_mut(&id(4)).unwrap().caught_up = false;
        settle(&mut voters, &mut learners, &seen, id(1));
        assert_eq!((voters, learners), (ids(&[1, 3, 5]), ids(&[4])));
    }

    /// The voters after these nodes of a region of `nodes` fare so. At first, the lowest five ids at most vote.
    fn voters_after(nodes: u8, absent: &[(u8, Liveness)]) -> BTreeSet<NodeId> {
        let mut seen: BTreeMap<_, _> = (1..=nodes).map(|number| (id(number), there("a"))).collect();
        let (mut voters, mut learners) = (ids(&[1]), BTreeSet::new());
        settle(&mut voters, &mut learners, &seen, id(1));
        for (number, liveness) in absent {
            seen.get_mut(&id(*number)).unwrap().liveness = *liveness;
        }
        settle(&mut voters, &mut learners, &seen, id(1));
        voters
    }

    #[test]
    fn a_departed_voter_of_five_goes_after_a_delay_and_one_of_three_only_when_it_is_removed() {
        assert_eq!(voters_after(5, &[(3, Liveness::Left(59_999))]).len(), 5, "it may only restart");
        assert_eq!(voters_after(5, &[(3, Liveness::Left(60_000))]), ids(&[1, 2, 4]));
        assert_eq!(voters_after(3, &[(3, Liveness::Left(86_400_000))]), ids(&[1, 2, 3]));
        assert_eq!(voters_after(3, &[(3, Liveness::Left(u64::MAX))]), ids(&[1]));
    }

    #[test]
    fn voters_that_stop_leave_a_quorum_behind() {
        let (now, waiting) = (Liveness::Stopping(0), Liveness::Stopping(ALONE_AFTER_MS));
        assert_eq!(voters_after(6, &[(3, now), (4, now), (5, now)]), ids(&[1, 2, 6]));
        assert_eq!(voters_after(5, &[(3, now), (4, now), (5, now)]), ids(&[1, 2, 3]));
        assert_eq!(voters_after(3, &[(3, waiting)]), ids(&[1, 2, 3]));
        assert_eq!(voters_after(3, &[(2, now), (3, now)]), ids(&[1, 2, 3]), "the third may stop too");
        assert_eq!(voters_after(3, &[(2, waiting), (3, now)]), ids(&[1]));
        assert_eq!(voters_after(3, &[(2, waiting), (3, Liveness::Silent(0))]), ids(&[1]));
    }

    fn liveness() -> impl Strategy<Value = Liveness> {
        prop_oneof![
            4 => Just(Liveness::Alive),
            2 => (0..10_000u64).prop_map(Liveness::Silent),
            1 => (0..2_000u64).prop_map(Liveness::Stopping),
            1 => (0..100_000u64).prop_map(Liveness::Left),
        ]
    }

    proptest! {
        /// Whatever is seen, changes come to an end, keep the leader, a living majority and an odd number.
        #[test]
        fn it_settles_with_a_living_majority(
            nodes in prop::collection::vec((liveness(), any::<bool>(), 0..4u8, 0..3u8), 1..12),
        ) {
            let (mut voters, mut learners, mut seen) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
            for (number, (liveness, caught_up, pop, place)) in nodes.into_iter().enumerate() {
                let node = id(number as u8);
                seen.insert(node, Observed { pop: pop.to_string(), liveness, caught_up });
                match place {
                    0 => drop(voters.insert(node)),
                    1 => drop(learners.insert(node)),
                    _ => {}
                }
            }
            let me = id(0);
            learners.remove(&me);
            voters.insert(me);
            seen.get_mut(&me).unwrap().liveness = Liveness::Alive;
            let before = voters.clone();
            settle(&mut voters, &mut learners, &seen, me);
            prop_assert!(voters.contains(&me));
            let lives = |set: &BTreeSet<NodeId>| {
                set.iter().filter(|node| seen[node].liveness == Liveness::Alive).count() * 2 > set.len()
            };
            prop_assert!(lives(&voters) || voters == before);
            let alive = seen.values().filter(|node| node.liveness == Liveness::Alive).count();
            prop_assert!(voters.len() <= before.len().max(alive), "only live nodes make it grow");
            prop_assert!(voters == before || (voters.len() % 2 == 1 && voters.len() <= 5) || voters.len() < before.len(),
                "{:?} {:?}", before, voters);
        }
    }
}
