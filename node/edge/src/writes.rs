//! Lets a busy thread prepare the heads of several forwarded requests, and then write them one after another.
//!
//! The node's code and the kernel's then evict each other from the CPU's caches less often, and a receiver on this machine is
//! woken once for many messages.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// A thread is busy while its writes are closer together than this.
const BUSY_GAP: Duration = Duration::from_micros(100);

thread_local! {
    static LAST: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets the other tasks that are ready go first, if the thread is busy. Call it right before a write.
pub async fn line_up() {
    let now = Instant::now();
    if LAST.replace(Some(now)).is_some_and(|last| now - last < BUSY_GAP) {
        tokio::task::yield_now().await;
    }
}
