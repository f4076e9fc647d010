//! Summaries from and to other PoPs, and connections to their nodes.

use super::*;
use crate::traffic::{Fitness, PopName, PopReport};

fn roster(numbers: &[u16]) -> Vec<RosterEntry> {
    numbers.iter().map(|number| entry(par(*number), Status::Alive)).collect()
}

#[test]
fn a_pop_is_known_by_its_speakers_and_its_silence_is_that_of_all_its_nodes() {
    let mut fixture = Fixture::begins();
    let nodes = [entry(par(1), Status::Alive), entry(par(2), Status::Suspect)];
    fixture.par_publishes(1, 1, &nodes);
    assert_eq!((fixture.status(1), fixture.status(2)), (Some(Status::Alive), Some(Status::Suspect)));
    assert_eq!(fixture.ring(), ids(&[ME]), "they are in their own ring");
    fixture.passes(10_000, &[]);
    assert_eq!(fixture.status(1), Some(Status::Alive));
    fixture.asked();
    fixture.passes(500, &[]);
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    assert!(fixture.asked().contains(&Output::Changed));
    fixture.passes(20_000, &[]);
    assert_eq!(fixture.status(1), Some(Status::Dead));
    fixture.passes(120_000, &[]);
    assert_eq!((fixture.status(1), fixture.status(2)), (None, None));
    assert!(fixture.asked().contains(&Output::Forgotten(id(2))));
}

#[test]
fn a_speaker_that_restarts_with_its_clock_set_back_is_heard() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1_000, &roster(&[1]));
    fixture.passes(11_000, &[]);
    fixture.par_publishes(1, 2, &roster(&[1]));
    assert_eq!(fixture.status(1), Some(Status::Suspect), "an old summary proves nothing");
    let restarted = Profile { incarnation: par(1).incarnation + 1, ..par(1) };
    fixture.par_publishes(1, 2, &[entry(restarted, Status::Alive)]);
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn such_a_speaker_is_also_heard_where_its_former_roster_never_arrived() {
    let mut fixture = Fixture::begins();
    fixture.feed(Input::Roster(roster(&[1])));
    let without_roster = PopSummary { roster: Vec::new(), ..summary_of_par(1_000, &roster(&[1])) };
    fixture.feed(Input::Summary { from: id(1), summary: Arc::new(without_roster) });
    fixture.passes(11_000, &[]);
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    let restarted = Profile { incarnation: par(1).incarnation + 1, ..par(1) };
    fixture.par_publishes(1, 2, &[entry(restarted, Status::Alive)]);
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn a_node_elsewhere_never_times_out_before_a_neighbour() {
    for (suspect_after_ms, dead_after_ms) in
        [(2_000, 6_000), (2_000, 60_000), (20_000, 25_000), (40_000, 60_000)]
    {
        for is_awaited in [false, true] {
            let mut fixture =
                Fixture::with(Settings { suspect_after_ms, dead_after_ms, ..Settings::default() });
            fixture.par_publishes(1, 1, &roster(&[1]));
            for silent_ms in (500..=61_000).step_by(500) {
                fixture.passes(500, &[]);
                if is_awaited {
                    fixture.feed(Input::Missed(id(1)));
                }
                let status = fixture.status(1);
                let timeout_ms = match status {
                    Some(Status::Alive) => continue,
                    Some(Status::Suspect) => suspect_after_ms,
                    _ => dead_after_ms,
                };
                assert!(silent_ms > timeout_ms, "{status:?} after {silent_ms} of {timeout_ms} ms");
            }
            assert_eq!(fixture.status(1), Some(Status::Dead));
        }
    }
}

#[test]
fn a_summary_without_roster_keeps_those_alive_whose_roster_is_known() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &roster(&[1, 2]));
    let silent = PopSummary { roster: Vec::new(), ..summary_of_par(0, &roster(&[1, 2])) };
    for seq in 2..40 {
        fixture.passes(2_000, &[]);
        // The second has never sent the roster itself, and goes on when the first falls silent.
        for from in if seq < 10 { &[1, 2][..] } else { &[2] } {
            let summary = Arc::new(PopSummary { seq, ..silent.clone() });
            fixture.feed(Input::Summary { from: id(*from), summary });
        }
    }
    assert_eq!(fixture.status(2), Some(Status::Alive));
}

#[test]
fn a_node_that_no_speaker_lists_any_more_is_dead_and_then_forgotten() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &roster(&[1, 2, 3]));
    fixture.par_publishes(2, 1, &roster(&[1, 2, 3]));
    fixture.par_publishes(1, 2, &roster(&[1, 2]));
    assert_eq!(fixture.status(3), Some(Status::Alive), "the other speaker lists it yet");
    fixture.par_publishes(2, 2, &roster(&[1, 2]));
    assert_eq!(fixture.status(3), Some(Status::Dead));
    for seq in 3..64 {
        fixture.passes(2_000, &[]);
        fixture.par_publishes(1, seq, &roster(&[1, 2]));
    }
    assert_eq!((fixture.status(1), fixture.status(3)), (Some(Status::Alive), None));
}

#[test]
fn a_speaker_that_fell_silent_is_not_listened_to_while_another_speaks() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &roster(&[1, 2]));
    for seq in 1..8 {
        fixture.par_publishes(2, seq, &roster(&[2]));
        fixture.passes(2_000, &[]);
    }
    assert_eq!((fixture.status(1), fixture.status(2)), (Some(Status::Dead), Some(Status::Alive)));
}

#[test]
fn old_summaries_and_nodes_of_other_places_are_left_out() {
    let mut fixture = Fixture::begins();
    let mut nodes = roster(&[1, 2]);
    nodes.push(entry(profile(3), Status::Alive));
    nodes.push(entry(profile_in(4, "us", "par"), Status::Alive));
    fixture.par_publishes(1, 5, &nodes);
    fixture.par_publishes(1, 4, &roster(&[1]));
    assert_eq!((fixture.status(2), fixture.status(3), fixture.status(4)), (Some(Status::Alive), None, None));
    assert_eq!(fixture.ring(), ids(&[ME]));
    fixture.receives_heartbeat(7);
    fixture.par_publishes(7, 9, &roster(&[1]));
    assert_eq!(fixture.status(2), Some(Status::Alive), "a neighbour does not speak for another PoP");
}

#[test]
fn a_third_partys_roster_of_a_pop_counts_until_that_pop_publishes_its_own() {
    let mut fixture = Fixture::begins();
    fixture.feed(Input::Roster(roster(&[1, 2])));
    assert_eq!(fixture.status(1), Some(Status::Alive));
    assert_eq!(fixture.members.roster(10, fixture.now), [], "hearsay is not told on");
    fixture.par_publishes(2, 1, &roster(&[2, 3]));
    assert_eq!((fixture.status(1), fixture.status(3)), (Some(Status::Dead), Some(Status::Alive)));
    fixture.feed(Input::Roster(roster(&[1, 4])));
    assert_eq!((fixture.status(1), fixture.status(4)), (Some(Status::Dead), None));
    assert_eq!(fixture.members.roster(10, fixture.now).len(), 2);
}

#[test]
fn a_bad_path_to_another_pop_is_this_nodes_own_and_is_probed() {
    let mut fixture = Fixture::among(&[60]);
    fixture.par_publishes(1, 1, &roster(&[1, 2]));
    fixture.feed(Input::LinkFailed { node: id(1), refused: true });
    assert_eq!((fixture.status(1), fixture.is_passed_over(1)), (Some(Status::Suspect), true));
    assert_eq!(fixture.probes(), [(id(1), None), (id(1), Some(id(60)))]);
    for seq in 2..100 {
        fixture.passes(2_000, &[60]);
        fixture.par_publishes(1, seq, &roster(&[1, 2]));
    }
    assert_eq!(fixture.status(1), Some(Status::Suspect), "its PoP hears it");
    assert!(!fixture.probes().is_empty());
    fixture.feed(Input::Probed { target: id(1), via: None, took_us: Some(10_000) });
    assert_eq!((fixture.status(1), fixture.is_passed_over(1)), (Some(Status::Alive), false));
}

/// Regression: nobody reported the death of a PoP's only node, so every purge waited for it for 30 s.
#[test]
fn a_node_elsewhere_that_is_missed_and_not_found_is_dead_as_soon_as_a_neighbour() {
    let begins = || {
        let mut fixture = Fixture::among(&[60]);
        fixture.par_publishes(1, 1, &roster(&[1]));
        fixture.passes(2_000, &[60]);
        fixture
    };
    let mut unmissed = begins();
    unmissed.passes(8_000, &[60]);
    assert_eq!(unmissed.status(1), Some(Status::Alive), "words from far away may be lost");
    unmissed.feed(Input::Missed(id(1)));
    assert_eq!(unmissed.status(1), Some(Status::Alive), "it may answer");
    unmissed.passes(2_000, &[60]);
    assert_eq!(unmissed.status(1), Some(Status::Dead));

    let mut missed = begins();
    missed.feed(Input::Missed(id(1)));
    assert_eq!(missed.probes(), [], "its PoP's next word is not late yet");
    missed.passes(2_000, &[60]);
    missed.feed(Input::Missed(id(1)));
    assert_eq!(missed.probes(), [(id(1), None), (id(1), Some(id(60)))]);
    missed.passes(2_000, &[60]);
    assert_eq!(missed.status(1), Some(Status::Alive));
    missed.passes(500, &[60]);
    assert_eq!(missed.status(1), Some(Status::Dead));
    missed.passes(10_000, &[60]);
    assert_eq!(missed.status(1), Some(Status::Dead), "it stays so while nothing is heard");
    missed.par_publishes(1, 2, &roster(&[1]));
    missed.passes(500, &[60]);
    assert_eq!(missed.status(1), Some(Status::Alive));
}

#[test]
fn an_unreached_node_of_a_silent_pop_is_dead_before_any_purge_waits_for_it() {
    let mut fixture = Fixture::among(&[60]);
    fixture.par_publishes(1, 1, &roster(&[1]));
    fixture.feed(Input::LinkFailed { node: id(1), refused: true });
    fixture.passes(6_000, &[60]);
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    fixture.passes(500, &[60]);
    assert_eq!(fixture.status(1), Some(Status::Dead));
}

#[test]
fn a_neighbour_is_probed_through_another_pop_when_no_other_neighbour_is_reachable() {
    let mut fixture = Fixture::among(&[60, 61]);
    fixture.feed(Input::Greeted(Box::new(state(profile_in(70, "us", "nyc"), 1))));
    fixture.feed(Input::LinkFailed { node: id(60), refused: true });
    assert_eq!(fixture.probes(), [(id(60), None), (id(60), Some(id(61)))]);
    fixture.feed(Input::LinkFailed { node: id(61), refused: true });
    assert_eq!(fixture.probes(), [(id(61), None), (id(61), Some(id(70)))]);
}

#[test]
fn a_suspect_remote_node_lives_while_a_probe_finds_it_or_its_pop_lists_it() {
    let mut silent = Fixture::among(&[60]);
    silent.feed(Input::Greeted(Box::new(state(profile_in(70, "us", "nyc"), 1))));
    silent.par_publishes(1, 1, &roster(&[1]));
    let mut found_by = BTreeSet::new();
    for _ in 0..60 {
        silent.passes(1_000, &[60]);
        silent.link_works(70);
        silent.feed(Input::Missed(id(1)));
        for (target, via) in silent.probes() {
            // Only indirect probes succeed.
            silent.feed(Input::Probed { target, via, took_us: via.map(|_| 300) });
            found_by.extend(via);
        }
        assert_ne!(silent.status(1), Some(Status::Dead));
    }
    assert_eq!(
        found_by.into_iter().collect::<Vec<_>>(),
        ids(&[60, 70]),
        "those of a third PoP are asked, too"
    );

    let mut advertised = Fixture::among(&[60]);
    let nodes = [entry(par(1), Status::Suspect), entry(par(2), Status::Alive)];
    for seq in 1..10 {
        advertised.par_publishes(2, seq, &nodes);
        advertised.passes(2_000, &[60]);
        advertised.feed(Input::Missed(id(1)));
        assert_eq!(advertised.status(1), Some(Status::Suspect), "its PoP has not given it up");
    }
}

#[test]
fn a_node_that_was_met_and_is_dropped_by_its_pop_is_dead_unless_it_answers() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &roster(&[1, 2]));
    fixture.feed(Input::Greeted(Box::new(state(par(2), 1))));
    for seq in 2..5 {
        fixture.passes(2_000, &[]);
        fixture.par_publishes(1, seq, &roster(&[1]));
    }
    assert_eq!(fixture.status(2), Some(Status::Dead));
    fixture.link_works(2);
    assert_eq!(fixture.status(2), Some(Status::Alive));
}

#[test]
fn a_remote_restart_that_its_pop_reports_restores_the_path() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &roster(&[1, 2]));
    fixture.feed(Input::LinkFailed { node: id(2), refused: true });
    let restarted = Profile { incarnation: START + 1, ..par(2) };
    fixture.par_publishes(1, 2, &[entry(par(1), Status::Alive), entry(restarted.clone(), Status::Alive)]);
    fixture.passes(500, &[]);
    assert!(!fixture.is_passed_over(2));
    assert_eq!(fixture.view().members[&id(2)].profile, restarted);
}

#[test]
fn a_node_that_moves_to_this_pop_joins_its_ring_and_leaves_it_when_it_moves_away() {
    let mut fixture = Fixture::begins();
    fixture.feed(Input::Greeted(Box::new(state(par(1), 1))));
    assert_eq!(fixture.ring(), ids(&[ME]));
    fixture.receives_state(state(Profile { incarnation: START + 1, ..profile(1) }, 1));
    assert_eq!(fixture.ring(), ids(&[1, ME]));
    fixture.receives_state(state(Profile { incarnation: START + 2, ..par(1) }, 1));
    assert_eq!(fixture.ring(), ids(&[ME]));
    assert_eq!(fixture.status(1), Some(Status::Alive));
}

#[test]
fn tickets_expire_elsewhere_too() {
    let mut fixture = Fixture::begins();
    let mut short = par(2);
    short.ticket.claim.expires_ms = START + 1_000;
    let nodes = [entry(par(1), Status::Alive), entry(short, Status::Alive)];
    fixture.par_publishes(1, 1, &nodes);
    fixture.passes(500, &[]);
    assert_eq!(fixture.status(2), Some(Status::Alive));
    fixture.asked();
    fixture.passes(500, &[]);
    assert_eq!(fixture.status(2), Some(Status::Dead));
    assert!(fixture.asked().contains(&Output::Changed));
}

#[test]
fn the_two_lowest_of_the_living_speak() {
    let mut fixture = Fixture::among(&[1, 60]);
    assert!(fixture.members.is_speaker());
    fixture.receives_heartbeat(2);
    assert!(!fixture.members.is_speaker());
    fixture.passes(2_500, &[1, 60]);
    assert!(fixture.members.is_speaker(), "node 2 is silent");
}

#[test]
fn a_pop_publishes_a_change_of_state_at_once_and_a_silent_pop_takes_no_failover() {
    let mut fixture = Fixture::among(&[]);
    let mut own = Own {
        health: Health { ready: true, origins_ok: true, disk_ok: true, fenced: true, ..Health::default() },
        ..Own::default()
    };
    fixture.members.heartbeat(own.clone(), fixture.now);
    assert!(fixture.members.has_turned(), "nothing was said yet");
    fixture.members.summary(false);
    own.load.in_flight = 9;
    fixture.members.heartbeat(own.clone(), fixture.now);
    assert!(!fixture.members.has_turned());
    own.routes.is_announced = true;
    fixture.members.heartbeat(own.clone(), fixture.now);
    assert!(fixture.members.has_turned());
    fixture.members.summary(false);
    own.health.draining = true;
    fixture.members.heartbeat(own, fixture.now);
    assert!(fixture.members.has_turned());

    fixture.par_publishes(1, 1, &roster(&[1]));
    assert_eq!(fixture.view().pops.others.len(), 1);
    fixture.passes(10_500, &[]);
    assert_eq!(fixture.status(1), Some(Status::Suspect));
    assert_eq!(fixture.view().pops.others.len(), 0, "nothing is left to a PoP that may be dead");
}

/// Regression: the speaker with the lowest id won even if dead or just started, so other PoPs relied on lost capacity
/// or avoided a healthy PoP.
#[test]
fn of_those_that_speak_for_a_pop_the_one_counts_that_lives_and_knows_the_most() {
    let mut fixture = Fixture::among(&[]);
    let mut seq = 0;
    let mut par_has = |fixture: &mut Fixture, from: u16, nodes: u32, fitness| {
        seq += 1;
        let report = PopReport { nodes, fitness, ..PopReport::default() };
        let summary = Arc::new(PopSummary { report, ..summary_of_par(seq, &roster(&[1, 2])) });
        fixture.feed(Input::Summary { from: id(from), summary });
        let report = &fixture.view().pops.others[&PopName::new("eu", "par")];
        (report.nodes, report.fitness)
    };
    assert_eq!(par_has(&mut fixture, 2, 1, Fitness::Healthy), (1, Fitness::Healthy));
    assert_eq!(par_has(&mut fixture, 1, 1, Fitness::Failed), (1, Fitness::Healthy), "it knows itself alone");
    assert_eq!(par_has(&mut fixture, 1, 2, Fitness::Healthy), (2, Fitness::Healthy));
    assert_eq!(par_has(&mut fixture, 2, 1, Fitness::Healthy), (2, Fitness::Healthy));
    fixture.passes(2_000, &[]);
    assert_eq!(par_has(&mut fixture, 2, 1, Fitness::Healthy), (2, Fitness::Healthy), "one may be late");
    fixture.passes(2_000, &[]);
    assert_eq!(par_has(&mut fixture, 2, 1, Fitness::Healthy), (1, Fitness::Healthy));
}

#[test]
fn a_summary_brings_the_roster_when_it_changed_when_it_is_due_and_for_newcomers() {
    let mut fixture = Fixture::among(&[60]);
    let first = fixture.members.summary(false);
    assert_eq!(first.roster.len(), 2);
    assert_eq!(first.roster_hash, RosterEntry::hash_of(&first.roster));
    assert!(first.seq > START, "it goes on over restarts");
    let mut seq = first.seq;
    for number in 2..=11 {
        let next = fixture.members.summary(false);
        assert!(next.seq > seq);
        seq = next.seq;
        assert_eq!(next.roster.is_empty(), number != 11, "summary {number}");
        assert_eq!(next.roster_hash, first.roster_hash);
    }
    assert_eq!(fixture.members.summary(true).roster.len(), 2);
    fixture.receives_heartbeat(61);
    let changed = fixture.members.summary(false);
    assert_eq!(changed.roster.len(), 3);
    assert_ne!(changed.roster_hash, first.roster_hash);
    fixture.passes(2_500, &[60]);
    let suspect = fixture.members.summary(false);
    assert_eq!(suspect.roster[2].status, Status::Suspect);
    fixture.passes(4_000, &[60]);
    assert_eq!(fixture.members.summary(false).roster.len(), 2, "the dead are not in it");
}

#[test]
fn the_load_of_a_pop_is_the_sum_and_of_fullness_the_mean() {
    let mut fixture = Fixture::begins();
    let load =
        Load { cpu_permille: 900, in_flight: 5, bytes_per_s: 7, memory_permille: 1, ..Load::default() };
    fixture.receives_state(NodeState { load, ..state(profile(1), 1) });
    let own = Own { load: Load { cpu_permille: 100, in_flight: 2, ..Load::default() }, ..Own::default() };
    fixture.members.heartbeat(own, fixture.now);
    let sum = fixture.members.summary(false).load;
    assert_eq!((sum.cpu_permille, sum.in_flight, sum.bytes_per_s, sum.memory_permille), (500, 7, 7, 0));
}

#[test]
fn all_of_the_pop_and_some_of_every_other_are_connected_to() {
    let mut fixture = Fixture::among(&[1, 2]);
    let us: Vec<RosterEntry> =
        (200..210).map(|number| entry(profile_in(number, "us", "nyc"), Status::Alive)).collect();
    fixture.feed(Input::Roster(us));
    fixture.par_publishes(100, 1, &roster(&[100, 101, 102, 103]));
    let candidates = |fixture: &Fixture, connected: &[u16], target| -> Vec<NodeId> {
        let connected = ids(connected).into_iter().collect();
        let found = fixture.members.greet_candidates(&connected, target);
        found.into_iter().map(|(node, _)| node).collect()
    };
    let is_par = |node: &NodeId| ids(&[100, 101, 102, 103]).contains(node);
    let all = candidates(&fixture, &[], 4);
    assert_eq!(all[..2].iter().copied().collect::<BTreeSet<_>>(), ids(&[1, 2]).into_iter().collect());
    let others: Vec<bool> = all[2..].iter().map(is_par).collect();
    assert_eq!(others, [true, false, true, false], "in turns, the own region first");

    assert_eq!(candidates(&fixture, &[1, 2, 100, 101, 200, 201], 4), [], "there are enough");
    let next = candidates(&fixture, &[1, 2, 100, 101], 3);
    assert_eq!(next.len(), 1);
    assert!(!is_par(&next[0]), "a PoP without connection comes first");
    fixture.passes(6_500, &[2]);
    assert!(!candidates(&fixture, &[], 0).contains(&id(1)), "the dead are not called");
}

#[test]
fn names_are_compared_over_the_region() {
    let mut fixture = Fixture::among(&[1]);
    let mut other = par(9);
    other.ticket.claim.name = "lon-1".into();
    fixture.par_publishes(9, 1, &[entry(other, Status::Alive)]);
    let notice = Notice::SharedName { name: "lon-1".into(), first: id(1), second: id(9) };
    assert!(fixture.asked().contains(&Output::Notice(notice)));
}

#[test]
fn a_ticket_that_was_shown_is_known_and_another_is_not() {
    let mut fixture = Fixture::among(&[1]);
    fixture.par_publishes(2, 1, &roster(&[2]));
    assert!(fixture.members.knows_ticket(&profile(1).ticket));
    assert!(fixture.members.knows_ticket(&par(2).ticket));
    let mut forged = profile(1).ticket;
    forged.claim.may_shield = false;
    assert!(!fixture.members.knows_ticket(&forged));
    assert!(!fixture.members.knows_ticket(&profile(3).ticket));
}

/// A newcomer took such a node for alive, and its purges stayed incomplete until it counted as dead.
#[test]
fn a_node_that_has_left_is_not_named_to_newcomers_though_its_last_summary_lists_it() {
    let mut fixture = Fixture::begins();
    fixture.par_publishes(1, 1, &[entry(par(1), Status::Alive), entry(par(2), Status::Alive)]);
    fixture.receives_state(NodeState { leaving: true, ..state(par(1), 9) });
    let named = |fixture: &Fixture| {
        fixture.members.roster(10, fixture.now).iter().map(|entry| entry.profile.node()).collect::<Vec<_>>()
    };
    assert_eq!(named(&fixture), ids(&[2]));
    let restarted = Profile { incarnation: START + 1, ..par(1) };
    fixture.par_publishes(2, 2, &[entry(restarted, Status::Alive), entry(par(2), Status::Alive)]);
    assert_eq!(named(&fixture), ids(&[1, 2]));
}

#[test]
fn a_replacement_believes_no_hearsay_about_its_predecessor() {
    let (mut fixture, mut before) = (Fixture::begins(), profile(1));
    before.ticket.claim.name = profile(ME).ticket.claim.name;
    fixture.feed(Input::Roster(vec![entry(before.clone(), Status::Alive), entry(profile(2), Status::Alive)]));
    assert_eq!(fixture.ring(), ids(&[2, ME]));
    fixture.receives_state(state(before, 1));
    assert_eq!(fixture.status(1), Some(Status::Alive));
}
