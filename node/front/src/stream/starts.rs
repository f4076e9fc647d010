//! Lets only a few large responses of a connection start at a time.
//!
//! A stream holds each piece that it has read until the client takes it. A client that opens many streams and reads nothing
//! would thus hold one slice for each, outside every cap.

use std::{sync::OnceLock, time::Duration};

use tokio::sync::{Semaphore, SemaphorePermit};

/// A body counts as large from this length.
pub(super) const LARGE_BYTES: u64 = 64 << 10;
/// A response has started once the client has room for this much of it.
pub(super) const START_BYTES: usize = 16 << 10;
/// A first piece that takes longer comes from afar. Its response gives up its turn, so that it delays no hit.
pub(super) const READ_TIME: Duration = Duration::from_millis(100);
const TURNS: usize = 8;
/// Each urgency of RFC 9218 has its own turns, so that no response waits for a less urgent one.
const URGENCIES: usize = 8;

#[derive(Default)]
pub(crate) struct Starts(OnceLock<Box<[Semaphore; URGENCIES]>>);

impl Starts {
    pub(super) async fn turn(&self, urgency: u8) -> Option<SemaphorePermit<'_>> {
        let turns = self.0.get_or_init(|| Box::new(std::array::from_fn(|_| Semaphore::new(TURNS))));
        turns.get(usize::from(urgency))?.acquire().await.ok()
    }
}
