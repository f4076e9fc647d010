//! Bounds under floods of made-up nodes.

use super::*;

fn small() -> Settings {
    Settings { members_max: 40, ..Settings::default() }
}

fn holds(fixture: &Fixture) {
    assert!(fixture.view().members.len() <= 40, "{} nodes", fixture.view().members.len());
}

#[test]
fn made_up_nodes_of_any_kind_never_displace_a_living_neighbour() {
    let mut fixture = Fixture::with(small());
    [1, 2, 3].iter().for_each(|number| fixture.receives_heartbeat(*number));
    for wave in 0..20_u16 {
        let numbers: Vec<u16> = (0..100).map(|number| 1_000 + wave * 100 + number).collect();
        let neighbours = numbers.iter().map(|number| entry(profile(*number), Status::Alive)).collect();
        fixture.feed(Input::Roster(neighbours));
        holds(&fixture);
        let scattered =
            numbers.iter().map(|n| entry(profile_in(20_000 + n, "x", &format!("p{n}")), Status::Alive));
        fixture.feed(Input::Roster(scattered.collect()));
        holds(&fixture);
        let strangers: Vec<_> = numbers.iter().map(|n| entry(par(30_000 + n), Status::Alive)).collect();
        fixture.par_publishes(30_000, u64::from(wave) + 1, &strangers);
        holds(&fixture);
        for number in &numbers {
            fixture.feed(Input::Greeted(Box::new(state(par(40_000 + number), 1))));
            fixture.receives_state(state(profile(50_000 + number), 1));
        }
        holds(&fixture);
        fixture.passes(500, &[1, 2, 3]);
        for number in [1, 2, 3] {
            assert_eq!(fixture.status(number), Some(Status::Alive));
        }
    }
    let full = Output::Notice(Notice::Full { members_max: 40 });
    assert!(fixture.asked().contains(&full));
    fixture.passes(200_000, &[1, 2, 3]);
    assert_eq!(fixture.ring(), ids(&[1, 2, 3, ME]), "when the flood is over it is forgotten");
    assert_eq!(fixture.view().members.len(), 4);
}

#[test]
fn a_true_neighbour_finds_room_among_strangers_and_hearsay() {
    let mut fixture = Fixture::with(small());
    let strangers: Vec<_> = (100..139).map(|number| entry(par(number), Status::Alive)).collect();
    fixture.par_publishes(100, 1, &strangers);
    assert_eq!(fixture.view().members.len(), 40);
    fixture.receives_heartbeat(1);
    holds(&fixture);
    assert_eq!(fixture.status(1), Some(Status::Alive));

    let mut fixture = Fixture::with(small());
    fixture.feed(Input::Roster((100..300).map(|number| entry(profile(number), Status::Alive)).collect()));
    assert_eq!(fixture.view().members.len(), 40);
    fixture.receives_heartbeat(1);
    holds(&fixture);
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn a_pop_that_finds_no_room_for_a_greater_roster_stays_as_it_was_known() {
    let mut fixture = Fixture::with(small());
    fixture.par_publishes(100, 1, &[entry(par(100), Status::Alive)]);
    let strangers: Vec<_> = (100..200).map(|number| entry(par(number), Status::Alive)).collect();
    for seq in 2..30 {
        fixture.passes(2_000, &[]);
        fixture.par_publishes(100, seq, &strangers);
    }
    assert_eq!(fixture.status(100), Some(Status::Alive));
    assert_eq!(fixture.view().members.len(), 2);
}

#[test]
fn pops_in_which_nobody_stands_are_not_kept() {
    let mut fixture = Fixture::begins();
    for number in 0..100 {
        let pop = format!("p{number}");
        let nobody = PopSummary { pop, ..summary_of_par(1, &[entry(par(1), Status::Alive)]) };
        fixture.feed(Input::Summary { from: id(1), summary: Arc::new(nobody.clone()) });
        let unknown = PopSummary { roster: Vec::new(), seq: 2, ..nobody };
        fixture.feed(Input::Summary { from: id(1), summary: Arc::new(unknown) });
    }
    assert_eq!(fixture.asked(), []);
    assert_eq!(fixture.view().members.len(), 1);
}

#[test]
fn hot_keys_are_bounded_by_node_and_together() {
    let mut fixture = Fixture::begins();
    for number in 0..80_u16 {
        let number = 100 + number;
        let hot = (0..1_000).map(|key| Key::of(&format!("{number}/{key}"))).collect();
        fixture.receives_state(NodeState { hot, ..state(profile(number), 1) });
        fixture.feed(Input::Tick);
        let known = fixture.view().hot.len();
        assert_eq!(known, (usize::from(number - 99) * HOT_KEYS_MAX).min(HOT_SET_MAX));
    }
    assert!(fixture.view().hot.contains(&Key::of("179/0")), "the latest are kept");
}

#[test]
fn no_more_nodes_are_in_the_ring_on_hearsay_than_could_be_greeted() {
    let mut fixture = Fixture::begins();
    fixture.feed(Input::Roster((100..2_000).map(|number| entry(profile(number), Status::Alive)).collect()));
    assert_eq!(fixture.ring().len(), crate::members::ROSTER_MAX + 1);
}

#[test]
fn a_node_that_refuses_is_suspected_however_many_others_were_called() {
    let mut fixture = Fixture::begins();
    for first in [1_000, 2_000, 3_000] {
        let pop = format!("p{first}");
        let numbers = first..first + 500;
        let nodes = numbers.clone().map(|number| entry(profile_in(number, "eu", &pop), Status::Alive));
        let summary = summary_of_par(1, &Vec::from_iter(nodes));
        fixture.feed(Input::Summary { from: id(first), summary: Arc::new(PopSummary { pop, ..summary }) });
        fixture.feed(Input::LinkFailed { node: id(first), refused: true });
        numbers.skip(1).for_each(|number| fixture.link_works(number));
    }
    fixture.feed(Input::LinkFailed { node: id(3_499), refused: true });

    for number in [1_000, 2_000, 3_000, 3_499] {
        assert_eq!(fixture.status(number), Some(Status::Suspect), "{number}");
    }
    assert_eq!(fixture.status(1_001), Some(Status::Alive), "its PoP still lists it");
    assert_eq!(fixture.members.met.len(), MET_MAX);
}
