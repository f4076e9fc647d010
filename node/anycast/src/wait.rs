//! Optional deadlines.

use tokio::time::{Instant, sleep_until};

/// Sleeps until `at`, or forever if it is `None`.
pub(super) async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
