//! Calendar months in UTC.

use std::{fmt, ops::Range, str::FromStr};

use chrono::{DateTime, Datelike, NaiveDate, NaiveTime};
use serde::{Deserialize, Serialize};

/// The daily table has all days of this many months, the current one included.
const MONTHS_KEPT: u32 = 12;

/// The number of months since January of the year 0. As text it is `2027-01`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Month(u32);

impl Month {
    /// The month around a Unix time in seconds.
    pub fn of(time: u64) -> Self {
        let time = DateTime::from_timestamp(time.cast_signed(), 0).unwrap_or_default();
        Self(time.year_ce().1 * 12 + time.month0())
    }

    /// The months whose figures are kept during this one, the latest first.
    pub fn kept(self) -> impl Iterator<Item = Self> {
        (self.oldest_kept().0..=self.0).rev().map(Self)
    }

    pub fn oldest_kept(self) -> Self {
        Self(self.0.saturating_sub(MONTHS_KEPT - 1))
    }

    pub(crate) fn seconds(self) -> Range<u64> {
        self.start()..Self(self.0 + 1).start()
    }

    pub(crate) fn to_be_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    fn start(self) -> u64 {
        let day =
            NaiveDate::from_ymd_opt((self.0 / 12).cast_signed(), self.0 % 12 + 1, 1).unwrap_or_default();
        day.and_time(NaiveTime::MIN).and_utc().timestamp().try_into().unwrap_or(0)
    }
}

impl fmt::Display for Month {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:04}-{:02}", self.0 / 12, self.0 % 12 + 1)
    }
}

impl FromStr for Month {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('-').map(|(year, month)| (year.parse::<u32>(), month.parse::<u32>())) {
            Some((Ok(year @ 1970..=9999), Ok(month @ 1..=12))) => Ok(Self(year * 12 + month - 1)),
            _ => Err(format!("{text:?} is not a month such as 2027-01")),
        }
    }
}
