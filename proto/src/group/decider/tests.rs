use std::sync::Arc;

use super::*;
use crate::{
    group::{Peers, RaftFacts, State},
    members::{Addresses, Member, Profile, Status, View},
    purge::Region,
    ring::Ring,
    ticket::{Claim, Ticket},
};

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn decider() -> Decider {
    let seconds = Duration::from_secs;
    let settings = Settings { has_peers: true, voters_max: 5, ..Settings::default() };
    Decider::new(Settings {
        election: seconds(1),
        alone_after: seconds(5),
        lost_after: seconds(30),
        ..settings
    })
}

/// What node 1 of the region `eu` knows at that second, without a group. All nodes are alive.
fn facts(second: u64, regions: &[&str]) -> Facts {
    let member = |(number, region): (u8, &&str)| {
        let (region, pop) = ((*region).to_owned(), format!("p{number}"));
        let claim = Claim {
            node: id(number),
            name: pop.clone(),
            region,
            pop,
            may_shield: true,
            expires_ms: u64::MAX,
        };
        let addresses = Addresses { mesh: ([127, 0, 0, 1], 1).into(), link_quic: ([127, 0, 0, 1], 1).into() };
        let profile =
            Profile { ticket: Ticket { claim, signature: None }, incarnation: 1, addresses, weight: 100 };
        (id(number), Member::new(profile, Status::Alive))
    };
    let view = View {
        me: id(1),
        members: (1..).zip(regions).map(member).collect(),
        ring: Arc::new(Ring::new(&[])),
        previous: None,
        hot: Arc::default(),
        pops: Default::default(),
    };
    Facts {
        now: Duration::from_secs(second),
        wall_ms: 1_800_000_000_000,
        peers: Peers { me: id(1), region: Region::new("eu"), view: Arc::new(view), roster: Arc::default() },
        known: None,
        applied: None,
        raft: RaftFacts::default(),
        fitness: Default::default(),
    }
}

fn at(index: u64) -> Option<Version> {
    Some(Version { epoch: 7, index })
}

/// The same as one of three voters whose log ends at 10.
fn in_group(second: u64, leads: bool, known: u64) -> Facts {
    let voters = vec![[1, 2, 3].map(id).into()];
    let raft = RaftFacts { group_id: Some(7), epoch: 7, leads, end: at(10), voters, ..RaftFacts::default() };
    Facts { raft, known: at(known), ..facts(second, &["eu"; 3]) }
}

#[test]
fn a_node_whose_peers_answer_late_still_listens_for_its_region_before_it_founds_a_group() {
    let mut decider = decider();
    for second in 0..20 {
        assert_eq!(decider.handle(Input::Tick, &facts(second, &["eu"])), None);
    }
    let founds_at =
        (20..30).find(|second| decider.handle(Input::Tick, &facts(*second, &["eu", "us"])).is_some());
    assert_eq!(founds_at, Some(24));
}

#[test]
fn a_leader_begins_an_epoch_only_for_an_entry_that_is_overdue_and_after_a_majority_has_confirmed_it() {
    let mut decider = decider();
    assert_ne!(decider.handle(Input::Tick, &in_group(0, true, 10)), Some(Action::ConfirmLead));
    decider.note(Note::ChangeEnded { is_done: true }, Duration::ZERO);
    assert_eq!(decider.handle(Input::Tick, &in_group(0, true, 11)), None);
    assert_eq!(decider.handle(Input::Tick, &in_group(1, true, 11)), Some(Action::ConfirmLead));
    assert_eq!(decider.handle(Input::Tick, &in_group(2, true, 11)), Some(Action::ConfirmLead));
    let begun = decider.handle(Input::LeadConfirmed, &in_group(2, true, 11));
    assert_eq!(begun, Some(Action::BeginEpoch(1_800_000_000_000)));
}

#[test]
fn an_entry_that_becomes_known_while_the_voters_answer_is_not_lost() {
    for (known_before, is_lost) in [(10, false), (11, true)] {
        let mut decider = decider();
        let asked =
            (0..5).find_map(|second| decider.handle(Input::Tick, &in_group(second, false, known_before)));
        assert!(matches!(asked, Some(Action::Ask(Question::NoLeader, _))), "{asked:?}");

        let state = State { group_id: Some(7), last: at(10), ..State::default() };
        let answers = [2, 3].map(|voter| (id(voter), Answer { state: Some(state.clone()), standing: None }));
        decider.handle(Input::Answers(Question::NoLeader, answers.into()), &in_group(5, false, 11));
        assert_eq!((decider.decided().is_lost, decider.decided().may_campaign), (is_lost, is_lost));
    }
}
