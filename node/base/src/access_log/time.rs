//! Times as logs write them.

use std::cell::Cell;

/// The length of `1970-01-01T00:00:00.`.
const SECOND_BYTES: usize = 20;

thread_local! {
    /// The second that this thread wrote last, and its text.
    static LAST: Cell<(u64, [u8; SECOND_BYTES])> = const { Cell::new((0, *b"1970-01-01T00:00:00.")) };
}

/// Appends [`timestamp`]. The date is computed once a second.
pub(super) fn write(ms: u64, out: &mut Vec<u8>) {
    let (second, mut text) = LAST.get();
    if second != ms / 1_000 {
        text.copy_from_slice(&timestamp(ms).as_bytes()[..SECOND_BYTES]);
        LAST.set((ms / 1_000, text));
    }
    out.extend_from_slice(&text);
    out.extend_from_slice(&thousandths(ms));
    out.push(b'Z');
}

/// The last three decimal digits.
pub(super) fn thousandths(number: u64) -> [u8; 3] {
    let rest = (number % 1_000) as u16;
    [b'0' + (rest / 100) as u8, b'0' + (rest / 10 % 10) as u8, b'0' + (rest % 10) as u8]
}

/// Milliseconds since the Unix epoch as RFC 3339 in UTC.
pub fn timestamp(ms: u64) -> String {
    let (days, in_day) = (ms / 86_400_000, ms % 86_400_000);
    let (year, month, day) = civil(days as i64);
    let (hours, minutes, seconds) = (in_day / 3_600_000, in_day / 60_000 % 60, in_day / 1000 % 60);
    format!("{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{:03}Z", ms % 1000)
}

/// The date of a day since 1970-01-01, in the proleptic Gregorian calendar: eras of 400 years that begin in
/// March, so that the leap day is the last of its year.
fn civil(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month, day)
}
