//! Group commit: one sync for many entries.
//!
//! Raft writes the leader's entries one by one and blocks meanwhile, so a sync for each would cap commits at the disk's
//! sync rate. The leader therefore syncs its entries together, while it already replicates them.
//!
//! Invariant: a commit is not visible before the entry is synced here. Raft counts the leader's unsynced copy towards
//! the majority, so its commit index is withheld from the node's logs and from the members. A power cut thus loses
//! nothing that was acknowledged or applied.

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_base::{channels::seen, tasks::spawn_syncing};
use tokio::{sync::watch, time::Instant};

use super::{disk::Disk, types::LogId};

/// The synced position of the leader's entries, and Raft's commit position.
#[derive(Default)]
pub(super) struct Syncing(watch::Sender<State>, Mutex<Option<LogId>>);

#[derive(Clone, Default)]
struct State {
    written: Option<LogId>,
    synced: Option<LogId>,
    /// When the running sync began.
    since: Option<Instant>,
    /// The error of a failed sync. The disk must then be reopened.
    failure: Option<String>,
}

impl State {
    fn has(&self, entry: LogId) -> bool {
        self.synced == self.written || self.synced >= Some(entry)
    }
}

impl Syncing {
    /// Records the write of `last`, which follows `before`.
    pub fn wrote(&self, before: Option<LogId>, last: LogId) {
        self.0.send_modify(|state| {
            if state.synced == state.written {
                state.synced = before;
            }
            state.written = Some(last);
        });
    }

    /// The entry before `next`, if the same leader has just written it. A leader removes no entry within its term.
    pub fn written_before(&self, next: LogId) -> Option<LogId> {
        self.0
            .borrow()
            .written
            .filter(|last| last.leader_id == next.leader_id && last.index + 1 == next.index)
    }

    /// The part of Raft's commit position that may be published.
    pub fn visible(&self, committed: Option<LogId>) -> Option<LogId> {
        let state = self.0.borrow();
        if state.synced == state.written { committed } else { committed.min(state.synced) }
    }

    /// When the running sync began.
    pub fn since(&self) -> Option<Instant> {
        self.0.borrow().since
    }

    /// Records Raft's commit position.
    pub fn commit(&self, committed: Option<LogId>) {
        *self.1.lock() = committed;
    }

    /// The last entry that may be applied.
    pub fn committed(&self) -> Option<LogId> {
        let committed = *self.1.lock();
        self.visible(committed)
    }

    /// Waits while a sync has taken longer than `limit`. This blocks Raft's next write and its heartbeats, so the
    /// others elect a node with a working disk.
    pub async fn keep_up(&self, limit: Duration) {
        let keeps_up = |state: &State| state.since.is_none_or(|since| since.elapsed() < limit);
        // The sender lives as long as this.
        let _ = seen(&mut self.0.subscribe(), keeps_up).await;
    }

    /// Waits until this entry is synced.
    pub async fn done(&self, entry: LogId) -> io::Result<()> {
        let mut state = self.0.subscribe();
        let response = seen(&mut state, |state| state.has(entry) || state.failure.is_some()).await;
        let failure = response.map_err(io::Error::other)?.failure.clone();
        failure.map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

impl Disk {
    /// Starts a sync unless one is running. A running one repeats until all writes are synced.
    pub fn sync_soon(self: &Arc<Self>) {
        let mut is_idle = false;
        self.syncing.0.send_modify(|state| {
            is_idle = state.since.is_none();
            state.since.get_or_insert_with(Instant::now);
        });
        if is_idle {
            let disk = Arc::clone(self);
            drop(spawn_syncing(move || while disk.sync_written() {}));
        }
    }

    /// Answers whether more was written meanwhile.
    fn sync_written(&self) -> bool {
        let upto = self.syncing.0.borrow().written;
        let synced = self.sync();
        let mut goes_on = false;
        self.syncing.0.send_modify(|state| {
            match synced {
                Ok(()) => state.synced = upto,
                Err(error) => state.failure = Some(error.to_string()),
            }
            goes_on = state.failure.is_none() && state.written != upto;
            state.since = goes_on.then(Instant::now);
        });
        goes_on
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::LeaderId;
    use starling_proto::NodeId;

    use super::*;

    fn at(index: u64) -> LogId {
        LogId { leader_id: LeaderId::new(1, NodeId::from_bytes([1; 32])), index }
    }

    #[test]
    fn no_entry_is_reported_as_committed_before_it_is_synced() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Disk::open(dir.path()).expect("opens");
        let syncing = &disk.syncing;
        assert_eq!(syncing.visible(Some(at(5))), Some(at(5)), "what others wrote is synced");
        syncing.wrote(Some(at(4)), at(5));
        syncing.wrote(Some(at(5)), at(6));
        assert_eq!(syncing.visible(Some(at(6))), Some(at(4)));
        assert_eq!(syncing.visible(Some(at(3))), Some(at(3)));
        assert!(syncing.done(at(4)).now_or_never().is_some());
        assert!(syncing.done(at(5)).now_or_never().is_none());
        assert!(!disk.sync_written(), "that was all");
        assert!(syncing.done(at(6)).now_or_never().is_some_and(|done| done.is_ok()));
        assert_eq!(syncing.visible(Some(at(6))), Some(at(6)));
    }

    #[test]
    fn a_leader_that_cannot_sync_in_time_stops_writing() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Disk::open(dir.path()).expect("opens");
        let (syncing, limit) = (&disk.syncing, Duration::from_secs(3600));
        assert!(syncing.keep_up(Duration::ZERO).now_or_never().is_some(), "nothing is to be synced");
        syncing.0.send_modify(|state| state.since = Some(Instant::now()));
        assert!(syncing.keep_up(limit).now_or_never().is_some(), "it has time");
        let mut late = std::pin::pin!(syncing.keep_up(Duration::ZERO));
        assert!(late.as_mut().now_or_never().is_none());
        assert!(!disk.sync_written(), "that was all");
        assert!(late.now_or_never().is_some());
    }

    #[test]
    fn a_write_that_cannot_be_synced_never_completes() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Disk::open(dir.path()).expect("opens");
        disk.syncing.wrote(None, at(0));
        super::super::tests::faults::break_disk(dir.path());
        assert!(!disk.sync_written());
        assert!(disk.syncing.done(at(0)).now_or_never().is_some_and(|done| done.is_err()));
        assert_eq!(disk.syncing.visible(Some(at(0))), None);
    }
}
