//! Since when something is so.

/// Since when something is so without a pause; by default it is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Since(Option<u64>);

impl Since {
    /// Notes whether it is so now.
    pub fn note(&mut self, is_so: bool, now: u64) {
        self.0 = is_so.then(|| self.0.unwrap_or(now));
    }

    /// Whether it has been so for this long.
    pub fn has_lasted(self, ms: u64, now: u64) -> bool {
        self.0.is_some_and(|since_ms| now.saturating_sub(since_ms) >= ms)
    }
}
