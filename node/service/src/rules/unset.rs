//! `unset`: a rule takes back actions of the earlier rules in its list.
//!
//! The earlier rule still matches and keeps its other actions. So the code that carries out one of these actions asks
//! [`Rules::is_unset`] first.

use super::{Rule, Rules};

/// An action that a later rule can take back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unset {
    Store,
    Ttl,
    DefaultTtl,
    QueryAllow,
    QueryDeny,
    ResponseHeaders,
    BrowserTtl,
}

impl Unset {
    pub(super) const KEYS: [(&'static str, Self); 7] = [
        ("store", Self::Store),
        ("ttl", Self::Ttl),
        ("default_ttl", Self::DefaultTtl),
        ("query_allow", Self::QueryAllow),
        ("query_deny", Self::QueryDeny),
        ("response_headers", Self::ResponseHeaders),
        ("browser_ttl", Self::BrowserTtl),
    ];
}

impl Rule {
    pub(super) fn unsets_lifetime(&self) -> bool {
        self.unset.iter().any(|action| matches!(action, Unset::Store | Unset::Ttl | Unset::DefaultTtl))
    }

    pub(crate) fn unsets_key_rules(&self) -> bool {
        self.unset.iter().any(|action| matches!(action, Unset::QueryAllow | Unset::QueryDeny))
    }

    pub(super) fn unsets_response_edits(&self) -> bool {
        self.unset.iter().any(|action| matches!(action, Unset::ResponseHeaders | Unset::BrowserTtl))
    }
}

impl Rules {
    /// Whether one of the `matched` rules takes back this action of the rule at `position`.
    #[inline]
    pub fn is_unset(&self, position: u32, action: Unset, matched: &[u32]) -> bool {
        self.has_unset && matched.iter().any(|later| self.takes_back(*later, position, action))
    }

    pub(super) fn takes_back(&self, later: u32, earlier: u32, action: Unset) -> bool {
        let list_of = |position| ((position as usize) < self.shared.rules.len(), self.get(position).source);
        later > earlier && self.get(later).rule.unset.contains(&action) && list_of(later) == list_of(earlier)
    }
}
