//! Tracks how long a condition has held.

/// The start of a condition's current unbroken run; `None` if it is false.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Since(Option<u64>);

impl Since {
    /// Records the condition's current value.
    pub fn note(&mut self, is_so: bool, now: u64) {
        self.0 = is_so.then(|| self.0.unwrap_or(now));
    }

    /// Whether the condition has held for `ms`.
    pub fn has_lasted(self, ms: u64, now: u64) -> bool {
        self.0.is_some_and(|since_ms| now.saturating_sub(since_ms) >= ms)
    }
}
