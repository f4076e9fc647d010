//! Copies of the MMDB files at `geo.urls`, in `geo/` of the data directory.
//!
//! A copy is named by its place in the list, so the former one serves until a new URL has delivered.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use flate2::bufread::MultiGzDecoder;
use starling_base::tasks::spawn_blocking;
use starling_proto::settings::Section;
use starling_rules::geo::Geo;

use super::{
    fetch::{REFRESH_MS_MIN, check_url, fetch},
    settings::{GeoSettings, Opened, modified},
};

const URLS_MAX: usize = 4;
/// The limit on a download, and on its unpacked content.
const BYTES_MAX: usize = 512 << 20;
const TIMEOUT: Duration = Duration::from_secs(600);
const TAR_BLOCK: usize = 512;

starling_proto::settings! {
    /// The keys of `[geo]` that name downloads.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GeoSource {
        /// Each node downloads up to four MMDB files from these URLs, as `.mmdb`, `.mmdb.gz` or `.tar.gz`.
        urls as "geo.urls": Vec<String> = text().try_map(|url| check_url(&url).map(|_| url)).list(),
        /// It does so at this interval.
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

    /// Renews the copy of one URL if it is due, and returns whether it was. An error leaves the former copy.
    #[starling_base::boxed]
    pub async fn download(&self, index: usize, data: &Path) -> Result<bool, String> {
        let url = &self.urls[index];
        let file = copy(data, index);
        let mark = file.with_extension("source");
        let hash = blake3::hash(url.as_bytes()).to_string();
        let age = fs::metadata(&file).ok().and_then(|file| file.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age < Duration::from_millis(self.refresh_ms))
            && fs::read_to_string(&mark).is_ok_and(|known| known == hash)
        {
            return Ok(false);
        }
        let body =
            tokio::time::timeout(TIMEOUT, fetch(url, BYTES_MAX)).await.map_err(|_| "it takes too long")??;
        let stored = spawn_blocking(move || {
            // A cancelled download may still be writing.
            static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
            let _turn = TURN.lock();
            let new = file.with_extension("new");
            let stored =
                store(body, &new).and_then(|()| fs::rename(&new, &file)).and_then(|()| fs::write(mark, hash));
            stored.inspect_err(|_| drop(fs::remove_file(new)))
        });
        stored.await.map_err(|error| error.to_string())?.map(|()| true).map_err(|error| error.to_string())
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

fn copy(data: &Path, index: usize) -> PathBuf {
    data.join(format!("geo/{index}.mmdb"))
}

fn store(body: Vec<u8>, path: &Path) -> io::Result<()> {
    fs::create_dir_all(path.with_file_name(""))?;
    let mut file = File::create(path)?;
    if body.starts_with(&[0x1f, 0x8b]) {
        unpack(BufReader::new(MultiGzDecoder::new(&body[..]).take(BYTES_MAX as u64)), &mut file)?;
    } else {
        unpack(&body[..], &mut file)?;
    }
    drop(body);
    file.sync_all()?;
    Geo::open(&[path]).map(drop).map_err(|_| io::Error::other("it sends no MMDB file of at most 512 MiB"))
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
