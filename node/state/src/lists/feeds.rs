//! The URLs that a list follows, and the entries that they give.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{tasks::spawn_blocking, text};
use starling_rules::list;
use tokio::time::timeout;

use super::fetch::{REFRESH_MS_MIN, check_url, fetch, without_query};

const URLS_MAX: usize = 16;
const BODY_BYTES_MAX: usize = 32 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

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
    pub(super) fn mark(&self) -> String {
        let hash = blake3::hash(self.urls.join(" ").as_bytes());
        format!("@{}\n", u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }

    /// Fetches all URLs, and fails unless each has a list. Returns their entries, and notes on what was skipped.
    pub(super) async fn fetch_entries(&self) -> Result<(Vec<String>, Vec<String>), String> {
        let mut entries = Vec::new();
        let mut notes = Vec::new();
        for url in &self.urls {
            let late = |_| Err("it does not answer in time".to_owned());
            let fetched = timeout(FETCH_TIMEOUT, entries_at(url)).await.unwrap_or_else(late);
            let listed = fetched.map_err(|why| format!("{}: {why}", without_query(url)))?;
            notes.extend(listed.note().map(|note| format!("{}: {note}", without_query(url))));
            entries.extend(listed.entries);
        }
        Ok((entries, notes))
    }
}

async fn entries_at(url: &str) -> Result<list::Listed, String> {
    let body = fetch(url, BODY_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let parsed = spawn_blocking(move || list::read(&text::lossy(body))).await;
    match parsed.map_err(|error| error.to_string())?? {
        listed if listed.could_be_a_notice() => Err(match listed.entries.first() {
            Some(word) => format!("its answer is no list: it has only the word {word:?}"),
            None => "its answer has no entry".to_owned(),
        }),
        listed => Ok(listed),
    }
}
