//! Metrics of the DNS server.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use starling_base::metrics::{By, Collector, Counter, Scrape, counters, expose};

/// Why an answer's PoPs were chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The client is in a prefix that the PoP serves best.
    Prefix,
    /// The client's preferred PoPs are unavailable or shedding, so the next one was chosen.
    Overflow,
    /// Nothing is known of the client: weights alone decided.
    Weight,
    /// No available PoP has an address of this family: NODATA.
    NoFamily,
    /// No PoP is available, so the answer is the fallback CDN's name.
    Fallback,
    /// No PoP is available and there is no fallback, so all addresses are used.
    All,
    /// There is no address at all: SERVFAIL, which is not cached.
    Nothing,
}

impl Reason {
    /// All, in the order of their counters.
    pub const ALL: [Self; 7] = [
        Self::Prefix,
        Self::Overflow,
        Self::Weight,
        Self::NoFamily,
        Self::Fallback,
        Self::All,
        Self::Nothing,
    ];

    /// Returns the metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Prefix => "prefix",
            Self::Overflow => "overflow",
            Self::Weight => "weight",
            Self::NoFamily => "no_family",
            Self::Fallback => "fallback",
            Self::All => "all",
            Self::Nothing => "nothing",
        }
    }
}

/// All reasons. Users of the library match [`Reason`] exhaustively, so it cannot grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Distance,
    RoundTrip,
    Trial,
    Other(Reason),
}

impl Cause {
    fn all() -> impl Iterator<Item = Self> {
        [Self::Distance, Self::RoundTrip, Self::Trial].into_iter().chain(Reason::ALL.map(Self::Other))
    }

    fn index(self) -> usize {
        match self {
            Self::Distance => 0,
            Self::RoundTrip => 1,
            Self::Trial => 2,
            Self::Other(reason) => 3 + reason as usize,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Distance => "distance",
            Self::RoundTrip => "round_trip",
            Self::Trial => "trial",
            Self::Other(reason) => reason.as_str(),
        }
    }
}

impl From<Reason> for Cause {
    fn from(reason: Reason) -> Self {
        Self::Other(reason)
    }
}

counters! {
    /// The counters of all listeners together.
    pub struct Counters {
        reasons: [Counter; 3 + Reason::ALL.len()],
        pops: Mutex<BTreeMap<Arc<str>, Arc<Counter>>>,
    }

    /// DNS messages received over `udp` and `tcp`.
    counter starling_dns_messages_total { udp_messages(carrier = "udp"), tcp_messages(carrier = "tcp") }
    /// DNS messages ignored because they were too short or were replies.
    counter starling_dns_messages_ignored_total { ignored }
    /// DNS replies by response code. `nodata` is NOERROR without an answer.
    counter starling_dns_replies_total {
        answers(code = "noerror"), nodata(code = "nodata"), nxdomain(code = "nxdomain"),
        formerr(code = "formerr"), notimp(code = "notimp"), refused(code = "refused"),
        badvers(code = "badvers"), badcookie(code = "badcookie"), servfail(code = "servfail"),
    }
    /// DNS replies truncated because they were too long.
    counter starling_dns_replies_truncated_total { truncated }
    /// DNS queries with a client subnet: `located`, or `opted_out` by a prefix length of 0.
    counter starling_dns_subnets_total { subnet_used(use = "located"), subnet_opt_out(use = "opted_out") }
    /// Client networks whose round trips the DNS server knows.
    gauge starling_dns_measured_networks { networks }
    /// Round trips of clients that the DNS server has received from all nodes.
    counter starling_dns_round_trip_samples_total { samples }
    /// DNS queries with a valid server cookie.
    counter starling_dns_cookies_valid_total { cookies_valid }
    /// DNS replies dropped by the rate limit.
    counter starling_dns_rate_dropped_total { rate_dropped }
    /// DNS replies that the rate limit replaced with an empty, truncated one.
    counter starling_dns_rate_slipped_total { rate_slipped }
    /// Socket errors of the DNS server when receiving or accepting (`in`) and sending (`out`).
    counter starling_dns_errors_total { receive_errors(direction = "in"), send_errors(direction = "out") }
    /// DNS queries that caused a panic. Each one is a bug.
    counter starling_dns_panics_total { panics }
    /// Open TCP connections of the DNS server.
    gauge starling_dns_tcp_connections { tcp_open }
    /// TCP connections that the DNS server accepted, including those that a limit closed at once.
    counter starling_dns_tcp_accepted_total { tcp_accepted }
    /// TCP connections that the DNS server closed because of a `limit` or a `timeout`.
    counter starling_dns_tcp_closed_total { tcp_refused(reason = "limit"), tcp_timeouts(reason = "timeout") }
}

impl Collector for Counters {
    fn collect(&self, out: &mut Scrape) {
        self.expose(out);
        let choices: Vec<_> =
            Cause::all().map(|why| (why.as_str(), self.reasons[why.index()].get())).collect();
        expose! { out;
            /// Answers to address queries, by the reason for the choice of PoPs.
            counter starling_dns_choices_total = By("reason", choices);
            /// DNS answers that pointed to a PoP.
            counter starling_dns_pop_answers_total = By("pop", self.pops());
        }
    }
}

impl Counters {
    /// Answers given for this reason.
    pub fn reasons(&self, reason: Reason) -> u64 {
        self.reasons[Cause::Other(reason).index()].get()
    }

    /// Returns the answer count of each current PoP.
    pub fn pops(&self) -> Vec<(Arc<str>, u64)> {
        self.pops.lock().iter().map(|(name, counter)| (name.clone(), counter.get())).collect()
    }

    pub(super) fn reason(&self, cause: impl Into<Cause>) {
        self.reasons[cause.into().index()].increment();
    }

    /// The counters of these PoPs, in their order; those of others are forgotten.
    pub(super) fn keep_pops<'a>(&self, names: impl Iterator<Item = &'a Arc<str>>) -> Vec<Arc<Counter>> {
        let mut pops = self.pops.lock();
        let mut before = std::mem::take(&mut *pops);
        let keep = |name: &Arc<str>| {
            let counter = || before.remove(name).unwrap_or_default();
            pops.entry(name.clone()).or_insert_with(counter).clone()
        };
        names.map(keep).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_its_own_counter_and_name() {
        for (index, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!(index, reason as usize);
            let namesakes = Reason::ALL.into_iter().filter(|other| other.as_str() == reason.as_str());
            assert_eq!(namesakes.count(), 1);
        }
    }

    #[test]
    fn a_pop_keeps_its_count_while_it_is_there() {
        let counters = Counters::default();
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        counters.keep_pops([&a, &b].into_iter())[0].add(3);
        counters.keep_pops([&a].into_iter());
        assert_eq!(counters.pops(), [(a, 3)]);
    }
}
