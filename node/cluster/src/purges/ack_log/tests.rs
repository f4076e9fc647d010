//! Tests of the record of acknowledgements.

use std::time::Duration;

use starling_proto::members::Status;

use super::*;
use crate::purges::tests::{node, view};

fn at(index: u64) -> Version {
    Version { epoch: 7, index }
}

#[test]
fn each_node_has_its_own_time_for_each_entry() {
    let view = view(&[(1, Status::Alive), (2, Status::Alive), (3, Status::Suspect)]);
    let mut state = Acks::default();
    state.commit(at(1), 100);
    assert!(state.reach(node(1), at(1), 101));
    state.commit(at(3), 200);
    assert!(state.reach(node(1), at(3), 205) && state.reach(node(2), at(2), 150));
    assert!(!state.reach(node(2), at(2), 900), "it was known before");
    assert!(state.reach(node(2), at(5), 300));
    let of = |index| state.receipt(at(index), &view).expect("it is this epoch of the log");
    assert_eq!(of(1).applied, [(node(1), 1), (node(2), 50)].map(|it| it));
    assert_eq!(of(3).applied, [(node(1), 5), (node(2), 100)]);
    assert_eq!(of(4).applied, [(node(2), 0)], "no commit is known: no time is made up");
    assert_eq!(of(4).missing, [node(1), node(3)]);
    assert!(state.receipt(Version { epoch: 6, index: 1 }, &view).is_none(), "a former epoch");
}

#[test]
fn dead_nodes_are_not_awaited_and_their_acknowledgements_are_reported() {
    let view = view(&[(1, Status::Alive), (2, Status::Dead), (3, Status::Dead), (4, Status::Left)]);
    let mut state = Acks::default();
    for seed in [1, 2] {
        state.reach(node(seed), at(1), 10);
    }
    let receipt = state.receipt(at(1), &view).expect("known");
    assert_eq!(receipt.applied.len(), 2);
    assert!(receipt.missing.is_empty(), "{receipt:?}");
}

#[test]
fn a_node_whose_disk_is_older_than_its_word_has_not_applied_what_it_lost() {
    let view = view(&[(1, Status::Alive)]);
    let mut state = Acks::default();
    state.commit(at(9), 50);
    state.reach(node(1), at(4), 60);
    state.reach(node(1), at(9), 70);
    state.reach(node(1), at(6), 80);
    let missing = |state: &Acks, index| state.receipt(at(index), &view).expect("known").missing.len();
    assert_eq!((missing(&state, 6), missing(&state, 7), missing(&state, 9)), (0, 1, 1));
    state.reach(node(1), at(9), 90);
    assert_eq!(state.receipt(at(9), &view).expect("known").applied, [(node(1), 40)]);
}

#[test]
fn a_later_epoch_of_the_log_begins_a_new_record_and_a_former_one_changes_nothing() {
    let view = view(&[(1, Status::Alive)]);
    let mut state = Acks::default();
    state.reach(node(1), at(9), 10);
    state.reach(node(1), Version { epoch: 8, index: 1 }, 20);
    assert!(!state.reach(node(1), at(50), 30));
    let now = |index| state.receipt(Version { epoch: 8, index }, &view).expect("known");
    assert_eq!((now(1).missing.len(), now(2).missing.len()), (0, 1));
}

#[test]
fn the_record_stays_small() {
    let mut state = Acks::default();
    for index in 1..=3 * ENTRIES_MAX {
        state.commit(at(index), index);
        state.reach(node(1), at(index), index);
    }
    assert!(state.committed.0.len() <= STEPS_MAX && state.nodes[&node(1)].0.len() <= STEPS_MAX);
    let last = 3 * ENTRIES_MAX;
    assert_eq!(state.nodes[&node(1)].when(last), Some(last));
    assert!(state.nodes[&node(1)].when(1).is_some(), "what is older is applied all the same");
}

#[tokio::test]
async fn a_waiter_is_woken_when_the_last_node_has_the_entry_or_is_dead() {
    let (seen, is_seen) = watch::channel(view(&[(1, Status::Alive), (2, Status::Alive), (3, Status::Alive)]));
    let receipts = AckLog::new(is_seen);
    receipts.applied_here(at(1), 10);
    let far = Instant::now() + Duration::from_secs(3_600);
    tokio::join!(receipts.until_complete(at(1), far), async {
        receipts.reached([(node(2), at(1))], 30);
        tokio::task::yield_now().await;
        seen.send_replace(view(&[(1, Status::Alive), (2, Status::Alive), (3, Status::Dead)]));
    });
    let receipt = receipts.receipt(at(1)).expect("known");
    assert_eq!((receipt.applied, receipt.missing), (vec![(node(1), 0), (node(2), 20)], vec![]));
    receipts.until_complete(at(2), Instant::now()).await;
    let at_once = receipts.receipt(at(2)).expect("known");
    assert_eq!(at_once.missing, [node(1), node(2)], "the time is up");
}

#[test]
fn a_pop_that_acknowledges_as_a_whole_counts_only_for_the_nodes_that_it_had() {
    let three = view(&[(1, Status::Alive), (2, Status::Alive), (3, Status::Alive)]);
    let mut state = Acks::default();
    state.commit(at(5), 10);
    state.pop_reached(three.members.pop_of(&node(1)).expect("it is a member"), at(5), 30);
    let whole = state.pop_receipt(at(5), &three).expect("known");
    assert_eq!((whole.pops.len(), &whole.nodes), (1, &Receipt::default()), "it names no node");
    assert_eq!(
        whole.clone().expand(&three.members).expect("the same").applied,
        [1, 2, 3].map(|seed| (node(seed), 20))
    );

    let four = view(&[1, 2, 3, 4].map(|seed| (seed, Status::Alive)));
    assert_eq!(whole.expand(&four.members), None);
    assert_eq!(state.receipt(at(5), &four).expect("known").missing, [node(4)]);
    state.reach(node(2), at(4), 40);
    assert_eq!(state.receipt(at(5), &three).expect("known").missing, [node(2)], "its disk was rolled back");
}
