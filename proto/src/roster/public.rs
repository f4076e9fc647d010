//! What a node offers to visitors, as words of its record.

use core::net::{IpAddr, SocketAddr};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// Where visitors reach a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Public {
    /// DNS sends visitors to these.
    pub addresses: Vec<IpAddr>,
    /// Listeners are as the node has bound them, so they may be unspecified, private or on loopback.
    pub http: Vec<SocketAddr>,
    pub https: Vec<SocketAddr>,
    pub dns: Vec<SocketAddr>,
    /// It wants no new visitors. Heartbeats bring that only to its own PoP.
    pub is_draining: bool,
    /// The sections of the mesh's settings that its own configuration has, each with a hash.
    pub sections: BTreeMap<String, u32>,
}

impl Public {
    pub(super) fn parse(words: &BTreeMap<&str, &str>) -> Option<Self> {
        fn list<T: FromStr>(text: Option<&&str>) -> Vec<T> {
            text.iter().flat_map(|text| text.split(',')).filter_map(|item| item.parse().ok()).collect()
        }
        let section = |text: String| {
            let (name, hash) = text.split_once(':')?;
            Some((name.to_owned(), hash.parse().ok()?))
        };
        Some(Self {
            addresses: list(Some(words.get("public")?)),
            http: list(words.get("http")),
            https: list(words.get("https")),
            dns: list(words.get("dns")),
            is_draining: words.get("draining") == Some(&"true"),
            sections: list(words.get("sections")).into_iter().filter_map(section).collect(),
        })
    }
}

impl fmt::Display for Public {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
            items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
        }
        let [http, https, dns] = [&self.http, &self.https, &self.dns].map(list);
        let sections = list(self.sections.iter().map(|(name, hash)| format!("{name}:{hash}")));
        write!(out, "public={} http={http} https={https} dns={dns} ", list(&self.addresses))?;
        write!(out, "draining={} sections={sections}", self.is_draining)
    }
}
