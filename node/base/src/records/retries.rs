//! The pauses of an edit that other changes of its record overtake.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::EditError;

const TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE_MS_MAX: u64 = 160;

pub struct Retries {
    deadline: Instant,
    pause_ms: u64,
}

impl Retries {
    pub fn start() -> Self {
        Self { deadline: Instant::now() + TIMEOUT, pause_ms: 10 }
    }

    /// Returns when the edit should begin again from the current catalog, or gives the error back.
    pub async fn after(&mut self, error: EditError) -> Result<(), EditError> {
        if !matches!(error, EditError::Stale(_)) || Instant::now() >= self.deadline {
            return Err(error);
        }
        sleep(Duration::from_millis(rand::random_range(1..=self.pause_ms))).await;
        self.pause_ms = PAUSE_MS_MAX.min(2 * self.pause_ms);
        Ok(())
    }
}
