//! How the requests for a staged definition of a service ended.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use http::StatusCode;
use starling_base::metrics::Counter;

/// A request that has no response head after this time counts as unanswered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A staged change at this node, with the outcomes of its clients' requests.
#[derive(Debug)]
pub struct StagedChange {
    /// It is the same on all nodes, and never used again.
    pub id: String,
    pub since: Instant,
    pub answered: Counter,
    pub client_errors: Counter,
    pub server_errors: Counter,
    /// Cacheable requests that waited too long, or whose client gave up.
    pub unanswered: Counter,
}

impl StagedChange {
    pub fn new(id: String) -> Self {
        let (answered, client_errors, server_errors, unanswered) = Default::default();
        Self { id, since: Instant::now(), answered, client_errors, server_errors, unanswered }
    }

    pub fn count(&self, status: StatusCode) {
        self.answered.increment();
        if status.is_server_error() {
            self.server_errors.increment();
        } else if status.is_client_error() {
            self.client_errors.increment();
        }
    }

    /// Awaits a response. An origin that hangs would otherwise show only when its own timeout ends, or never.
    pub async fn timed<T>(&self, response: impl Future<Output = T>) -> T {
        struct Unanswered<'a>(&'a Counter);

        impl Drop for Unanswered<'_> {
            fn drop(&mut self) {
                self.0.increment();
            }
        }

        let (unanswered, mut response) = (Unanswered(&self.unanswered), pin!(response));
        if let Ok(response) = tokio::time::timeout(ANSWER_TIMEOUT, &mut response).await {
            std::mem::forget(unanswered);
            return response;
        }
        drop(unanswered);
        response.await
    }
}
