//! The newest requests that match a search, or their URLs in a ranking.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_api::{report, requests::UrlFigures};
use starling_base::access_log::Record;
use starling_proto::cache::key::split_query;

use super::Search;
use crate::{Format, NodeLabels};

/// The most requests or URLs of a result.
pub const LIMIT_MAX: usize = 1_000;
/// The lines or URLs that one node sends.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// With so many URLs, a tally drops the half that ranks lowest.
const URLS_MAX: usize = 16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Ranking {
    /// By `max_ms`.
    Slowest,
    /// By `server_errors`, and then by `client_errors`.
    Failing,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Found {
    pub matched: u64,
    /// Lines of JSON, each after its Unix time in microseconds.
    lines: Vec<(u64, String)>,
    pub urls: Vec<UrlFigures>,
}

pub(super) struct Tally<'a> {
    search: &'a Search,
    format: Format,
    matched: u64,
    /// The count keeps requests of the same time apart.
    lines: BTreeMap<(Duration, u64), Vec<u8>>,
    line_bytes: usize,
    /// Requests up to this time had to be left out.
    floor: Option<Duration>,
    urls: Vec<UrlFigures>,
}

impl Found {
    /// Makes the mesh's result from those of its nodes.
    pub fn merge(parts: Vec<Self>, search: &Search) -> Self {
        let mut all = Self::default();
        for part in parts {
            all.matched += part.matched;
            all.lines.extend(part.lines);
            all.urls.extend(part.urls);
        }
        all.lines.sort_unstable_by(|one, other| other.cmp(one));
        all.lines.truncate(search.limit);
        rank(&mut all.urls, search, search.limit);
        if search.ranking == Some(Ranking::Failing) {
            all.urls.retain(|url| url.server_errors + url.client_errors > 0);
        }
        all
    }

    /// The newest comes first.
    pub fn requests(&self) -> Vec<Value> {
        self.lines.iter().filter_map(|(_, line)| serde_json::from_str(line).ok()).collect()
    }
}

impl<'a> Tally<'a> {
    pub fn new(search: &'a Search) -> Self {
        let (format, lines, urls) = Default::default();
        Self { search, format, matched: 0, lines, line_bytes: 0, floor: None, urls }
    }

    pub fn add(&mut self, record: &Record, labels: &NodeLabels) {
        self.matched += 1;
        match self.search.ranking {
            None => self.add_line(record, labels),
            // These lines repeat a client's request.
            Some(_) if record.hop.is_some() || ["after-response", "render"].contains(&record.reason) => {}
            Some(_) => {
                self.urls.push(figures_of(record));
                if self.urls.len() >= URLS_MAX {
                    rank(&mut self.urls, self.search, URLS_MAX / 2);
                }
            }
        }
    }

    fn add_line(&mut self, record: &Record, labels: &NodeLabels) {
        if Some(record.time) <= self.floor {
            return;
        }
        let mut line = Vec::new();
        self.format.write(record, labels, &mut line);
        self.line_bytes += line.len();
        self.lines.insert((record.time, self.matched), line);
        while (self.lines.len() > self.search.limit || self.line_bytes > REPLY_BYTES_MAX)
            && let Some(((time, _), oldest)) = self.lines.pop_first()
        {
            self.line_bytes -= oldest.len();
            self.floor = Some(time);
        }
    }

    /// It has more URLs than the limit, since one that ranks low here may rank high in the mesh.
    pub fn finish(mut self) -> Found {
        rank(&mut self.urls, self.search, LIMIT_MAX);
        let mut bytes = 0;
        self.urls.retain(|one| {
            bytes += one.url.len();
            bytes <= REPLY_BYTES_MAX
        });
        let lines = self.lines.into_iter().rev();
        let lines = lines
            .map(|((time, _), line)| (time.as_micros() as u64, String::from_utf8(line).unwrap_or_default()));
        Found { matched: self.matched, lines: lines.collect(), urls: self.urls }
    }
}

fn figures_of(record: &Record) -> UrlFigures {
    let [host, target, service] =
        [&record.host, &record.path, &record.service].map(|text| String::from_utf8_lossy(text.as_bytes()));
    let ms = record.first_byte.as_micros() as f64 / 1e3;
    report!(UrlFigures {
        url: host.to_ascii_lowercase() + split_query(&target).0,
        service: service.into_owned(),
        requests: 1,
        server_errors: (record.status >= 500).into(),
        client_errors: (400..500).contains(&record.status).into(),
        mean_ms: ms,
        max_ms: ms,
    })
}

fn absorb(sum: &mut UrlFigures, other: &UrlFigures) {
    sum.requests += other.requests;
    sum.server_errors += other.server_errors;
    sum.client_errors += other.client_errors;
    sum.mean_ms += (other.mean_ms - sum.mean_ms) * other.requests as f64 / sum.requests as f64;
    sum.max_ms = sum.max_ms.max(other.max_ms);
}

/// Sums the figures of each URL, and keeps the first of the ranking.
fn rank(urls: &mut Vec<UrlFigures>, search: &Search, limit: usize) {
    urls.sort_unstable_by(|one, other| (&one.url, &one.service).cmp(&(&other.url, &other.service)));
    urls.dedup_by(|next, kept| {
        let is_same = next.url == kept.url && next.service == kept.service;
        if is_same {
            absorb(kept, next);
        }
        is_same
    });
    let failures = |url: &UrlFigures| (url.server_errors, url.client_errors, url.requests);
    urls.sort_by(|one, other| match search.ranking {
        Some(Ranking::Failing) => failures(other).cmp(&failures(one)),
        _ => other.max_ms.total_cmp(&one.max_ms),
    });
    urls.truncate(limit);
}
