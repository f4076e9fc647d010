//! Minimum transfer rates for clients.

use std::time::Duration;

use tokio::time::Instant;

use super::settings::Limits;

/// Tracks the transfer rate of one body. Only time spent waiting for the client counts.
#[derive(Debug, Default)]
pub(crate) struct SlowReaderGuard {
    bytes: u64,
    waited: Duration,
    /// The start of the current wait for the client.
    since: Option<Instant>,
}

impl SlowReaderGuard {
    /// The client took or sent `bytes`.
    pub(crate) fn moved(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// Records time spent waiting for the client.
    pub(crate) fn waited(&mut self, time: Duration) {
        self.waited += time;
    }

    /// Starts or continues a wait for the client.
    pub(crate) fn waits(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    /// Whether a wait is going on. It is counted up to now.
    pub(crate) fn still_waits(&mut self) -> bool {
        let Some(since) = &mut self.since else { return false };
        self.waited += std::mem::replace(since, Instant::now()).elapsed();
        true
    }

    /// The client took or sent `bytes`, which ends a wait.
    pub(crate) fn came(&mut self, bytes: usize) {
        self.moved(bytes);
        if let Some(since) = self.since.take() {
            self.waited(since.elapsed());
        }
    }

    /// Whether the client was behind for `write_idle_timeout` and read slower than `write_rate_min` meanwhile.
    pub(crate) fn reads_too_slowly(&self, limits: &Limits) -> bool {
        self.is_behind(limits.write_idle_timeout, limits.write_rate_min)
    }

    /// Whether the client was behind for `body_idle_timeout` and sent slower than `body_rate_min` meanwhile.
    pub(crate) fn sends_too_slowly(&self, limits: &Limits) -> bool {
        self.is_behind(limits.body_idle_timeout, limits.body_rate_min)
    }

    fn is_behind(&self, time_limit: Duration, rate_min: u64) -> bool {
        let due = u128::from(rate_min) * self.waited.as_millis() / 1000;
        self.waited > time_limit && u128::from(self.bytes) < due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_keeps_us_waiting_is_slow() {
        let limits =
            Limits { write_idle_timeout: Duration::from_secs(30), write_rate_min: 1000, ..Limits::default() };
        let mut rate_guard = SlowReaderGuard::default();
        assert!(!rate_guard.reads_too_slowly(&limits));
        rate_guard.waited(Duration::from_secs(30));
        assert!(!rate_guard.reads_too_slowly(&limits), "not behind for longer than the timeout yet");
        rate_guard.waited(Duration::from_secs(10));
        assert!(rate_guard.reads_too_slowly(&limits));
        rate_guard.moved(40_000);
        assert!(!rate_guard.reads_too_slowly(&limits));
    }

    #[test]
    fn a_byte_now_and_then_is_too_slow_for_a_body() {
        let limits = Limits::default();
        let mut rate_guard = SlowReaderGuard::default();
        while !rate_guard.sends_too_slowly(&limits) {
            assert!(rate_guard.waited <= limits.body_idle_timeout);
            rate_guard.waited(Duration::from_secs(5));
            rate_guard.moved(1);
        }
        assert!(rate_guard.waited > limits.body_idle_timeout);
        rate_guard.moved(1 << 20);
        assert!(!rate_guard.sends_too_slowly(&limits));
    }
}
