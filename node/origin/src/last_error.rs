//! An origin's last error, for the log and the status API.

use super::error::FetchError;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;
use tracing::warn;

/// The minimum interval between log lines for a failing origin.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The last failure, until a request is answered.
#[derive(Default)]
pub(super) struct LastError {
    state: Mutex<State>,
    /// It spares most responses the lock, and is written only under it.
    has_cause: AtomicBool,
}

#[derive(Default)]
struct State {
    cause: Option<Arc<str>>,
    logged_at: Option<Instant>,
}

impl LastError {
    /// Records a failure, unless it is the client's fault or only follows from earlier failures.
    pub(super) fn note(&self, error: &FetchError, now: Instant) {
        if error.is_clients_fault() || error.kind == super::FetchErrorKind::CircuitOpen {
            return;
        }
        let cause = error.cause();
        let mut state = self.state.lock();
        if state.logged_at.is_none_or(|logged_at| now - logged_at >= LOG_INTERVAL) {
            state.logged_at = Some(now);
            warn!(origin = %error.origin, cause, "a request to an origin failed");
        }
        state.cause = Some(cause.into());
        self.has_cause.store(true, Relaxed);
    }

    /// Clears the error after a response.
    pub(super) fn over(&self) {
        if self.has_cause.load(Relaxed) {
            let mut state = self.state.lock();
            state.cause = None;
            self.has_cause.store(false, Relaxed);
        }
    }

    /// The cause of the last failure, if nothing was answered since.
    pub(super) fn cause(&self) -> Option<Arc<str>> {
        self.state.lock().cause.clone()
    }
}
