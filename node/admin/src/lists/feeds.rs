//! Lists that follow URLs. One node fetches them for all, and another takes over when the last fetch grows old.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use http::{HeaderMap, HeaderValue, Method, Uri, header};
use http_body_util::{BodyExt, Empty};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{clock::unix_ms, records::CommitError, tasks::spawn_blocking, text};
use starling_origin::{OriginSettings, Pool, PoolSettings, Request};
use starling_proto::{UnixMs, purge::EntryId};
use starling_rules::list;
use tokio::time::{sleep, timeout};

use super::{
    Lists,
    segments::{self, Change, FOR_EVER, Origin, SOURCE},
};

pub(super) const REFRESH_MS_MIN: u64 = 1_000;
const URLS_MAX: usize = 16;
const BODY_BYTES_MAX: usize = 32 << 20;
const REDIRECTS_MAX: usize = 5;
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Each node leaves a fetch to the one before it for this long.
const TURN_MS: u64 = 5_000;
/// A fetch that failed is repeated after this time, or after the list's interval if that is less.
const RETRY_MS: u64 = 60_000;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Feed {
    /// Each has a list in lines or in JSON.
    pub urls: Vec<String>,
    /// The interval between fetches, of at least a second.
    pub refresh_ms: u64,
}

impl Feed {
    pub fn check(&self) -> Result<(), String> {
        if !(1..=URLS_MAX).contains(&self.urls.len()) || self.refresh_ms < REFRESH_MS_MIN {
            return Err(format!("a list follows 1 to {URLS_MAX} URLs, at an interval of a second or more"));
        }
        self.urls.iter().try_for_each(|url| check_url(url).map(drop))
    }

    /// The mark that the last fetch of these URLs leaves. It has no entries.
    fn mark(&self) -> String {
        format!(
            "@{}\n",
            u64::from_le_bytes(
                *blake3::hash(self.urls.join(" ").as_bytes()).as_bytes().first_chunk().unwrap_or(&[0; 8])
            )
        )
    }
}

impl Lists {
    /// The feeds of the node's file, unless the mesh has set others.
    pub fn feeds(&self) -> BTreeMap<String, Feed> {
        let (settings, catalog) = (self.settings(), self.0.records.catalog());
        let of_file = settings.lists.iter().filter(|list| !list.urls.is_empty());
        let of_file = of_file
            .map(|list| (list.name.clone(), Feed { urls: list.urls.clone(), refresh_ms: list.refresh_ms }));
        let of_mesh = catalog.records(SOURCE);
        of_file
            .chain(of_mesh.filter_map(|record| {
                Some((record.key.clone(), serde_json::from_str(record.value.as_deref()?).ok()?))
            }))
            .collect()
    }

    /// When some node last fetched these URLs.
    pub fn fetched_at(&self, name: &str, feed: &Feed) -> Option<UnixMs> {
        let catalog = self.0.records.catalog();
        let record = catalog.record(Origin::Url.kind(), &format!("{name}/fetched"))?;
        (record.value == Some(feed.mark())).then_some(record.at.ms)
    }

    /// Fetches the URLs, and has the mesh follow them if that works.
    pub async fn follow(&self, name: &str, feed: &Feed) -> Result<Option<EntryId>, CommitError> {
        self.follow_with_notes(name, feed).await.map(|(id, _)| Some(id))
    }

    /// The same, with a note for each URL of which something was skipped.
    pub(crate) async fn follow_with_notes(
        &self,
        name: &str,
        feed: &Feed,
    ) -> Result<(EntryId, Vec<String>), CommitError> {
        let notes = self.refresh(name, feed, false).await?;
        self.note(name, None);
        Ok((self.0.records.set(SOURCE, name, serde_json::to_string(feed).ok(), None).await?, notes))
    }

    /// `rank` is the number of live nodes that come before this one.
    pub(super) async fn follow_feeds(&self, rank: impl Fn() -> usize) {
        let (started, mut tried) = (unix_ms(), BTreeMap::new());
        loop {
            let feeds = self.feeds();
            self.0
                .problems
                .lock()
                .retain(|subject, _| subject.starts_with(':') || feeds.contains_key(subject));
            for (name, feed) in feeds {
                let due = self
                    .fetched_at(&name, &feed)
                    .map_or(started, |fetched| fetched.saturating_add(feed.refresh_ms));
                let retry = tried.get(&name).map_or(0, |tried| tried + RETRY_MS.min(feed.refresh_ms));
                if unix_ms() < due {
                    self.note(&name, None);
                } else if unix_ms() >= due.saturating_add(TURN_MS * rank().min(12) as u64).max(retry) {
                    let error = self.refresh(&name, &feed, self.has_networks(&name, &feed)).await.err();
                    match &error {
                        Some(CommitError::Refused(_)) => tried.insert(name.clone(), unix_ms()),
                        _ => tried.remove(&name),
                    };
                    self.note(
                        &name,
                        error.map(|error| format!("the list {name} keeps its entries: {error}")),
                    );
                }
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Whether the last fetch of these URLs gave addresses.
    fn has_networks(&self, name: &str, feed: &Feed) -> bool {
        let catalog = self.0.records.catalog();
        self.fetched_at(name, feed).is_some()
            && segments::entries(&catalog, Origin::Url, name, 0)
                .any(|(entry, _)| list::range_of(entry).is_some())
    }

    /// Replaces the entries only if every URL makes sense. Returns what was skipped.
    async fn refresh(
        &self,
        name: &str,
        feed: &Feed,
        needs_networks: bool,
    ) -> Result<Vec<String>, CommitError> {
        let (mut add, mut notes) = (BTreeMap::new(), Vec::new());
        for url in &feed.urls {
            let fetched = timeout(FETCH_TIMEOUT, entries_at(url))
                .await
                .unwrap_or_else(|_| Err("it does not answer in time".to_owned()));
            let listed =
                fetched.map_err(|why| CommitError::Refused(format!("{}: {why}", without_query(url))))?;
            notes.extend(listed.note().map(|note| format!("{}: {note}", without_query(url))));
            add.extend(listed.entries.into_iter().map(|entry| (entry, FOR_EVER)));
        }
        if needs_networks && !add.keys().any(|entry| list::range_of(entry).is_some()) {
            let why = "its URLs had addresses and now have only names; `starling lists follow` accepts that";
            return Err(CommitError::Refused(why.to_owned()));
        }
        let change = Change { origin: Origin::Url, add, remove: Default::default() };
        if self.commit(name, change).await?.is_some() {
            notes.iter().for_each(|note| tracing::info!("the list {name}: {note}"));
        }
        self.0.records.set(Origin::Url.kind(), &format!("{name}/fetched"), Some(feed.mark()), None).await?;
        Ok(notes)
    }
}

/// A query may hold a key.
pub fn without_query(url: &str) -> &str {
    starling_proto::cache::key::split_query(url).0
}

/// Returns the URL and its server.
pub(super) fn check_url(url: &str) -> Result<(Uri, OriginSettings), String> {
    let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let server = uri
        .as_ref()
        .and_then(|uri| OriginSettings::at(&format!("{}://{}", uri.scheme()?, uri.authority()?)).ok());
    uri.zip(server)
        .ok_or_else(|| format!("{:?} is not an HTTP or HTTPS URL without a user name", without_query(url)))
}

async fn entries_at(url: &str) -> Result<list::Listed, String> {
    let body = fetch(url, BODY_BYTES_MAX).await?;
    let parsed = spawn_blocking(move || list::read(&text::lossy(body))).await;
    match parsed.map_err(|error| error.to_string())?? {
        listed if listed.could_be_a_notice() => Err(match listed.entries.first() {
            Some(word) => format!("its answer is no list: it has only the word {word:?}"),
            None => "its answer has no entry".to_owned(),
        }),
        listed => Ok(listed),
    }
}

/// The body at a URL, after redirects.
pub(super) async fn fetch(url: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let (uri, server) = check_url(&url)?;
        let pool = Pool::new(PoolSettings { origins: vec![server.clone()], ..PoolSettings::default() });
        let agent = HeaderValue::from_static(concat!("starling/", env!("CARGO_PKG_VERSION")));
        let request = Request {
            method: Method::GET,
            path_and_query: uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            host: uri.authority().map(ToString::to_string).unwrap_or_default(),
            headers: HeaderMap::from_iter([(header::USER_AGENT, agent)]),
            body: Empty::new().map_err(|never| match never {}).boxed_unsync(),
            body_bytes: Some(0),
            client: Ipv4Addr::LOCALHOST.into(),
            upgrade: None,
            interim: None,
        };
        let pool = pool.map_err(|error| error.to_string())?;
        let mut response = pool.fetch(request).await.map_err(|error| error.to_string())?;
        let location = response.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        if let Some(location) = location.filter(|_| response.status.is_redirection()) {
            url = [if location.starts_with('/') { &server.url } else { "" }, location].concat();
            continue;
        }
        if !response.status.is_success() {
            return Err(format!("it answers {}", response.status));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.body.next().await {
            body.extend_from_slice(&chunk.map_err(|error| error.to_string())?);
            if body.len() > bytes_max {
                return Err(format!("it exceeds {} MiB", bytes_max >> 20));
            }
        }
        return Ok(body);
    }
    Err("it redirects too often".to_owned())
}
