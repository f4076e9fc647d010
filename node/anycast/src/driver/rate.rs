//! A node's request rate.

/// Requests per second, from a monotonic counter, over at least one second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rate {
    before: Option<(u64, u64)>,
    per_s: u64,
}

impl Rate {
    pub fn per_s(&mut self, total: u64, now: u64) -> u64 {
        match self.before {
            Some((_, at)) if now.saturating_sub(at) < 1_000 => {}
            before => {
                if let Some((last, at)) = before {
                    // Rounded up: one request in ten seconds is traffic.
                    self.per_s = total.saturating_sub(last).saturating_mul(1_000).div_ceil(now - at);
                } else {
                    // Nothing is known yet, which is not the same as no traffic.
                    self.per_s = total;
                }
                self.before = Some((total, now));
            }
        }
        self.per_s
    }
}
