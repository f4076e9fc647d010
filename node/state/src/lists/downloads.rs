//! Copies of the MMDB files at `geo.urls`, in `geo/` of the data directory.
//!
//! A copy is named by its place in the list, so the former one serves until a new URL has delivered. A mark beside it
//! has the hash of its URL. Its time of modification is that of the download, whichever node made that.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use flate2::bufread::MultiGzDecoder;
use http::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::{access_log::timestamp, clock::unix_ms, tasks::spawn_blocking};
use starling_proto::{UnixMs, settings::Section};
use starling_rules::geo::Geo;

use super::{
    fetch::{FetchError, REFRESH_MS_MIN, check_url, fetch, split_credentials},
    settings::{GeoSettings, Opened, modified},
};

pub(super) const URLS_MAX: usize = 4;
/// The limit on a download, and on its unpacked content.
pub(super) const BYTES_MAX: usize = 512 << 20;
const TIMEOUT: Duration = Duration::from_secs(600);
const TAR_BLOCK: usize = 512;
const MONTH: &str = "{yyyy-mm}";
const DAY_MS: u64 = 86_400_000;

/// It is held while a copy and its mark are replaced or opened, so that they belong together.
static MARKS: Mutex<()> = Mutex::new(());

/// What tells the downloads of one URL apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Edition {
    pub downloaded_ms: UnixMs,
    pub bytes: u64,
}

impl Edition {
    /// The clock of the node that downloaded may be ahead.
    pub fn is_fresh(self, refresh_ms: u64, now: UnixMs) -> bool {
        now.abs_diff(self.downloaded_ms) < refresh_ms
    }
}

starling_proto::settings! {
    /// The keys of `[geo]` that name downloads.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GeoSource {
        /// One node [downloads](settings.md#geoip-files) up to four MMDB files for the mesh, as `.mmdb`, `.mmdb.gz` or `.tar.gz`.
        urls as "geo.urls": Vec<String> = text().try_map(|url| check_source(&url).map(|()| url)).list(),
        /// The `urls` are fetched again at this interval.
        refresh_ms as "geo.refresh_ms": u64 = millis(REFRESH_MS_MIN..).default("7d"),
    }
    then Self::check;
}

impl GeoSource {
    /// Adds the copies that exist to the files of `geo`, and reads all of them.
    pub fn add_to(&self, geo: &mut GeoSettings, data: &Path) -> Result<(), String> {
        let copies = (0..self.urls.len()).map(|index| copy(data, index)).filter(|file| file.exists());
        let files = Vec::from_iter(geo.files.iter().cloned().chain(copies));
        if files != geo.files {
            *geo = GeoSettings { modified: modified(&files), opened: Opened(Geo::open(&files)?), files };
        }
        Ok(())
    }

    /// Renews the copy of one URL if it is due, without other nodes, and returns whether it was. An error leaves the former copy.
    #[starling_base::boxed]
    pub async fn download(&self, index: usize, data: &Path) -> Result<bool, String> {
        let url = &self.urls[index];
        let file = copy(data, index);
        if open(&file, &mark_of(url)).is_some_and(|(_, own)| own.is_fresh(self.refresh_ms, unix_ms())) {
            return Ok(false);
        }
        download(url, file).await.map(|()| true).map_err(|error| error.to_string())
    }

    /// Removes the copies of URLs that are no longer listed.
    pub fn remove_others(&self, data: &Path) {
        for index in self.urls.len()..URLS_MAX {
            // Most of them do not exist.
            let _ = fs::remove_file(copy(data, index));
        }
    }

    fn check(&mut self, root: &Section<'_>) {
        root.at_most("geo.urls", URLS_MAX);
    }
}

fn check_source(url: &str) -> Result<(), String> {
    check_url(&split_credentials(&in_month(url, 0)).0).map(drop)
}

fn in_month(url: &str, at: UnixMs) -> String {
    url.replace(MONTH, &timestamp(at)[.."1970-01".len()])
}

fn in_previous_month(url: &str, now: UnixMs) -> Option<String> {
    let current = in_month(url, now);
    (1..=31).map(|days| in_month(url, now.saturating_sub(days * DAY_MS))).find(|earlier| *earlier != current)
}

pub(super) fn copy(data: &Path, index: usize) -> PathBuf {
    data.join(format!("geo/{index}.mmdb"))
}

pub(super) fn mark_of(url: &str) -> String {
    blake3::hash(url.as_bytes()).to_string()
}

/// Opens a copy if it has this mark; blocks.
pub(super) fn open(file: &Path, mark: &str) -> Option<(File, Edition)> {
    let _marks = MARKS.lock();
    if fs::read_to_string(file.with_extension("source")).ok()? != mark {
        return None;
    }
    let opened = File::open(file).ok()?;
    let metadata = opened.metadata().ok()?;
    let downloaded_ms = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64;
    Some((opened, Edition { downloaded_ms, bytes: metadata.len() }))
}

/// Replaces a copy with what its URL has now.
pub(super) async fn download(url: &str, file: PathBuf) -> Result<(), FetchError> {
    tracing::info!(file = %file.display(), "the node downloads a GeoIP file");
    let fetched = tokio::time::timeout(TIMEOUT, fetch_latest(url)).await;
    let body = fetched.map_err(|_| FetchError::unusable("it takes too long"))??;
    replace(file, mark_of(url), body, unix_ms()).await
}

async fn fetch_latest(url: &str) -> Result<Vec<u8>, FetchError> {
    let now = unix_ms();
    let fetched = fetch(&in_month(url, now), BYTES_MAX).await;
    // A month's file appears some time after the month has begun.
    if matches!(fetched, Err(FetchError::Status(StatusCode::NOT_FOUND)))
        && let Some(previous) = in_previous_month(url, now)
    {
        return fetch(&previous, BYTES_MAX).await;
    }
    fetched
}

/// Replaces a copy if the body holds an MMDB file.
pub(super) async fn replace(
    file: PathBuf,
    mark: String,
    body: Vec<u8>,
    downloaded_ms: UnixMs,
) -> Result<(), FetchError> {
    let stored = spawn_blocking(move || {
        // A cancelled download may still be writing.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock();
        let new = file.with_extension("new");
        let written = store(body, &new, downloaded_ms).map_err(|error| match error.raw_os_error() {
            Some(_) => FetchError::io(error),
            None => FetchError::unusable(format!("its archive is damaged: {error}")),
        });
        let stored = written.and_then(|()| install(&new, &file, &mark));
        stored.inspect_err(|_| drop(fs::remove_file(new)))
    });
    stored.await.map_err(FetchError::io)?
}

fn store(body: Vec<u8>, path: &Path, downloaded_ms: UnixMs) -> io::Result<()> {
    fs::create_dir_all(path.with_file_name(""))?;
    let mut file = File::create(path)?;
    if body.starts_with(&[0x1f, 0x8b]) {
        unpack(BufReader::new(MultiGzDecoder::new(&body[..]).take(BYTES_MAX as u64)), &mut file)?;
    } else {
        unpack(&body[..], &mut file)?;
    }
    drop(body);
    file.set_modified(UNIX_EPOCH + Duration::from_millis(downloaded_ms))?;
    file.sync_all()
}

fn install(new: &Path, file: &Path, mark: &str) -> Result<(), FetchError> {
    if Geo::open(&[new]).is_err() {
        return Err(FetchError::Unusable("it sends no MMDB file of at most 512 MiB".to_owned()));
    }
    let _marks = MARKS.lock();
    fs::rename(new, file)
        .and_then(|()| fs::write(file.with_extension("source"), mark))
        .map_err(FetchError::io)
}

/// Copies the first `.mmdb` of a tar archive, or else the whole input.
fn unpack(mut input: impl BufRead, out: &mut File) -> io::Result<u64> {
    loop {
        let mut head = Vec::new();
        input.by_ref().take(TAR_BLOCK as u64).read_to_end(&mut head)?;
        if head.get(257..262) != Some(b"ustar") {
            return io::copy(&mut head.as_slice().chain(input), out);
        }
        let [name, size] = [0..100, 124..136].map(|at| String::from_utf8_lossy(&head[at]).replace('\0', ""));
        let size = u64::from_str_radix(size.trim(), 8).map_err(io::Error::other)?;
        if head[156] == b'0' && name.ends_with(".mmdb") {
            return io::copy(&mut input.take(size), out);
        }
        io::copy(&mut input.by_ref().take(size.next_multiple_of(TAR_BLOCK as u64)), &mut io::sink())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_damaged_archive_is_the_servers_failure_and_a_bad_disk_is_not() {
        let data = tempfile::tempdir().unwrap();
        let keep = |file| replace(data.path().join(file), String::new(), vec![0x1f, 0x8b, 8], 0);
        assert!(matches!(keep("0.mmdb").await, Err(FetchError::Unusable(_))));
        fs::write(data.path().join("file"), "").unwrap();
        assert!(matches!(keep("file/0.mmdb").await, Err(FetchError::Io(_))));
    }

    #[test]
    fn a_url_names_this_month_and_then_the_one_before() {
        for (day, month, before) in
            [(31, "1970-02", "1970-01"), (89, "1970-03", "1970-02"), (365, "1971-01", "1970-12")]
        {
            assert_eq!(in_month(MONTH, day * DAY_MS), month);
            assert_eq!(in_previous_month(MONTH, day * DAY_MS).as_deref(), Some(before));
            assert_eq!(in_previous_month("https://a.test/", day * DAY_MS), None);
        }
    }
}
