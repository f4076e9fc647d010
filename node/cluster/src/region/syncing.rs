//! Group commit: one sync for all entries that were written during the sync before it.
//!
//! Raft goes on meanwhile, so a slow disk delays no heartbeat. It counts a node's copy of an entry only after the sync.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use starling_base::tasks::spawn_syncing;
use tokio::time::Instant;

use super::disk::Disk;

#[derive(Default)]
pub(super) struct Syncing(Mutex<State>);

#[derive(Default)]
struct State {
    /// Those who wait for the next sync, in the order of their writes.
    waiting: Vec<Box<dyn FnOnce(io::Result<()>) + Send>>,
    /// When the running sync began.
    since: Option<Instant>,
    /// The error of a failed sync. A later one would not write the lost pages again, so the disk must be reopened.
    failure: Option<String>,
}

impl Syncing {
    /// When the running sync began.
    pub fn since(&self) -> Option<Instant> {
        self.0.lock().since
    }
}

impl Disk {
    /// Calls `done` once all that was written so far is synced.
    pub fn after_sync(self: &Arc<Self>, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let mut state = self.syncing.0.lock();
        state.waiting.push(Box::new(done));
        if state.since.is_none() {
            self.begin_sync(&mut state);
        }
    }

    fn begin_sync(self: &Arc<Self>, state: &mut State) {
        state.since = Some(Instant::now());
        let (disk, waiting, failure) =
            (Arc::clone(self), std::mem::take(&mut state.waiting), state.failure.clone());
        drop(spawn_syncing(move || {
            let failure = failure.or_else(|| disk.sync().err().map(|error| error.to_string()));
            for done in waiting {
                done(failure.clone().map_or(Ok(()), |why| Err(io::Error::other(why))));
            }
            let mut state = disk.syncing.0.lock();
            (state.since, state.failure) = (None, failure);
            if !state.waiting.is_empty() {
                disk.begin_sync(&mut state);
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::{super::tests::faults, *};

    async fn synced(disk: &Arc<Disk>, writes: usize) -> Vec<(usize, bool)> {
        let (sender, mut told) = mpsc::channel(writes);
        for number in 0..writes {
            let sender = sender.clone();
            disk.after_sync(move |done| sender.try_send((number, done.is_ok())).expect("it has room"));
        }
        let mut all = Vec::new();
        while all.len() < writes {
            all.extend(told.recv().await);
        }
        all
    }

    #[tokio::test]
    async fn all_writers_learn_of_their_sync_in_order() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Arc::new(Disk::open(dir.path()).expect("opens"));
        assert_eq!(synced(&disk, 200).await, Vec::from_iter((0..200).map(|number| (number, true))));
    }

    #[tokio::test]
    async fn no_write_completes_after_a_sync_has_failed() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Arc::new(Disk::open(dir.path()).expect("opens"));
        faults::break_disk(dir.path());
        assert_eq!(synced(&disk, 1).await, [(0, false)]);
        faults::heal_disk(dir.path());
        assert_eq!(synced(&disk, 1).await, [(0, false)]);
    }
}
