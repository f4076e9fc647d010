//! A search as nodes send it to each other, and the test of a request against it.

use std::{borrow::Cow, collections::BTreeSet, net::IpAddr, time::Duration};

use percent_encoding::percent_decode;
use serde::{Deserialize, Serialize};
use starling_base::{access_log::Record, clock::unix_now};
use starling_proto::{Authority, cache::key::split_query};

use super::Ranking;
use crate::{Filter, NodeLabels};

const WORDS_MAX: usize = 8;

/// A request must meet all conditions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Search {
    /// Request ids, addresses, statuses and URLs, separated by white space.
    pub words: String,
    pub filter: String,
    pub services: Option<BTreeSet<String>>,
    pub last_s: Option<u64>,
    /// With one, the result has URLs instead of requests.
    pub ranking: Option<Ranking>,
    pub limit: usize,
}

pub(super) struct Matcher<'a> {
    terms: Vec<Term<'a>>,
    services: Option<&'a BTreeSet<String>>,
    since: Duration,
}

enum Term<'a> {
    Filter(Filter),
    /// The host may be empty.
    Url {
        host: &'a str,
        target: Cow<'a, [u8]>,
        has_query: bool,
        is_prefix: bool,
    },
    /// Any part of the host or the target, in lower case.
    Part(String),
}

impl Search {
    /// Names the mistake in `words`, if they have one.
    pub fn check_words(&self) -> Result<(), String> {
        self.terms().map(drop)
    }

    fn terms(&self) -> Result<Vec<Term<'_>>, String> {
        if self.words.split_whitespace().count() > WORDS_MAX {
            return Err(format!("a search has at most {WORDS_MAX} words"));
        }
        self.words.split_whitespace().map(Term::parse).collect()
    }
}

impl<'a> Matcher<'a> {
    pub fn new(search: &'a Search) -> Result<Self, String> {
        let mut terms = search.terms()?;
        terms.push(Term::Filter(search.filter.parse()?));
        let since = unix_now().saturating_sub(search.last_s.map_or(Duration::MAX, Duration::from_secs));
        Ok(Self { terms, services: search.services.as_ref(), since })
    }

    pub fn matches(&self, record: &Record, labels: &NodeLabels) -> bool {
        record.time + record.duration >= self.since
            && crate::filter::is_of(self.services, record)
            && self.terms.iter().all(|term| term.matches(record, labels))
    }
}

impl<'a> Term<'a> {
    fn parse(word: &'a str) -> Result<Self, String> {
        // `Starling-Debug` has the id in this form.
        let id = word.trim_start_matches("request_id=").trim_end_matches([';', ',', '.']);
        let filter = match *word.to_ascii_lowercase().as_bytes() {
            [b'1'..=b'5', b'x', b'x'] => format!("status in {{{0}00..{0}99}}", &word[..1]),
            [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'] => format!("status={word}"),
            _ if id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_digit()) => format!("request_id={id}"),
            _ if is_network(word) => format!("client_ip in {{{word}}}"),
            _ => return Ok(Self::of_url(word)),
        };
        filter.parse().map(Self::Filter)
    }

    fn of_url(word: &'a str) -> Self {
        let after_scheme = word.strip_prefix("https://").or(word.strip_prefix("http://"));
        let url = after_scheme.unwrap_or(word).split('#').next().unwrap_or_default();
        let (host, target) = match url.find('/') {
            Some(at) => url.split_at(at),
            None if after_scheme.is_some() => (url, "/"),
            None => return Self::Part(word.trim_matches('*').to_lowercase()),
        };
        let (has_query, is_prefix) = (target.contains('?'), target.ends_with('*'));
        Self::Url { host, target: decoded(target.trim_end_matches('*')), has_query, is_prefix }
    }

    fn matches(&self, record: &Record, labels: &NodeLabels) -> bool {
        let url = || [&record.host, &record.path].map(|text| String::from_utf8_lossy(text.as_bytes()));
        match self {
            Self::Filter(filter) => filter.matches(record, labels),
            Self::Part(part) => url().iter().any(|text| {
                text.to_lowercase().contains(part)
                    || String::from_utf8_lossy(&decoded(text)).to_lowercase().contains(part)
            }),
            Self::Url { host, target, has_query, is_prefix } => {
                let [authority, seen] = url();
                let seen = decoded(if *has_query { &seen } else { split_query(&seen).0 });
                let hosts = ["", &authority, Authority::split(&authority).name()];
                hosts.iter().any(|one| one.eq_ignore_ascii_case(host))
                    && if *is_prefix { seen.starts_with(target) } else { seen == *target }
            }
        }
    }
}

fn is_network(word: &str) -> bool {
    let (address, length) = word.split_once('/').unwrap_or((word, "0"));
    address.parse::<IpAddr>().is_ok() && length.parse::<u8>().is_ok()
}

/// Browsers show `/café`, and send `/caf%C3%A9`.
fn decoded(text: &str) -> Cow<'_, [u8]> {
    percent_decode(text.as_bytes()).into()
}
