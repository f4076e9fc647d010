//! The readers that cannot do without a slice, because nothing can fetch it again. Eviction rewrites what they have yet to read.

use std::{
    collections::HashSet,
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use starling_base::per_core::PerCore;

use crate::{Body, record::SliceRecord};

/// Its reader holds it.
#[derive(Debug)]
pub(crate) struct Download {
    body: Body,
    position: AtomicU64,
    end: u64,
}

impl Download {
    pub fn advance_to(&self, position: u64) {
        self.position.store(position, Relaxed);
    }

    /// The slices on disk that it has yet to read.
    fn unread(&self) -> Vec<SliceRecord> {
        self.body.slices_on_disk(self.position.load(Relaxed)..self.end)
    }
}

pub(crate) struct Downloads(PerCore<Mutex<Vec<Weak<Download>>>>);

impl Downloads {
    pub fn new() -> Self {
        Self(PerCore::new(Mutex::default))
    }

    pub fn begin(&self, body: Body, range: Range<u64>) -> Arc<Download> {
        let download = Arc::new(Download { body, position: range.start.into(), end: range.end });
        let mut downloads = self.0.local().lock();
        if downloads.len() == downloads.capacity() {
            downloads.retain(|download| download.strong_count() > 0);
            // The next sweep is then as many downloads away as it has to visit.
            let running = downloads.len();
            downloads.reserve(running);
        }
        downloads.push(Arc::downgrade(&download));
        download
    }

    /// What the spared downloads have yet to read in a segment. It spares those that are nearest to their ends, as far as their
    /// unread slices in all segments fit into `bytes_max`.
    pub fn spared_in(&self, segment: u32, bytes_max: u64) -> Vec<(Body, Vec<SliceRecord>)> {
        let all = self.0.iter().flat_map(|downloads| downloads.lock().clone());
        let mut running: Vec<_> = all.filter_map(|download| download.upgrade()).collect();
        // The lists of all downloads together could be huge, so none is kept here.
        running.sort_by_cached_key(|download| bytes_of(&download.unread()));
        let (mut spared, mut places, mut bytes) = (Vec::new(), HashSet::new(), 0);
        for download in running {
            let unread = download.unread();
            // Readers of overlapping ranges share slices.
            bytes += bytes_of(unread.iter().filter(|slice| places.insert(slice.place)));
            if bytes > bytes_max {
                break;
            }
            let in_segment = unread.iter().filter(|slice| slice.place.segment == segment);
            spared.push((download.body.clone(), in_segment.copied().collect()));
        }
        spared
    }
}

fn bytes_of<'a>(slices: impl IntoIterator<Item = &'a SliceRecord>) -> u64 {
    slices.into_iter().map(|slice| u64::from(slice.len)).sum()
}
