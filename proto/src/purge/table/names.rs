//! The names by which selectors cover an object.

use std::collections::BTreeSet;

use super::Subject;
use crate::purge::{HiddenUrl, Selector};

/// The kinds of selectors that have a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Host,
    Url,
    Tag,
    Prefix,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Host, Self::Url, Self::Tag, Self::Prefix];

    /// The kind and the name of a selector, or `None` for a whole service.
    pub(super) fn of(selector: &Selector) -> Option<(Self, &str)> {
        if let Some(hidden) = HiddenUrl::of(selector) {
            return Some((Self::Url, hidden.name));
        }
        match selector {
            Selector::Service => None,
            Selector::Host(host) => Some((Self::Host, host)),
            Selector::Url(url) => Some((Self::Url, url)),
            Selector::Tag(tag) => Some((Self::Tag, tag)),
            Selector::Prefix(prefix) => Some((Self::Prefix, prefix)),
        }
    }

    pub(super) fn selector(self, name: String) -> Selector {
        match self {
            Self::Host => Selector::Host(name),
            Self::Url => Selector::Url(name),
            Self::Tag => Selector::Tag(name),
            Self::Prefix => Selector::Prefix(name),
        }
    }
}

impl Subject<'_> {
    /// Calls `visit` with each name of this object. Of its prefixes, only those with one of these lengths are tried.
    pub(super) fn each_name(&self, prefix_lengths: &BTreeSet<usize>, mut visit: impl FnMut(Kind, &str)) {
        let (authority, host) = (self.authority(), self.host());
        let has_port = authority != host;
        visit(Kind::Host, host);
        if has_port {
            visit(Kind::Host, authority);
        }
        visit(Kind::Url, self.url);
        for tag in self.tags {
            visit(Kind::Tag, tag);
        }
        if prefix_lengths.is_empty() {
            return;
        }

        let mut visit_prefixes = |path: &str| {
            for prefix in prefix_lengths.range(..=path.len()).filter_map(|length| path.get(..*length)) {
                visit(Kind::Prefix, prefix);
            }
        };
        // Prefixes are compared with the URL without its query.
        let path = self.url.split('?').next().unwrap_or(self.url);
        visit_prefixes(path);
        if has_port {
            visit_prefixes(&[host, &path[authority.len().min(path.len())..]].concat());
        }
    }
}
