//! The common parts of request signatures: HMAC-SHA256 and a check of the timestamp.

use aws_lc_rs::{constant_time, hmac};
use chrono::NaiveDate;
use http::{HeaderMap, StatusCode};

use super::ApiError;

/// The largest difference between a signature's timestamp and the node's clock.
pub(super) const SKEW_MS_MAX: u64 = 5 * 60 * 1000;

pub(super) fn hmac(key: &[u8], text: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text)
}

/// Compares in constant time, so that the timing reveals nothing about the signature.
pub(super) fn is_same(ours: &str, theirs: &str) -> bool {
    constant_time::verify_slices_are_equal(ours.as_bytes(), theirs.as_bytes()).is_ok()
}

/// The error for a signature that cannot be checked.
pub(super) fn unsigned(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, "unsigned", message)
}

/// The one value of a field, as text.
pub(super) fn field<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let (value, None) = (values.next()?.to_str().ok()?, values.next()) else { return None };
    Some(value)
}

/// Fails unless a timestamp such as `20261218T213538Z` or `20261218T21:35:38+0000` is within the allowed skew.
pub(super) fn demand_near(time: &str, now_ms: u64) -> Result<(), ApiError> {
    let at_ms =
        unix_s(time).ok_or_else(|| unsigned(format!("{time:?} is not a valid signature timestamp")))? * 1000;
    if at_ms.abs_diff(now_ms) <= SKEW_MS_MAX {
        return Ok(());
    }
    let message = format!("the signature is dated {time}, more than five minutes from the time of this node");
    Err(ApiError::new(StatusCode::UNAUTHORIZED, "signature", message))
}

pub(super) fn unix_s(time: &str) -> Option<u64> {
    let (date, of_day) = time.split_once('T')?;
    let of_day = of_day.strip_suffix('Z').or_else(|| of_day.strip_suffix("+0000"))?.replace(':', "");
    let number = |text: &str, from: usize, to: usize| {
        let digits = text.get(from..to)?;
        digits.bytes().all(|digit| digit.is_ascii_digit()).then(|| digits.parse::<u32>().ok())?
    };
    if date.len() != 8 || of_day.len() != 6 {
        return None;
    }
    let (year, month, day) = (number(date, 0, 4)?, number(date, 4, 6)?, number(date, 6, 8)?);
    let (hours, minutes, seconds) = (number(&of_day, 0, 2)?, number(&of_day, 2, 4)?, number(&of_day, 4, 6)?);
    let date = NaiveDate::from_ymd_opt(year.try_into().ok()?, month, day)?;
    date.and_hms_opt(hours, minutes, seconds)?.and_utc().timestamp().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_both_forms_are_read() {
        assert_eq!(unix_s("19700101T000000Z"), Some(0));
        assert_eq!(unix_s("20240229T235959Z"), Some(1_709_251_199));
        assert_eq!(unix_s("20261218T213538Z"), Some(1_797_629_738));
        assert_eq!(unix_s("20261218T21:35:38+0000"), Some(1_797_629_738));
        for wrong in
            ["", "T", "20261218T213538", "20261318T213538Z", "2026121\u{e9}T213538Z", "+0261218T213538Z"]
        {
            assert_eq!(unix_s(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_signature_is_worth_something_for_five_minutes() {
        let at_ms = 1_797_629_738_000;
        for (now_ms, is_near) in [
            (at_ms, true),
            (at_ms + SKEW_MS_MAX, true),
            (at_ms - SKEW_MS_MAX, true),
            (at_ms + SKEW_MS_MAX + 1, false),
            (at_ms - SKEW_MS_MAX - 1, false),
        ] {
            assert_eq!(demand_near("20261218T213538Z", now_ms).is_ok(), is_near, "{now_ms}");
        }
    }
}
