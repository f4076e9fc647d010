//! How many requests a client may cancel as time passes.

use std::time::Duration;

use tokio::time::Instant;

/// A connection may cancel one request in this time without ever reaching its limit.
const EVERY: Duration = Duration::from_millis(10);

pub(crate) struct CancelAllowance {
    since: Instant,
}

impl CancelAllowance {
    pub(crate) fn new() -> Self {
        Self { since: Instant::now() }
    }

    /// The cancellations that time has made up for since the last call.
    pub(crate) fn take(&mut self) -> u32 {
        let earned = u32::try_from(self.since.elapsed().as_millis() / EVERY.as_millis()).unwrap_or(u32::MAX);
        self.since += EVERY * earned;
        earned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frequent_calls_lose_no_time() {
        let (mut allowance, mut earned) = (CancelAllowance::new(), 0);
        for _ in 0..250 {
            tokio::time::advance(Duration::from_millis(4)).await;
            earned += allowance.take();
        }
        assert_eq!(earned, 100);
    }
}
