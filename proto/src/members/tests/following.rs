//! A node that hears of other PoPs through its delegates.

use super::*;

/// The node under test with the delegates 1 and 2, and one of those, which hears `eu/par`.
struct Pop {
    follower: Fixture,
    delegate: Fixture,
    is_answering: bool,
    /// The roster entries that the follower has been sent.
    entries: usize,
    requests: usize,
    /// The follower is short of CPU for so much of each half second.
    starved_ms: u64,
}

impl Pop {
    fn new() -> Self {
        let mut follower = Fixture::with(Settings { remote_connections: 2, ..Settings::default() });
        follower.feed(Input::Roster(nodes_of_par(3)));
        let mut delegate = Fixture::begins();
        delegate.members = Members::new(profile(1), Settings::default(), START);
        Self { follower, delegate, is_answering: true, entries: 0, requests: 0, starved_ms: 0 }
    }

    fn passes(&mut self, seconds: u64, par: &[RosterEntry]) {
        for _ in 0..2 * seconds {
            self.delegate.passes(500, &[2, ME]);
            if self.delegate.now.is_multiple_of(2_000) && !par.is_empty() {
                self.delegate.par_publishes(100, self.delegate.now, par);
            }
            self.follower.feed(Input::Starved { for_ms: self.starved_ms });
            self.follower.passes(500, &[1, 2]);
            for output in self.follower.asked() {
                let Output::AskForNews { request, .. } = output else { continue };
                self.requests += 1;
                let news = self.is_answering.then(|| self.delegate.members.news(&request, self.delegate.now));
                self.entries += news.iter().flatten().map(|pop| pop.roster.len()).sum::<usize>();
                self.follower.feed(Input::News(news));
            }
        }
    }
}

fn nodes_of_par(count: u16) -> Vec<RosterEntry> {
    (100..100 + count).map(|number| entry(par(number), Status::Alive)).collect()
}

#[test]
fn a_follower_knows_what_its_delegate_hears_and_gets_each_roster_once() {
    let mut pop = Pop::new();
    pop.passes(120, &nodes_of_par(9));
    assert!(pop.follower.members.is_following());
    assert_eq!(
        (pop.follower.status(108), pop.follower.view().pops.others.len(), pop.entries),
        (Some(Status::Alive), 1, 9)
    );
    let wanted = pop.follower.members.greet_candidates(&BTreeSet::new(), 24);
    assert!(wanted.iter().all(|(node, _)| ids(&[1, 2]).contains(node)), "it dials no other PoP");

    pop.passes(5, &nodes_of_par(8));
    assert_eq!(
        (pop.follower.status(107), pop.follower.status(108)),
        (Some(Status::Alive), Some(Status::Dead))
    );
    pop.passes(31, &[]);
    assert_eq!(pop.follower.status(100), Some(Status::Dead), "news keeps no silent PoP alive");
}

#[test]
fn a_follower_without_news_listens_before_it_would_suspect_anybody_and_follows_again_later() {
    let mut pop = Pop::new();
    pop.passes(10, &nodes_of_par(9));
    pop.is_answering = false;
    pop.passes(6, &nodes_of_par(9));
    assert!(!pop.follower.members.is_following());
    assert_eq!(pop.follower.status(108), Some(Status::Alive));
    pop.is_answering = true;
    pop.passes(35, &nodes_of_par(9));
    assert!(pop.follower.members.is_following());
}

#[test]
fn a_starved_follower_stops_listening_and_is_slow_to_begin_again() {
    let mut pop = Pop::new();
    pop.passes(10, &nodes_of_par(9));
    pop.is_answering = false;
    pop.passes(6, &nodes_of_par(9));
    let mut states = vec![(pop.follower.members.is_following(), pop.follower.members.summary_pause_ms())];

    pop.follower.feed(Input::Starved { for_ms: 250 });
    for seconds in [19, 2] {
        pop.passes(seconds, &nodes_of_par(9));
        states.push((pop.follower.members.is_following(), pop.follower.members.summary_pause_ms()));
    }
    assert_eq!(states, [(false, 2_000), (true, 4_000), (false, 2_000)]);
}

#[test]
fn a_starved_follower_asks_for_news_less_often_and_suspects_nobody() {
    let requests_in_a_minute = |starved_ms| {
        let mut pop = Pop::new();
        pop.passes(10, &nodes_of_par(9));
        (pop.starved_ms, pop.requests) = (starved_ms, 0);
        for _ in 0..60 {
            pop.passes(1, &nodes_of_par(9));
            assert_eq!(pop.follower.status(108), Some(Status::Alive));
        }
        pop.requests
    };
    // The pause of 875 ms ends at the second tick, and four times that at the seventh.
    assert_eq!([0, 500].map(requests_in_a_minute), [60, 17]);
}

#[test]
fn no_intermediary_probes_a_node_of_another_pop() {
    let mut pop = Pop::new();
    pop.passes(10, &nodes_of_par(9));
    pop.passes(4, &[]);
    pop.follower.feed(Input::Missed(id(108)));
    assert_eq!(pop.follower.probes(), [(id(108), None)]);
}

#[test]
fn a_new_delegate_keeps_the_nodes_of_a_pop_until_it_gets_their_roster() {
    let mut pop = Pop::new();
    pop.passes(10, &nodes_of_par(9));
    for seq in 1..15 {
        pop.follower.passes(2_000, &[]);
        let summary = Arc::new(PopSummary { roster_hash: 7, ..summary_of_par(seq, &[]) });
        pop.follower.feed(Input::Summary { from: id(100), summary });
    }
    assert_eq!((pop.follower.members.is_following(), pop.follower.status(108)), (false, Some(Status::Alive)));
}

#[test]
fn nobody_follows_while_a_node_runs_an_earlier_release() {
    let mut pop = Pop::new();
    pop.follower.feed(Input::Expected(Arc::new(Roster { has_earlier_release: true, ..Roster::default() })));
    pop.passes(2, &nodes_of_par(9));
    assert!(!pop.follower.members.is_following());
}

#[test]
fn a_heartbeat_changes_no_member_of_another_pop() {
    let mut fixture = Fixture::among(&[1]);
    fixture.par_publishes(100, 1, &nodes_of_par(500));
    let before = fixture.view();
    fixture.par_publishes(100, 2, &nodes_of_par(500));
    fixture.passes(500, &[1]);
    assert_eq!(fixture.view().members.changed_since(&before.members), ids(&[1, ME]));
}

#[test]
fn the_second_delegate_speaks_only_when_the_first_is_silent_or_says_something_else() {
    let mut fixture = Fixture::with(Settings::default());
    fixture.feed(Input::Roster(nodes_of_par(3)));
    fixture.passes(500, &[1]);
    let own = fixture.members.summary(false);
    fixture.feed(Input::Summary { from: id(1), summary: Arc::new(own.clone()) });
    let is_said =
        |summary: &PopSummary, after_ms| fixture.members.is_said_already(summary, fixture.now + after_ms);
    let other = PopSummary { roster_hash: 7, ..own.clone() };
    assert_eq!([is_said(&own, 2_000), is_said(&own, 3_000), is_said(&other, 0)], [true, false, false]);
}
