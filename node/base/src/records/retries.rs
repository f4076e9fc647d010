//! The pauses of an edit that other changes of its record overtake.

use std::time::Duration;

use starling_proto::Backoff;
use tokio::time::{Instant, sleep};

use super::EditError;

const TIMEOUT: Duration = Duration::from_secs(8);
const PAUSES: Backoff = Backoff::from_millis(10, 160);

pub struct Retries {
    deadline: Instant,
    backoff: Backoff,
}

impl Retries {
    pub fn start() -> Self {
        Self { deadline: Instant::now() + TIMEOUT, backoff: PAUSES }
    }

    /// Returns when the edit should begin again from the current catalog, or gives the error back.
    pub async fn after(&mut self, error: EditError) -> Result<(), EditError> {
        if !matches!(error, EditError::Stale(_)) || Instant::now() >= self.deadline {
            return Err(error);
        }
        let pause_ms = rand::random_range(1..=self.backoff.advance().as_millis() as u64);
        sleep(Duration::from_millis(pause_ms)).await;
        Ok(())
    }
}
