//! Measures how clients fail over after a fault.
//!
//! A provider's clients have failed over for an address at the first response after which no departing node answers and
//! no request is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::probe::Outcome;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub sent_us: u64,
    pub done_us: u64,
    pub provider: u8,
    pub vip: u8,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failover {
    /// The failover time for each provider and address whose clients had to move.
    pub after_us: Vec<u64>,
    /// The providers and addresses whose clients never failed over.
    pub never: Vec<(u8, u8)>,
    /// Requests that were in flight at the fault or sent after it.
    pub asked: u64,
    pub lost: u64,
    /// The durations of the requests that were answered, in ascending order.
    pub took_us: Vec<u64>,
    /// Requests that broke and succeeded on a retry.
    pub again: u64,
    /// Requests that were lost before the fault.
    pub lost_before: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disruption {
    pub at_us: u64,
    /// The departing nodes.
    pub gone: BTreeSet<u16>,
    /// The provider whose clients move. `None` means all providers.
    pub of: Option<u8>,
}

pub fn failover(all: &[Sample], cause: &Disruption) -> Failover {
    let Disruption { at_us, gone, of } = cause;
    let mut failover = Failover::default();
    let mut by: BTreeMap<(u8, u8), Vec<&Sample>> = BTreeMap::new();
    for seen in all {
        by.entry((seen.provider, seen.vip)).or_default().push(seen);
    }
    for (whose, mut all) in by {
        all.sort_by_key(|seen| seen.sent_us);
        let is_of_gone = |seen: &&&Sample| seen.outcome.node().is_some_and(|node| gone.contains(&node));
        let (before, after): (Vec<&Sample>, Vec<&Sample>) =
            all.iter().partition(|seen| seen.done_us < *at_us);
        failover.asked += after.len() as u64;
        failover.lost += after.iter().filter(|seen| seen.outcome.node().is_none()).count() as u64;
        let answered = after.iter().filter(|seen| seen.outcome.node().is_some());
        failover.took_us.extend(answered.map(|seen| seen.done_us - seen.sent_us));
        failover.again +=
            after.iter().filter(|seen| matches!(seen.outcome, Outcome::Again(_))).count() as u64;
        failover.lost_before += before.iter().filter(|seen| seen.outcome.node().is_none()).count() as u64;
        let has_to = of.is_none_or(|of| of == whose.0) && before.iter().any(|seen| is_of_gone(&seen));
        if !has_to {
            continue;
        }
        let is_bad = |seen: &&Sample| seen.outcome.node().is_none() || is_of_gone(&seen);
        let last_bad = after.iter().rposition(is_bad);
        let first = after[last_bad.map_or(0, |at| at + 1)..].iter().map(|seen| seen.done_us).min();
        match first {
            Some(done_us) => failover.after_us.push(done_us.saturating_sub(*at_us)),
            None => failover.never.push(whose),
        }
    }
    failover.after_us.sort_unstable();
    failover.took_us.sort_unstable();
    failover
}

#[cfg(test)]
mod tests {
    use super::*;

    const LON: u16 = 0;
    const AMS: u16 = 1;

    fn seen(vip: u8, sent_us: u64, outcome: Outcome) -> Sample {
        Sample { sent_us, done_us: sent_us + 10, provider: 0, vip, outcome }
    }

    fn targets(all: &[Sample]) -> Failover {
        failover(all, &Disruption { at_us: 1_000, gone: BTreeSet::from([LON]), of: None })
    }

    #[test]
    fn clients_land_with_the_first_answer_after_all_trouble() {
        let by = |at, node| seen(0, at, Outcome::By(node));
        // Failover is incomplete if a departing node answers later, or a later request is lost.
        let all = [
            by(900, LON),
            by(1_100, AMS),
            by(1_200, LON),
            by(1_300, AMS),
            seen(0, 1_400, Outcome::Refused),
            by(1_500, AMS),
            by(1_600, AMS),
        ];
        let failover = targets(&all);
        assert_eq!(failover.after_us, [510]);
        assert_eq!((failover.asked, failover.lost, failover.again), (6, 1, 0));
        assert_eq!(failover.never, []);
    }

    #[test]
    fn a_client_that_never_fails_over_is_reported_and_one_at_another_pop_is_not_counted() {
        let all = [
            seen(0, 900, Outcome::By(LON)),
            seen(0, 1_100, Outcome::Again(AMS)),
            seen(0, 1_200, Outcome::Silent),
            seen(1, 900, Outcome::By(AMS)),
            seen(1, 1_100, Outcome::By(AMS)),
            seen(2, 900, Outcome::Silent),
            seen(3, 950, Outcome::By(LON)),
        ];
        let failover = targets(&all);
        assert_eq!(failover.never, [(0, 0), (0, 3)], "also where nothing was asked any more");
        assert!(failover.after_us.is_empty());
        assert_eq!((failover.asked, failover.lost, failover.again, failover.lost_before), (3, 1, 1, 1));
    }

    #[test]
    fn a_request_that_waits_for_long_is_overtaken_by_those_after_it() {
        let slow = Sample { done_us: 9_000, ..seen(0, 1_100, Outcome::By(AMS)) };
        let failover = targets(&[seen(0, 900, Outcome::By(LON)), slow, seen(0, 1_200, Outcome::By(AMS))]);
        assert_eq!(failover.after_us, [210]);
    }

    #[test]
    fn a_request_in_flight_at_the_fault_counts() {
        let all =
            [seen(0, 900, Outcome::By(LON)), seen(0, 995, Outcome::Broken), seen(0, 1_001, Outcome::By(AMS))];
        let failover = targets(&all);
        assert_eq!((failover.asked, failover.lost), (2, 1));
        assert_eq!(failover.after_us, [11]);
    }
}
