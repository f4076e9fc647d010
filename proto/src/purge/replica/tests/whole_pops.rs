//! PoPs that are pushed to as a whole.

use super::*;

/// The answer of a relay whose whole PoP has acknowledged.
fn acknowledged(push: &Output, index: u64) -> Input {
    let Output::PushToPop { to, pop, .. } = push else { panic!("{push:?} names its nodes") };
    Input::PopReached { to: *to, region: eu(), pop: Arc::clone(pop), at: at(index) }
}

fn to_whole_pops(out: Vec<Output>) -> Vec<Output> {
    out.into_iter().filter(|output| matches!(output, Output::PushToPop { .. })).collect()
}

#[test]
fn a_pop_that_keeps_up_acknowledges_with_one_word() {
    let mut replica = leader(2, 50, 1, ReplicaSettings::default());
    let out = to_whole_pops(replica.handle(Input::Applied(stamp(2)), 0));
    assert_eq!((out.len(), replica.reached(&eu(), &id(1, 49))), (2, Some(at(1))));
    assert_eq!(to_whole_pops(replica.handle(Input::Applied(stamp(3)), 1)), []);

    let next = to_whole_pops(replica.handle(acknowledged(&out[0], 2), 2));
    assert!(matches!(next[..], [Output::PushToPop { after, .. }] if after == at(2)), "{next:?}");
    assert!(reached_by_all(&replica, 50, 2));
}

#[test]
fn a_node_that_joins_is_not_counted_by_an_earlier_acknowledgement_of_its_pop() {
    let mut replica = leader(2, 4, 1, ReplicaSettings::default());
    let out = to_whole_pops(replica.handle(Input::Applied(stamp(2)), 0));
    replica.handle(Input::View(view(2, 5, knows(1))), 1);
    replica.handle(acknowledged(&out[0], 2), 2);
    assert_eq!([3, 4].map(|number| replica.reached(&eu(), &id(1, number))), [Some(at(2)), Some(at(1))]);
}

#[test]
fn a_node_that_restarts_loses_the_position_of_its_pop() {
    let mut replica = leader(2, 4, 5, ReplicaSettings::default());
    let restarted =
        view(2, 4, |member| member.profile.incarnation += u64::from(member.profile.name() == "1-3"));
    replica.handle(Input::View(restarted), 1);
    assert_eq!([2, 3].map(|number| replica.reached(&eu(), &id(1, number))), [Some(at(5)), None]);
}
