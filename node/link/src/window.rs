//! The receive window of a QUIC connection that carries one body. It grows with what the reader takes in a round trip.

use std::time::{Duration, Instant};

use quinn::Connection;

pub(super) const WINDOW_MIN: u32 = 512 << 10;
/// 100 ms at 160 MB/s.
pub(super) const WINDOW_MAX: u32 = 16 << 20;

pub(super) struct GrowingWindow {
    connection: Connection,
    bytes: u32,
    /// The bytes read since `since`.
    read: usize,
    since: Instant,
}

impl GrowingWindow {
    pub(super) fn new(connection: Connection) -> Self {
        connection.set_receive_window(WINDOW_MIN.into());
        Self { connection, bytes: WINDOW_MIN, read: 0, since: Instant::now() }
    }

    pub(super) fn count(&mut self, read: usize) {
        self.read += read;
        if self.read >= self.bytes as usize / 2 {
            self.bytes = grown(self.bytes, self.since.elapsed(), self.connection.rtt());
            self.connection.set_receive_window(self.bytes.into());
            (self.read, self.since) = (0, Instant::now());
        }
    }
}

/// The window after half of it was read in `took`.
fn grown(bytes: u32, took: Duration, rtt: Duration) -> u32 {
    if took < 2 * rtt { (2 * bytes).min(WINDOW_MAX) } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_only_as_far_as_the_reader_and_the_path_need() {
        let settled = |bytes_per_ms: u32, rtt_ms| {
            let took = |bytes: u32| Duration::from_millis((bytes / 2 / bytes_per_ms).into());
            (0..20).fold(WINDOW_MIN, |bytes, _| grown(bytes, took(bytes), Duration::from_millis(rtt_ms)))
        };
        assert_eq!([settled(100, 100), settled(10_000, 1)], [WINDOW_MIN; 2]);
        assert_eq!([settled(10_000, 100), settled(1_000_000, 100)], [4 << 20, WINDOW_MAX]);
    }
}
