//! The sizes of the queues between the scheduler and the network.
//!
//! The scheduler cannot take back what it has put there, so they should be short. They must also not run dry before the node
//! refills them, and each refill costs CPU. So they hold what the connection sends in a fixed time.

use std::time::Duration;

/// Unsent bytes last for up to this long.
const UNSENT_TIME: Duration = Duration::from_millis(32);
/// The same while a page loads. Slow start makes the window much larger than the link, and a browser finds urgent parts late.
const PAGE_UNSENT_TIME: Duration = Duration::from_millis(8);
const UNSENT_BYTES_MIN: usize = 16 << 10;
const UNSENT_BYTES_MAX: usize = 512 << 10;
const FULL_RECORD_BYTES: usize = 16 << 10;

/// What the congestion control knows of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    pub congestion_window_bytes: u64,
    pub rtt: Duration,
    pub rtt_min: Duration,
}

impl Path {
    /// The bytes that last for this time. They are a power of two, so that they change seldom.
    fn unsent_bytes(&self, time: Duration) -> usize {
        // A near client that is busy acknowledges late, which does not make its link slow.
        let rtt = self.rtt.min(4 * self.rtt_min);
        let bytes = u128::from(self.congestion_window_bytes) * time.as_micros() / rtt.as_micros().max(1);
        1 << bytes.clamp(UNSENT_BYTES_MIN as u128, UNSENT_BYTES_MAX as u128).ilog2()
    }
}

/// The sizes for an HTTP/2 connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpBuffers {
    /// The value of `TCP_NOTSENT_LOWAT`. The kernel asks for more when less than half of it is unsent.
    pub unsent_bytes: usize,
}

impl TcpBuffers {
    /// Before a connection is measured, one batch about fills TCP's first window.
    pub const INITIAL: Self = Self { unsent_bytes: 2 * UNSENT_BYTES_MIN };
    pub const LARGEST: Self = Self { unsent_bytes: UNSENT_BYTES_MAX };

    pub fn of(path: &Path) -> Self {
        Self { unsent_bytes: path.unsent_bytes(UNSENT_TIME) }
    }

    /// The smaller sizes for the first bytes of a connection.
    pub fn for_page(path: &Path) -> Self {
        Self { unsent_bytes: path.unsent_bytes(PAGE_UNSENT_TIME) }
    }

    /// The bytes that are framed for one write.
    pub fn batch_bytes(self) -> usize {
        self.unsent_bytes / 2
    }

    /// The length of TLS records, unless they are full. A client cannot read a record before its end, and the end of a long one
    /// may need the next round trip.
    pub fn short_record_bytes(self) -> Option<usize> {
        let bytes = self.unsent_bytes / 8;
        (bytes < FULL_RECORD_BYTES).then_some(bytes)
    }
}

/// The limit on the unsent and unacknowledged bytes of an HTTP/3 connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuicWindow {
    bytes: u64,
    /// The bytes that were written since the last [`Self::fit`].
    written_bytes: u64,
}

impl QuicWindow {
    pub const INITIAL: Self = Self { bytes: 64 << 10, written_bytes: 0 };
    /// This much of a response's start may exceed the window, which opens only in leaps while packets are lost.
    pub const START_BYTES: u64 = 32 << 10;
    const BYTES_MAX: u64 = 16 << 20;
    /// One step leaves room for the start of a response.
    const SHRINK_BYTES_MAX: u64 = Self::START_BYTES / 2;

    pub fn bytes(self) -> u64 {
        self.bytes
    }

    pub fn count_written(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
    }

    /// Sizes the window for a path, on which the longest response under way has written `response_bytes`.
    pub fn fit(&mut self, path: &Path, response_bytes: u64) {
        // The bytes behind a lost packet stay in the window for a second round trip.
        let for_path = (2 * path.congestion_window_bytes).max(path.unsent_bytes(UNSENT_TIME) as u64);
        // A download also outlasts repeated losses. The parts of a page gain more from a late choice.
        let for_download = response_bytes.min(UNSENT_BYTES_MAX as u64);
        // A window that shrank at once would stay closed to urgent responses, until the excess has left.
        let step = (std::mem::take(&mut self.written_bytes) / 4).min(Self::SHRINK_BYTES_MAX);
        let shrunk = self.bytes.saturating_sub(step);
        self.bytes = for_path.max(for_download).max(shrunk).clamp(Self::INITIAL.bytes, Self::BYTES_MAX);
    }
}
