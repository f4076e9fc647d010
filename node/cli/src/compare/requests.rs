//! Chooses the requests of the logs that are safe to repeat, each once.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use anyhow::Result;
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use starling_commands::access_logs::{self, NO_URL, Stop, Tally};
use starling_inputs::urls::target_url;
use starling_logfile::{Field, Record, Skip};
use tokio::{sync::mpsc, task::JoinHandle};

use super::CompareOptions;

/// After so many distinct requests all are forgotten, and may be compared again.
const REMEMBERED_MAX: usize = 1_500_000;
const WAITING_MAX: usize = 64;

pub(super) struct Replay {
    pub method: Method,
    /// It has the scheme and the host that the visitor used.
    pub url: Uri,
    pub headers: HeaderMap,
}

/// Reads the logs on another thread, only as fast as the requests are taken.
pub(super) fn read(
    options: Arc<CompareOptions>,
    tally: Arc<Tally>,
) -> (mpsc::Receiver<Replay>, JoinHandle<Result<()>>) {
    let (sender, replays) = mpsc::channel(WAITING_MAX);
    let reading = tokio::task::spawn_blocking(move || {
        let mut known = HashSet::new();
        let hasher = RandomState::new();
        let mut left = options.limit.map_or(u64::MAX, Into::into);
        access_logs::read(&options.logs, &options.layout, &tally, |record| {
            let replay = Replay::of(&record, &options)?;
            if known.len() == REMEMBERED_MAX {
                known.clear();
            }
            if !known.insert(hasher.hash_one((&replay.method, replay.url.to_string()))) {
                return Err("with a repeated request".into());
            }
            sender.blocking_send(replay).map_err(|_| Stop::Enough)?;
            left -= 1;
            if left == 0 { Err(Stop::Enough) } else { Ok(()) }
        })
    });
    (replays, reading)
}

impl Replay {
    fn of(record: &Record, options: &CompareOptions) -> Result<Self, Skip> {
        let method = match (record.get(Field::Method), record.status) {
            (_, 101) => return Err("with a WebSocket"),
            ("GET", _) => Method::GET,
            ("HEAD", _) => Method::HEAD,
            _ => return Err("with another method than GET or HEAD"),
        };
        let target = target_url(&access_logs::url(record, options.base.as_ref())?).map_err(|_| NO_URL)?;
        let url = format!("{}://{}{}", target.scheme, target.authority, target.path_and_query);
        if options.exclude.iter().any(|pattern| pattern.is_match(&url) || pattern.is_match(&target.url)) {
            return Err("with an excluded URL");
        }
        let mut headers = HeaderMap::new();
        for (name, value) in [
            (header::HOST, target.authority.as_str()),
            (header::ACCEPT, "*/*"),
            (header::ACCEPT_ENCODING, "gzip, br, zstd"),
            (header::USER_AGENT, record.get(Field::UserAgent)),
            (header::REFERER, record.get(Field::Referer)),
        ] {
            headers.extend(
                HeaderValue::from_bytes(value.as_bytes())
                    .ok()
                    .filter(|value| !value.is_empty())
                    .map(|value| (name, value)),
            );
        }
        // The stated headers replace those of their names.
        headers.extend(HeaderMap::from_iter(options.headers.iter().cloned()));
        Ok(Self { method, url: url.parse().map_err(|_| NO_URL)?, headers })
    }
}
