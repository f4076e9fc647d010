//! One clock for both directions of an exchange that may be quiet for long.

use std::{pin::pin, time::Duration};

/// Awaits a future while it makes progress; `None` after `idle` without any.
pub(crate) async fn while_moving<R>(
    moving: impl Future<Output = R>,
    idle: Duration,
    moved: impl Fn() -> u64,
) -> Option<R> {
    let mut moving = pin!(moving);
    loop {
        let before = moved();
        match tokio::time::timeout(idle, &mut moving).await {
            Ok(ended) => return Some(ended),
            Err(_) if moved() == before => return None,
            Err(_) => {}
        }
    }
}
