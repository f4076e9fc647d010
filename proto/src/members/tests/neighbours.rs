//! Nodes of the same PoP: silence, bad paths, probes, deaths and returns.

use super::*;

#[test]
fn a_node_alone_is_its_own_ring() {
    let fixture = Fixture::begins();
    assert_eq!(fixture.ring(), ids(&[ME]));
    assert_eq!(fixture.status(ME), Some(Status::Alive));
    assert!(fixture.members.is_speaker());
}

#[test]
fn a_neighbour_is_in_from_its_first_word() {
    let mut fixture = Fixture::begins();
    fixture.receives_heartbeat(1);
    assert_eq!(fixture.ring(), ids(&[1, ME]));
    let turned = Output::Turned { node: id(1), from: None, to: Status::Alive };
    assert_eq!(fixture.asked(), [turned, Output::Changed]);
    assert!(fixture.view().is_in_ring(&id(1)));
}

#[test]
fn silence_is_suspected_then_judged_then_forgotten() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.passes(2_000, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Alive), "suspect_after is not over");
    fixture.passes(500, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    assert!(fixture.is_passed_over(1));
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]), "a suspect stays in the ring");
    fixture.passes(3_500, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Suspect), "dead_after is not over");
    fixture.passes(500, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Dead));
    assert_eq!(fixture.ring(), ids(&[2, ME]));
    assert!(!fixture.view().is_in_ring(&id(1)));
    fixture.passes(120_000, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Dead), "forget_after is not over");
    fixture.passes(500, &[2]);
    assert_eq!(fixture.status(1), None);
    assert!(fixture.asked().contains(&Output::Forgotten(id(1))));
    assert_eq!(fixture.status(2), Some(Status::Alive));
}

#[test]
fn a_suspect_is_probed_directly_and_through_three_others_that_change() {
    let mut fixture = Fixture::among(&[1, 2, 3, 4, 5, 6, 7]);
    let others = [2, 3, 4, 5, 6, 7];
    let mut probes_after = |ms| {
        fixture.passes(ms, &others);
        Vec::from_iter(fixture.probes().into_iter().filter(|(target, _)| *target == id(1)))
    };
    assert!(!probes_after(2_000).is_empty(), "its watcher pings it before it suspects it");
    let first = probes_after(500);
    assert_eq!(first.len(), 4);
    assert_eq!(first[0], (id(1), None));
    let vias = |probes: &[(NodeId, Option<NodeId>)]| -> BTreeSet<NodeId> {
        probes.iter().filter_map(|(_, via)| *via).collect()
    };
    assert_eq!(vias(&first).len(), 3, "three different ones");
    assert!(vias(&first).iter().all(|via| *via != id(1) && *via != id(ME)));
    let second = probes_after(500);
    assert_eq!(second.len(), 4);
    assert!(vias(&first).is_disjoint(&vias(&second)), "others in the next round");
    assert_eq!(probes_after(500), [], "the next round waits longer");
}

#[test]
fn two_failures_in_a_row_or_one_refusal_make_a_path_bad_at_once() {
    let mut fixture = Fixture::among(&[1, 2, 3]);
    fixture.link_fails(1);
    fixture.link_works(1);
    fixture.link_fails(1);
    assert!(!fixture.is_passed_over(1), "not in a row");
    fixture.link_fails(1);
    assert!(fixture.is_passed_over(1));
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    fixture.feed(Input::LinkFailed { node: id(2), refused: true });
    assert!(fixture.is_passed_over(2));
    let probed: BTreeSet<NodeId> = fixture.probes().into_iter().map(|(target, _)| target).collect();
    assert_eq!(probed, BTreeSet::from([id(1), id(2)]), "without waiting for a tick");
}

#[test]
fn a_bad_path_alone_kills_nobody() {
    let mut fixture = Fixture::among(&[1, 2]);
    for _ in 0..600 {
        fixture.link_fails(1);
        fixture.passes(500, &[1, 2]);
        fixture.feed(Input::Probed { target: id(1), via: None, took_us: None });
        assert_eq!(fixture.status(1), Some(Status::Suspect));
        assert_eq!(fixture.ring(), ids(&[1, 2, ME]));
    }
    let roster = fixture.members.roster(10, fixture.now);
    assert_eq!(roster[0].status, Status::Alive, "the path from here is nobody else's business");
    fixture.feed(Input::Probed { target: id(1), via: None, took_us: Some(900) });
    assert_eq!(fixture.status(1), Some(Status::Alive));
    assert_eq!(fixture.view().members[&id(1)].rtt_us, Some(900));
}

#[test]
fn a_node_on_a_bad_path_is_tried_less_and_less_often_but_never_given_up() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.feed(Input::LinkFailed { node: id(1), refused: true });
    assert_eq!(fixture.probes(), [(id(1), None), (id(1), Some(id(2)))]);
    fixture.passes(60_000, &[1, 2]);
    let later = fixture.probes();
    assert!((14..20).contains(&later.len()), "{}", later.len());
    assert!(
        later.iter().all(|(_, via)| via.is_none()),
        "its heartbeats are heard: only the path is in doubt"
    );
}

#[test]
fn an_answer_through_another_node_is_a_sign_of_life_but_mends_no_path() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.feed(Input::LinkFailed { node: id(1), refused: true });
    for _ in 0..60 {
        fixture.passes(1_500, &[2]);
        fixture.feed(Input::Probed { target: id(1), via: Some(id(2)), took_us: Some(400) });
    }
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    assert!(fixture.is_passed_over(1));
    for _ in 0..4 {
        fixture.passes(1_500, &[2]);
        fixture.feed(Input::Probed { target: id(1), via: Some(id(2)), took_us: None });
    }
    fixture.passes(1_000, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Dead), "that another asked in vain is no sign of life");
}

#[test]
fn a_stopped_node_is_passed_over_at_once_judged_later_and_taken_back_at_once() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.link_fails(1);
    fixture.link_fails(1);
    assert!(fixture.is_passed_over(1));
    fixture.passes(6_500, &[2]);
    assert_eq!(fixture.ring(), ids(&[2, ME]));
    assert!(
        fixture.asked().iter().any(|output| matches!(output, Output::Greet { node, .. } if *node == id(1)))
    );

    fixture.receives_heartbeat(1);
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]), "one word is enough");
    assert!(fixture.is_passed_over(1), "but the link to it failed last");
    assert!(fixture.probes().contains(&(id(1), None)), "which is found out at once");
    fixture.feed(Input::Probed { target: id(1), via: None, took_us: Some(200) });
    assert!(!fixture.is_passed_over(1));
}

#[test]
fn a_restarted_node_begins_anew() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.feed(Input::LinkFailed { node: id(1), refused: true });
    assert!(fixture.is_passed_over(1));
    let restarted = Profile { incarnation: START + 10, weight: 200, ..profile(1) };
    fixture.receives_state(state(restarted.clone(), 1));
    assert!(!fixture.is_passed_over(1), "the failures were its predecessor's");
    assert_eq!(fixture.members.ring_nodes()[0], (id(1), 200));
    fixture.receives_heartbeat(1);
    assert_eq!(
        fixture.view().members[&id(1)].profile,
        restarted,
        "a late word of the predecessor is no news"
    );
}

#[test]
fn late_words_of_a_past_life_are_no_sign_of_life() {
    let mut fixture = Fixture::among(&[2]);
    fixture.receives_state(state(Profile { incarnation: START + 10, ..profile(1) }, 1));
    for seq in 1..20 {
        fixture.passes(500, &[2]);
        fixture.receives_state(state(profile(1), 100 + seq));
        fixture.receives_state(state(Profile { incarnation: START + 10, ..profile(1) }, 1));
    }
    assert_eq!(fixture.status(1), Some(Status::Dead));
}

#[test]
fn a_greeting_is_a_sign_of_life_even_if_its_word_is_known() {
    let mut fixture = Fixture::among(&[2]);
    let said = state(profile(1), 1);
    fixture.receives_state(said.clone());
    for _ in 0..10 {
        fixture.passes(1_500, &[2]);
        fixture.feed(Input::Greeted(Box::new(said.clone())));
    }
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn a_departing_node_leaves_at_once_and_no_late_reply_restores_it() {
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.receives_state(NodeState { leaving: true, ..state(profile(1), 100) });
    assert_eq!(fixture.status(1), Some(Status::Left));
    assert_eq!(fixture.ring(), ids(&[2, ME]));
    fixture.link_works(1);
    fixture.receives_state(state(profile(1), 99));
    assert_eq!(fixture.ring(), ids(&[2, ME]));
    fixture.receives_state(state(Profile { incarnation: START + 10, ..profile(1) }, 1));
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]), "its next life is welcome");
}

#[test]
fn a_node_that_leaves_takes_itself_out() {
    let mut fixture = Fixture::among(&[60]);
    assert!(fixture.members.is_speaker());
    assert!(fixture.members.leave().leaving);
    fixture.feed(Input::Tick);
    assert_eq!(fixture.ring(), ids(&[60]));
    assert_eq!(fixture.status(ME), Some(Status::Left));
    assert!(!fixture.members.is_speaker());
    let roster = fixture.members.summary(true).roster;
    assert_eq!(roster.iter().map(|entry| entry.profile.node()).collect::<Vec<_>>(), ids(&[60]));
}

#[test]
fn a_draining_node_is_passed_over_but_owns_what_it_owned() {
    let mut fixture = Fixture::among(&[1]);
    let mut draining = state(profile(1), 100);
    draining.health.draining = true;
    fixture.receives_state(draining);
    assert!(fixture.asked().contains(&Output::Changed), "at once");
    assert_eq!((fixture.status(1), fixture.is_passed_over(1)), (Some(Status::Alive), true));
    assert_eq!(fixture.ring(), ids(&[1, ME]));
}

#[test]
fn a_ticket_that_expires_ends_its_node_until_it_shows_a_new_one() {
    let mut fixture = Fixture::among(&[2]);
    let until = |expires_ms| {
        let mut profile = profile(1);
        profile.ticket.claim.expires_ms = expires_ms;
        profile
    };
    for seq in 1..4 {
        fixture.receives_state(state(until(START + 1_500), seq));
        fixture.passes(500, &[2]);
    }
    assert_eq!(fixture.status(1), Some(Status::Dead));
    fixture.receives_state(state(until(START + 1_500), 4));
    assert_eq!(fixture.status(1), Some(Status::Dead), "however lively it is");
    fixture.receives_state(state(until(START + 60_000), 5));
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn expelled_nodes_are_ignored_until_they_are_admitted() {
    let mut fixture = Fixture::among(&[1]);
    fixture.feed(Input::Expelled(id(1)));
    fixture.receives_heartbeat(1);
    fixture.link_works(1);
    assert_eq!((fixture.status(1), fixture.ring()), (Some(Status::Dead), ids(&[ME])));
    fixture.passes(5_000, &[1]);
    let greets = |output: &Output| matches!(output, Output::Greet { .. });
    assert!(!fixture.asked().iter().any(greets));
    fixture.feed(Input::Admitted(id(1)));
    fixture.receives_heartbeat(1);
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn a_sleeper_holds_its_own_sleep_against_nobody() {
    // A node that was stopped for a minute would else, when it wakes, judge all others dead and own every key.
    let mut fixture = Fixture::among(&[1, 2]);
    fixture.now += 60_000;
    fixture.feed(Input::Tick);
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]));
    fixture.passes(7_000, &[2]);
    assert_eq!(fixture.status(1), Some(Status::Dead), "silence while it is awake counts");
}

#[test]
fn a_starved_node_waits_four_times_as_long_for_a_silent_one() {
    let mut fixture = Fixture::among(&[1, 2]);
    let mut status_after = |seconds: u64| {
        for _ in 0..2 * seconds {
            fixture.now += 500;
            fixture.feed(Input::Starved { for_ms: 500 });
            fixture.receives_heartbeat(2);
            fixture.feed(Input::Tick);
        }
        fixture.status(1)
    };
    assert_eq!([7, 16, 2].map(&mut status_after), [Status::Alive, Status::Suspect, Status::Dead].map(Some));
}

#[test]
fn a_starved_node_of_a_large_pop_sends_no_more_pings_before_it_suspects_a_silent_one() {
    let pings_until_suspicion = |for_ms: u64| {
        let (mut fixture, mut pings) = (Fixture::among(&[1, 2, 3, 4, 5, 6, 7]), 0);
        let silent = *fixture.members.successors().next().expect("a neighbour").0;
        while fixture.view().members[&silent].status == Status::Alive {
            pings += fixture.probes().iter().filter(|(target, _)| *target == silent).count();
            fixture.now += 250;
            fixture.feed(Input::Starved { for_ms });
            (1..=7)
                .filter(|number| id(*number) != silent)
                .for_each(|number| fixture.receives_heartbeat(number));
            fixture.feed(Input::Tick);
        }
        pings
    };
    let (punctual, starved) = (pings_until_suspicion(0), pings_until_suspicion(250));
    // A round has one direct ping, and three through other nodes. Ticks can round one of them away.
    assert!(punctual > 0 && starved <= punctual + 4, "{punctual} and {starved}");
}

#[test]
fn a_node_known_only_from_a_roster_is_greeted_and_in_the_ring_until_it_stays_silent() {
    let mut fixture = Fixture::among(&[1]);
    let advertised = [
        entry(profile(2), Status::Alive),
        entry(profile(3), Status::Dead),
        entry(profile(ME), Status::Alive),
    ];
    fixture.feed(Input::Roster(advertised.to_vec()));
    let address = profile(2).addresses.mesh;
    assert!(fixture.asked().contains(&Output::Greet { node: id(2), address }));
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]));
    assert_eq!(fixture.status(3), None, "of the dead nothing need be known");
    let told_on: Vec<NodeId> =
        fixture.members.roster(10, fixture.now).iter().map(|e| e.profile.node()).collect();
    assert_eq!(told_on, ids(&[1]), "hearsay is not told on");
    for _ in 0..13 {
        fixture.passes(500, &[1]);
        fixture.feed(Input::Roster(advertised.to_vec()));
    }
    assert_eq!(fixture.status(2), Some(Status::Dead), "hearsay keeps nobody alive");
}

#[test]
fn a_nodes_own_heartbeat_overrides_reports_about_it() {
    let mut fixture = Fixture::among(&[1]);
    let lie = Profile { incarnation: u64::MAX, weight: 900, ..profile(2) };
    fixture.feed(Input::Roster(vec![entry(lie.clone(), Status::Alive)]));
    fixture.receives_heartbeat(2);
    assert_eq!(fixture.view().members[&id(2)].profile, profile(2));
    fixture.feed(Input::Roster(vec![entry(lie, Status::Dead)]));
    assert_eq!(fixture.view().members[&id(2)].profile, profile(2));
    assert_eq!(fixture.status(2), Some(Status::Alive));
}

#[test]
fn two_nodes_of_one_name_are_both_kept_and_reported_once() {
    let mut fixture = Fixture::among(&[1]);
    let mut twin = profile(2);
    twin.ticket.claim.name = profile(1).ticket.claim.name;
    let notice = Output::Notice(Notice::SharedName { name: "lon-1".into(), first: id(1), second: id(2) });
    for seq in 1..3 {
        fixture.receives_state(state(twin.clone(), seq));
        assert_eq!(fixture.asked().contains(&notice), seq == 1);
    }
    assert_eq!(fixture.ring(), ids(&[1, 2, ME]));
}

#[test]
fn another_process_with_the_own_key_is_reported_once_and_changes_nothing() {
    let mut fixture = Fixture::begins();
    fixture.receives_state(state(profile(ME), 7));
    assert_eq!(fixture.asked(), [], "a word of its own last life");
    let twin = state(Profile { incarnation: START + 1, ..profile(ME) }, 1);
    fixture.receives_state(twin.clone());
    fixture.receives_state(twin);
    let notice = Notice::Twin { node: id(ME), incarnation: START + 1 };
    assert_eq!(fixture.asked(), [Output::Notice(notice)]);
    assert_eq!(fixture.members.profile().incarnation, START);
}

#[test]
fn loads_and_versions_are_published_with_the_next_tick_and_not_before() {
    let mut fixture = Fixture::among(&[1]);
    fixture.passes(500, &[1]);
    fixture.asked();
    fixture.receives_heartbeat(1);
    assert_eq!(fixture.asked(), []);
    fixture.feed(Input::Tick);
    assert_eq!(fixture.asked(), [Output::Changed]);
    fixture.feed(Input::Tick);
    assert_eq!(fixture.asked(), []);
}

#[test]
fn a_key_that_any_node_reports_as_hot_stays_hot_for_a_while() {
    let mut fixture = Fixture::among(&[1, 2]);
    let key = Key::of("hot");
    fixture.receives_state(NodeState { hot: vec![key], ..state(profile(1), 100) });
    fixture.members.heartbeat(Own { hot: vec![Key::of("mine")], ..Own::default() }, fixture.now);
    fixture.feed(Input::Tick);
    assert_eq!(*fixture.view().hot, [key, Key::of("mine")].into());
    fixture.passes(5_000, &[2]);
    assert!(fixture.view().hot.contains(&key));
    fixture.passes(500, &[2]);
    assert!(fixture.view().hot.is_empty());
}
