//! The readers that cannot do without a slice, because nothing can fetch it again. Eviction rewrites what they have yet to read.

use std::{
    collections::HashMap,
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
    pub body: Body,
    position: AtomicU64,
    end: u64,
}

impl Download {
    pub fn advance_to(&self, position: u64) {
        self.position.store(position, Relaxed);
    }

    /// The slices on disk that it has yet to read.
    pub fn unread(&self) -> Vec<SliceRecord> {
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

    /// Those that are nearest to their ends, as far as their unread slices fit into `bytes_max`.
    pub fn within(&self, bytes_max: u64) -> Vec<Arc<Download>> {
        let measure = |download: Arc<Download>| {
            (download.unread().iter().map(|slice| u64::from(slice.len)).sum::<u64>(), download)
        };
        let all = self.0.iter().flat_map(|downloads| downloads.lock().clone());
        let mut running: Vec<_> = all.filter_map(|download| download.upgrade()).map(measure).collect();
        running.sort_by_key(|(bytes, _)| *bytes);
        // The readers of one body share its slices.
        let (mut bytes_of_body, mut total) = (HashMap::new(), 0);
        let fitting = running.into_iter().map_while(|(bytes, download)| {
            total += bytes - bytes_of_body.insert(download.body.id(), bytes).unwrap_or(0);
            (total <= bytes_max).then_some(download)
        });
        fitting.collect()
    }
}
