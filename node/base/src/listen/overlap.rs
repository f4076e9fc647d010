//! The time in which a process finishes its responses beside the one that has replaced it.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// Turns the next drain of a listener into an overlap, which lasts until its owner ends it.
#[derive(Clone, Debug, Default)]
pub struct Overlap {
    begun: CancellationToken,
    ended: CancellationToken,
}

impl Overlap {
    /// Call it before the listener is told to stop.
    pub fn begin(&self) {
        self.begun.cancel();
    }

    pub fn has_begun(&self) -> bool {
        self.begun.is_cancelled()
    }

    pub fn end(&self) {
        self.ended.cancel();
    }

    /// Waits until a drain must end. Without an overlap, that is after the `usual` time.
    pub async fn drain_limit(&self, usual: Duration) {
        if self.has_begun() { self.ended.cancelled().await } else { tokio::time::sleep(usual).await }
    }
}
