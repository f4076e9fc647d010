//! The names that a rate limit of the CA holds back, beside the one whose order it refused.
//!
//! RFC 8555 section 6.6 has one error type for all limits, so only the CA's words tell them apart. These are Let's Encrypt's:
//!
//! | words | also held back |
//! | --- | --- |
//! | `too many new orders`, `too many new registrations` | all first certificates |
//! | `already issued for "DOMAIN"` | the first certificates within that domain |
//! | any other | nothing |
//!
//! A CA may exempt renewals from a limit, so each waits only for its own refusal.

use starling_proto::UnixMs;

use super::{Name, Problem, dns::resolver::is_within};

/// A limit that concerns several names.
pub(super) enum SharedLimit {
    Account,
    Domain(String),
}

impl SharedLimit {
    pub fn named_in(refusal: &str) -> Option<Self> {
        if refusal.contains("too many new orders") || refusal.contains("too many new registrations") {
            return Some(Self::Account);
        }
        let (_, rest) = refusal.split_once("already issued for \"")?;
        Some(Self::Domain(rest.split_once('"')?.0.to_owned()))
    }

    pub fn concerns(&self, name: &str) -> bool {
        match self {
            Self::Account => true,
            Self::Domain(domain) => is_within(name, domain),
        }
    }
}

impl Name {
    /// Lets the name rest for a limit that another name has met. The other nodes learn of it as of any failure.
    pub(super) fn hold_back(&mut self, until: UnixMs, why: &str, now: UnixMs) {
        if self.is_busy || until <= self.rests_until.max(now) {
            return;
        }
        self.rests_until = until;
        let handshake_orders = self.handshake_orders();
        let wait = self.problem.take().and_then(|problem| problem.wait);
        self.problem =
            Some(Problem { at_ms: now, why: why.to_owned(), wait, awaits_visitor: false, handshake_orders });
    }
}
