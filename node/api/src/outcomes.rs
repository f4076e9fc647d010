//! Whether a staged change has raised the errors of its PoP, and whether enough is known to promote it.
//!
//! The baseline is the service's share of errors at that PoP in the ten minutes before. If another staged change
//! ended in that time, the baseline is that one's, or its own outcomes if it was promoted. One node adds up the PoP's
//! errors, and the next takes over if it dies. Each node also judges its own requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Fewer additional errors prove nothing.
const ERRORS_MIN: f64 = 5.0;
/// A rise must exceed chance by this many standard deviations. It is high because the test is repeated every second.
const DEVIATIONS: f64 = 4.0;
/// Fewer requests promote nothing.
const REQUESTS_MIN: u64 = 20;
/// The share of 2xx has collapsed below this part of what it was. A new redirect before every page only halves it.
const COLLAPSE: f64 = 0.25;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outcomes {
    pub requests: u64,
    /// Responses with a 5xx status.
    pub server_errors: u64,
    /// Responses with a 4xx status.
    pub client_errors: u64,
    /// Cacheable requests without a response after ten seconds, or whose client left. A baseline has none.
    pub unanswered: u64,
}

/// One kind of errors, beside what the baseline predicts.
struct Comparison {
    what: &'static str,
    errors: u64,
    usual_share: f64,
    excess: f64,
    /// The excess that is accepted however many requests confirm it.
    tolerated: f64,
}

/// The requests that got a 2xx. Under a staged change, a 304 counts too.
#[derive(Clone, Copy)]
pub struct Successes {
    pub count: u64,
    pub requests: u64,
}

impl Successes {
    pub fn is_enough(self) -> bool {
        self.requests >= REQUESTS_MIN
    }

    pub fn may_have_collapsed(self) -> bool {
        self.is_enough() && self.share() < COLLAPSE
    }

    /// Describes a collapse that chance does not explain.
    pub fn collapse_from(self, baseline: Self) -> Option<String> {
        let (Self { count, requests }, usual) = (self, baseline.share());
        let expected = usual * requests as f64;
        let is_certain =
            expected - count as f64 >= ERRORS_MIN.max(DEVIATIONS * (expected * (1.0 - usual)).sqrt());
        (is_certain && baseline.count as f64 >= ERRORS_MIN && self.share() < COLLAPSE * usual).then(|| {
            format!(
                "{count} of {requests} requests got a 2xx, against {:.1} % of {} before",
                100.0 * usual,
                baseline.requests
            )
        })
    }

    fn share(self) -> f64 {
        self.count as f64 / self.requests.max(1) as f64
    }
}

impl Outcomes {
    #[doc(hidden)]
    pub fn successes(self, redirects: u64) -> Successes {
        let others = [self.server_errors, self.client_errors, self.unanswered, redirects];
        Successes {
            count: others.into_iter().fold(self.requests, u64::saturating_sub),
            requests: self.requests,
        }
    }

    pub fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: operation(self.requests, other.requests),
            server_errors: operation(self.server_errors, other.server_errors),
            client_errors: operation(self.client_errors, other.client_errors),
            unanswered: operation(self.unanswered, other.unanswered),
        }
    }

    /// Describes a rise that chance does not explain.
    pub fn rise_over(self, baseline: Self) -> Option<String> {
        let is_certain = |one: &Comparison| {
            let deviation = (self.requests as f64 * one.usual_share * (1.0 - one.usual_share)).sqrt();
            one.excess >= ERRORS_MIN.max(one.tolerated).max(DEVIATIONS * deviation)
        };
        self.compare(baseline).into_iter().find(is_certain).map(|one| self.describe(&one, baseline))
    }

    /// Explains why these outcomes do not justify a promotion.
    pub fn doubt(self, baseline: Self) -> Option<String> {
        if self.requests < REQUESTS_MIN {
            return Some(format!(
                "the PoP has had {} of the {REQUESTS_MIN} requests that a promotion needs",
                self.requests
            ));
        }
        let raised = self.compare(baseline).into_iter().find(|one| one.excess > one.tolerated)?;
        Some(format!("{}; more requests must show whether that is chance", self.describe(&raised, baseline)))
    }

    fn compare(self, baseline: Self) -> [Comparison; 3] {
        let kinds = [
            ("got a 5xx", self.server_errors, baseline.server_errors, 0.01),
            ("got a 4xx", self.client_errors, baseline.client_errors, 0.1),
            ("got no answer", self.unanswered, baseline.unanswered, 0.5),
        ];
        kinds.map(|(what, errors, usual, margin)| {
            let requests = self.requests as f64;
            let usual_share = usual as f64 / baseline.requests.max(1) as f64;
            Comparison {
                what,
                errors,
                usual_share,
                excess: errors as f64 - usual_share * requests,
                tolerated: margin * requests,
            }
        })
    }

    fn describe(self, one: &Comparison, baseline: Self) -> String {
        let before = match baseline.requests {
            0 => "and the PoP had no requests before".to_owned(),
            requests => format!("against {:.1} % of {requests} before", 100.0 * one.usual_share),
        };
        format!("{} of {} requests {}, {before}", one.errors, self.requests, one.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_more_redirect_is_no_collapse_and_neither_is_a_site_of_redirects() {
        let of = |count| Successes { count, requests: 100 };
        for (before, now, expected) in
            [(100, 0, true), (100, 20, true), (40, 2, true), (100, 50, false), (0, 0, false), (8, 1, false)]
        {
            assert_eq!(of(now).collapse_from(of(before)).is_some(), expected, "{now} after {before}");
        }
    }

    #[test]
    fn a_rise_is_judged_against_the_baseline_and_little_evidence_promotes_nothing() {
        let of = |[requests, server_errors, client_errors, unanswered]: [u64; 4]| Outcomes {
            requests,
            server_errors,
            client_errors,
            unanswered,
        };
        let (clean, flaky) = ([1_000, 0, 0, 0], [1_000, 100, 300, 0]);
        for (baseline, observed, expected) in [
            (clean, [0, 0, 0, 0], "wait"),
            (clean, [19, 0, 0, 0], "wait"),
            (clean, [20, 0, 1, 1], "promote"),
            (clean, [20, 4, 0, 0], "wait"),
            (clean, [5, 5, 0, 0], "undo"),
            ([0; 4], [5, 0, 5, 0], "undo"),
            (clean, [10, 0, 0, 6], "undo"),
            (clean, [100_000, 500, 5_000, 0], "promote"),
            (clean, [100_000, 1_500, 0, 0], "undo"),
            (flaky, [1_000, 105, 330, 0], "promote"),
            (flaky, [100, 17, 30, 0], "wait"),
            (flaky, [100, 30, 30, 0], "undo"),
        ] {
            let (before, now) = (of(baseline), of(observed));
            let verdict = now.rise_over(before).map(|_| "undo").or(now.doubt(before).map(|_| "wait"));
            assert_eq!(verdict.unwrap_or("promote"), expected, "{observed:?} after {baseline:?}");
        }
    }
}
