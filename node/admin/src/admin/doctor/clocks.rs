//! Compares the clocks of nodes by the four times of a call, as NTP does (RFC 5905 section 8).

use starling_api::doctor::Finding;

const WARNING_MS: u64 = 1_000;
/// The status reports a difference from here on.
const FAILURE_MS: u64 = 5_000;

/// A node's clock, against that of the caller.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offset {
    pub ahead_ms: i64,
    /// Half the round trip: the true value differs by at most this much.
    error_ms: u64,
}

impl Offset {
    /// Takes the caller's times of sending and receiving, and the node's times of beginning and ending.
    pub fn of((sent, received): (u64, u64), (began, ended): (u64, u64)) -> Self {
        let since = |later: u64, earlier: u64| later.wrapping_sub(earlier).cast_signed();
        let (there, back) = (since(began, sent), since(ended, received));
        Self { ahead_ms: there.midpoint(back), error_ms: there.abs_diff(back) / 2 }
    }
}

/// Names the nodes that differ from the median, so that it does not matter which node was asked.
pub(super) fn findings(offsets: &[(&str, Offset)]) -> Vec<Finding> {
    let mut sorted = offsets.to_vec();
    sorted.sort_by_key(|(_, offset)| offset.ahead_ms);
    let Some(&(reference, median)) = sorted.get(sorted.len().saturating_sub(1) / 2) else {
        return Vec::new();
    };
    let finding = |(name, offset): &(&str, Offset)| {
        let apart_ms = offset.ahead_ms.abs_diff(median.ahead_ms);
        let certain_ms = apart_ms.saturating_sub(offset.error_ms + median.error_ms);
        let direction = if offset.ahead_ms > median.ahead_ms { "ahead of" } else { "behind" };
        let problem =
            format!("the clock of {name} is {:.1} s {direction} that of {reference}", apart_ms as f64 / 1e3);
        let remedy = "synchronise both machines by NTP, for example with `timedatectl set-ntp true`";
        (certain_ms > WARNING_MS)
            .then(|| Finding::warning("clocks", problem, remedy).failing_if(certain_ms > FAILURE_MS))
    };
    offsets.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_api::doctor::Severity;

    #[test]
    fn the_clock_that_differs_from_most_is_named_and_a_slow_path_is_not() {
        let call = |ahead_ms: u64, there_ms: u64| {
            let began = 10_000 + there_ms + ahead_ms;
            Offset::of((10_000, 10_000 + there_ms + 3_000), (began, began + 3_000))
        };
        let offsets = [
            ("asked", call(0, 0)),
            ("a", call(60_000, 0)),
            ("b", call(60_000, 0)),
            ("slow", call(60_000, 4_000)),
            ("fast", call(62_500, 0)),
        ];
        let found: Vec<_> =
            findings(&offsets).into_iter().map(|found| (found.severity, found.problem)).collect();
        let expected = [
            (Severity::Failure, "the clock of asked is 60.0 s behind that of b".to_owned()),
            (Severity::Warning, "the clock of fast is 2.5 s ahead of that of b".to_owned()),
        ];
        assert_eq!(found, expected);
    }
}
