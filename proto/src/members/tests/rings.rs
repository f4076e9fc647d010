//! The previous ring and its members.

use super::*;

#[test]
fn a_joiner_knows_the_ring_it_joined() {
    // Without the previous owners, a new node would fill all its keys from the origin.
    let mut fixture = Fixture::begins();
    [1, 2, 3].iter().for_each(|number| fixture.receives_heartbeat(*number));
    assert_eq!(fixture.ring(), ids(&[1, 2, 3, ME]));
    assert_eq!(fixture.previous(), Some(ids(&[1, 2, 3])));
    fixture.passes(10_000, &[1, 2, 3]);
    let newcomer = Profile { incarnation: START + 10_000, ..profile(4) };
    fixture.receives_state(state(newcomer, 1));
    assert_eq!(fixture.previous(), Some(ids(&[1, 2, 3])), "newcomers have nothing that could be asked for");
}

#[test]
fn those_that_start_together_ask_nobody() {
    let mut fixture = Fixture::begins();
    for number in [1, 2] {
        fixture.receives_state(state(Profile { incarnation: START + 100, ..profile(number) }, 1));
    }
    assert_eq!(fixture.previous(), None);
}

#[test]
fn the_previous_ring_is_that_before_the_last_change_and_ends() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.passes(301_000, &[1, 2]);
    assert_eq!(fixture.previous(), None);
    fixture.receives_state(state(Profile { weight: 200, ..profile(1) }, 10_000_000));
    assert_eq!(fixture.members.previous_ring_nodes(), Some(&[(id(1), 100), (id(2), 100), (id(ME), 100)][..]));
    fixture.receives_state(NodeState { leaving: true, ..state(profile(2), 10_000_000) });
    assert_eq!(fixture.members.previous_ring_nodes(), Some(&[(id(1), 200), (id(2), 100), (id(ME), 100)][..]));
    fixture.seq = 20_000_000;
    // Node 1 goes on with its new weight.
    for _ in 0..600 {
        fixture.now += 500;
        fixture.seq += 1;
        fixture.receives_state(state(Profile { weight: 200, ..profile(1) }, fixture.seq));
        fixture.feed(Input::Tick);
    }
    assert!(fixture.previous().is_some());
    fixture.asked();
    fixture.passes(1_000, &[]);
    assert_eq!(fixture.previous(), None);
    assert!(fixture.asked().contains(&Output::Changed));
}

#[test]
fn a_weight_outside_the_bounds_is_taken_for_the_nearer_end() {
    let mut fixture = Fixture::begins();
    fixture.receives_state(state(Profile { weight: 0, ..profile(1) }, 1));
    fixture.receives_state(state(Profile { weight: u16::MAX, ..profile(2) }, 1));
    assert_eq!(fixture.members.ring_nodes(), [(id(1), 1), (id(2), 1_000), (id(ME), 100)]);
}
