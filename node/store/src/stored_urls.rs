//! Which URLs may have an object on this node, under any key.
//!
//! Keys are hashes of more than the URL, so no lookup can tell. A Bloom filter can:
//!
//! 1. The first write starts a scan of memory and of all indexes. A mesh without writes has no filters.
//! 2. Each commit adds its URLs to the filter, and to the one that a scan is filling.
//! 3. A filter forgets nothing, so a write starts another scan once the filter has taken as many URLs as it was made for.
//!
//! Invariant: the answer for a URL with an object is never no. Until a scan has read every disk, all answers are yes.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_base::{
    memory,
    tasks::{Tasks, spawn_blocking},
};
use starling_proto::{cache::key, purge::Subject};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::{CachedHead, Store, tiers::Tiers};

/// With this many bits for each URL, less than one answer in a million is a false yes.
const BITS_PER_URL: u64 = 32;
const PROBES_MAX: u64 = 12;
const URLS_MIN: u64 = 65_536;
/// A filter takes at most the node's memory limit divided by this.
const MEMORY_PART: u64 = 64;
const PAGE_RECORDS: usize = 256;
/// Writes wait for this much of a scan, which is all of it on a small cache.
const SCAN_WAIT: Duration = Duration::from_millis(250);
/// A scan that could not read every disk is repeated after this time.
const SCAN_RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct StoredUrls(Mutex<State>);

#[derive(Default)]
struct State {
    complete: Option<Filter>,
    /// The filter that the running scan fills.
    partial: Option<Filter>,
    /// The running scan, or the last one if that failed.
    scan: Option<Scan>,
    /// How many URLs the last scan found.
    scanned_urls: u64,
}

#[derive(Clone)]
struct Scan {
    began: Instant,
    ended: CancellationToken,
}

struct Filter {
    words: Box<[u64]>,
    probes: u64,
    urls: u64,
    urls_max: u64,
}

impl Store {
    /// Lets [`Self::may_have_url`] answer precisely, if that takes only a moment.
    #[doc(hidden)]
    pub async fn prepare_stored_urls(&self) {
        if let Some(scan) = self.scan_urls_if_due() {
            // After the timeout, the answers are those of the former filter.
            let _ = timeout_at(scan.began + SCAN_WAIT, scan.ended.cancelled()).await;
        }
    }

    /// Whether a purge of the URL might cover an object of this node.
    #[doc(hidden)]
    pub fn may_have_url(&self, service: &str, url: &str) -> bool {
        self.0.urls.0.lock().complete.as_ref().is_none_or(|filter| filter.has(hash(service, url)))
    }

    /// Returns the scan that the filter needs, which may have begun earlier.
    fn scan_urls_if_due(&self) -> Option<Scan> {
        let mut state = self.0.urls.0.lock();
        if state.complete.as_ref().is_some_and(|filter| filter.urls <= filter.urls_max) {
            return None;
        }
        if let Some(scan) = &state.scan
            && (!scan.ended.is_cancelled() || scan.began.elapsed() < SCAN_RETRY)
        {
            return Some(scan.clone());
        }

        let tiers = Arc::clone(&self.0.tiers);
        let on_disk: u64 = tiers.volumes.open().iter().map(|volume| volume.index.objects_estimate()).sum();
        let expected = state.scanned_urls.max(on_disk + tiers.memory.entries());
        state.partial = Some(Filter::new(URLS_MIN.max(2 * expected)));
        let scan = Scan { began: Instant::now(), ended: CancellationToken::new() };
        state.scan = Some(scan.clone());

        let urls = Arc::clone(&self.0.urls);
        let ended = scan.ended.clone().drop_guard();
        self.0.tasks.start_until(&self.0.stop, async move {
            let is_complete = urls.scan(&tiers).await.is_some();
            let mut state = urls.0.lock();
            let filled = state.partial.take();
            if is_complete && let Some(filter) = filled {
                state.scanned_urls = filter.urls;
                state.complete = Some(filter);
                state.scan = None;
            }
            drop(ended);
        });
        Some(scan)
    }
}

impl StoredUrls {
    /// Adds the URLs of an object that was committed.
    pub fn add(&self, key_text: &str, subject: Subject<'_>) {
        let State { complete, partial, .. } = &mut *self.0.lock();
        for filter in [complete, partial].into_iter().flatten() {
            filter.add_object(key_text, subject);
        }
    }

    fn add_scanned(&self, key_text: &str, subject: Subject<'_>) {
        if let Some(filter) = &mut self.0.lock().partial {
            filter.add_object(key_text, subject);
        }
    }

    /// Returns `None` if a disk could not be read. Memory comes first and last, since objects move both ways meanwhile.
    async fn scan(self: &Arc<Self>, tiers: &Arc<Tiers>) -> Option<()> {
        let volumes = tiers.volumes.all_open()?;
        self.scan_memory(tiers).await?;
        for volume in volumes {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let own = Arc::clone(&volume);
                let (records, rest) =
                    volume.disk.look_up(move || own.index.page(&from, PAGE_RECORDS)).await?.ok()?;
                for (_, _, record) in &records {
                    self.add_scanned(&record.key_text, record.subject());
                }
                next = rest;
            }
        }
        self.scan_memory(tiers).await
    }

    async fn scan_memory(self: &Arc<Self>, tiers: &Arc<Tiers>) -> Option<()> {
        let urls = Arc::clone(self);
        let tiers = Arc::clone(tiers);
        let scan = move || {
            for (_, held) in tiers.memory.heads().flatten() {
                match held {
                    CachedHead::Packed(packed) => {
                        packed.with_names(|key_text, subject| urls.add_scanned(key_text, subject));
                    }
                    CachedHead::Ready(variants) => {
                        for object in &variants.objects {
                            urls.add_scanned(&object.key_text, object.subject());
                        }
                    }
                }
            }
        };
        spawn_blocking(scan).await.ok()
    }
}

impl Filter {
    fn new(urls_max: u64) -> Self {
        let bits = (urls_max * BITS_PER_URL).min(memory::budget().limit_bytes() / MEMORY_PART * 8).max(64);
        // The best number of probes is ln 2 times the bits for each URL.
        let probes = (bits * 7 / 10 / urls_max).clamp(1, PROBES_MAX);
        Self { words: vec![0; (bits / 64) as usize].into(), probes, urls: 0, urls_max }
    }

    fn add_object(&mut self, key_text: &str, subject: Subject<'_>) {
        self.add(hash(subject.service, subject.url));
        if let Some(target) = rewritten_target(key_text) {
            self.add(hash(subject.service, &[subject.authority(), &key::origin_target(target)].concat()));
        }
        for url in subject.part_urls() {
            self.add(hash(subject.service, &url));
        }
    }

    fn add(&mut self, hash: u128) {
        self.urls += 1;
        for (word, bit) in self.places(hash) {
            self.words[word] |= bit;
        }
    }

    fn has(&self, hash: u128) -> bool {
        self.places(hash).all(|(word, bit)| self.words[word] & bit != 0)
    }

    /// The word and the bit of each probe.
    fn places(&self, hash: u128) -> impl Iterator<Item = (usize, u64)> + use<> {
        let bits = self.words.len() as u128 * 64;
        let step = (hash >> 64) as u64;
        (0..self.probes).map(move |probe| {
            let position = (u128::from((hash as u64).wrapping_add(step.wrapping_mul(probe))) * bits) >> 64;
            ((position / 64) as usize, 1 << (position % 64))
        })
    }
}

fn hash(service: &str, url: &str) -> u128 {
    xxh3_128_with_seed(url.as_bytes(), xxh3_64(service.as_bytes()))
}

/// The target that the origin was asked for, if a rule has rewritten it. It is the part `r` of the key.
fn rewritten_target(mut key_text: &str) -> Option<&str> {
    loop {
        let (kind, rest) = key_text.split_at_checked(1)?;
        let (length, rest) = rest.split_once(':')?;
        let (value, rest) = rest.split_at_checked(length.parse().ok()?)?;
        if kind == "r" {
            return Some(value);
        }
        key_text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_knows_every_name_of_its_objects_and_no_other() {
        let mut key = key::primary_key("s", "http", "h", "/a", &http::HeaderMap::new(), &Default::default());
        key.extend([('r', &b"/%62"[..])]);
        let mut filter = Filter::new(URLS_MIN);
        let tags = [Subject::tag_for_part("h/c,d")];
        filter.add_object(&key.text, Subject { service: "s", url: &key.url, tags: &tags });
        for number in 0..URLS_MIN / 2 {
            filter.add(hash("s", &format!("h/stored/{number}")));
        }

        for url in ["h/a", "h/b", "h/c,d"] {
            assert!(filter.has(hash("s", url)) && !filter.has(hash("other", url)), "{url}");
        }
        assert!((0..100_000).all(|number| !filter.has(hash("s", &format!("h/never/{number}")))));
    }
}
