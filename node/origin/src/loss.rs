//! Notices that the path from an origin keeps losing packets. The receiver sees a loss as segments that arrive behind a gap.

use starling_base::tcp;

/// The kernel is asked after so many bytes. The last 32 of these stretches count.
const STRETCH_BYTES: u64 = 64 << 10;
/// One loss can show in two stretches, and says nothing about a path.
const LOSSY_STRETCHES_MIN: u32 = 3;

/// The recent losses of one connection.
#[derive(Default)]
pub(super) struct Losses {
    /// The connection's received bytes at the start of this stretch.
    looked_at_bytes: u64,
    received_out_of_order: u32,
    /// One bit for each stretch, which is set if it had a gap.
    stretches: u32,
}

impl Losses {
    /// Notes that the connection has received so many bytes in all. At the end of a stretch, it returns whether the path loses packets.
    pub(super) fn look(&mut self, bytes: u64, info: impl FnOnce() -> Option<tcp::Info>) -> Option<bool> {
        if bytes.saturating_sub(self.looked_at_bytes) < STRETCH_BYTES {
            return None;
        }
        let Some(info) = info().filter(|info| !info.is_near()) else {
            // The kernel is not asked again.
            self.looked_at_bytes = u64::MAX;
            return None;
        };
        let has_gap = info.received_out_of_order != self.received_out_of_order;
        (self.looked_at_bytes, self.received_out_of_order) = (bytes, info.received_out_of_order);
        self.stretches = self.stretches << 1 | u32::from(has_gap);
        Some(self.stretches.count_ones() >= LOSSY_STRETCHES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Whether a download with a gap in these stretches ever counts as lossy.
    fn is_lossy(round_trip_ms: u64, gaps: &[u64]) -> bool {
        let (mut losses, mut info) = (Losses::default(), tcp::Info::default());
        info.rtt_min = Duration::from_millis(round_trip_ms);
        (1..200).any(|stretch| {
            info.received_out_of_order += 20 * u32::from(gaps.contains(&stretch));
            losses.look(stretch * STRETCH_BYTES, || Some(info)) == Some(true)
        })
    }

    #[test]
    fn only_repeated_losses_on_a_long_path_count() {
        assert!(is_lossy(100, &[5, 20, 36]));
        assert!(!is_lossy(100, &[5, 6, 50, 100, 150]));
        assert!(!is_lossy(1, &[5, 20, 36]));
    }
}
