//! The hours of the day in which a plan may run.

use std::{str::FromStr, time::Duration};

const DAY_MS: u64 = 86_400_000;

/// A daily span of time. It may cross midnight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// Since midnight UTC.
    opens_ms: u64,
    length_ms: u64,
}

impl Window {
    pub fn length(self) -> Duration {
        Duration::from_millis(self.length_ms)
    }

    /// The time until the window is open, and how long it then stays open.
    pub fn next(self, now_ms: u64) -> (Duration, Duration) {
        let since_ms = (now_ms + DAY_MS - self.opens_ms) % DAY_MS;
        if since_ms < self.length_ms {
            (Duration::ZERO, Duration::from_millis(self.length_ms - since_ms))
        } else {
            (Duration::from_millis(DAY_MS - since_ms), self.length())
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (from, rest) = text.split_once(['-', '–'])?;
        let (to, zone) = rest.split_at(rest.find(['+', '-', 'Z']).unwrap_or(rest.len()));
        let to_utc_ms = match zone.split_at_checked(1) {
            None | Some(("Z", "")) => 0,
            Some(("+", offset)) => DAY_MS - time_of_day_ms(offset)?,
            Some(("-", offset)) => time_of_day_ms(offset)?,
            Some(_) => return None,
        };
        let from = time_of_day_ms(from)?;
        let to = time_of_day_ms(to)?;
        let length_ms = if to >= from { to - from } else { to + DAY_MS - from };
        (length_ms > 0).then_some(Self { opens_ms: (from + to_utc_ms) % DAY_MS, length_ms })
    }
}

impl FromStr for Window {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("give two different times, such as 02:00-06:00 (UTC) or 23:00-05:00+01:00")
    }
}

/// `HH`, `HH:MM` or `HH:MM:SS`, up to `24:00`.
fn time_of_day_ms(text: &str) -> Option<u64> {
    let mut total = 0;
    for (part, unit_ms) in text.trim().splitn(3, ':').zip([3_600_000, 60_000, 1000]) {
        total += unit_ms * part.parse::<u64>().ok().filter(|number| *number < 60)?;
    }
    (total <= DAY_MS).then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_awaited_or_its_rest_is_used() {
        for (text, hour, expected) in [
            ("02:00-06:00", 1, (1, 4)),
            ("02:00-06:00", 2, (0, 4)),
            ("02:00-06:00", 6, (20, 4)),
            ("23:00-05:00Z", 3, (0, 2)),
            ("02:00-06:00+03:00", 22, (1, 4)),
            ("2-6-05:00", 8, (0, 3)),
            ("00:00-24:00", 9, (0, 15)),
        ] {
            let (wait, open) = Window::parse(text).unwrap().next(9 * DAY_MS + hour * 3_600_000);
            assert_eq!((wait.as_secs() / 3600, open.as_secs() / 3600), expected, "{text} at {hour}");
        }
        for text in ["", "02:00", "02:00-02:00", "02:60-03:00", "01:00-25:00", "1-2+", "1-2Zulu"] {
            assert!(Window::parse(text).is_none(), "{text}");
        }
    }
}
