//! Order scheduling, as pure functions without clock or randomness.

use std::{net::IpAddr, ops::Range, time::Duration};

use starling_proto::{Backoff, UnixMs};

/// The pauses after failures. Authorities forget those within an hour or so, and a certificate of six days must not be missed.
const RETRY: Backoff = Backoff::from_millis(60_000, 6 * 3_600_000);
/// The minimum backoff after a rate-limit error.
const LIMITED_PAUSE_MS: u64 = 3_600_000;
/// The delay before the next region orders a due certificate in place of the previous one.
const STAND_IN_MS: u64 = 10 * 60_000;

/// A renewal that the CA wants sooner than this after the last one is reported, and not repeated at once.
pub const RENEWAL_INTERVAL_MIN_MS: u64 = 3_600_000;
/// A [`Budget`] holds the orders of this time.
const BUDGET_MS: u64 = 3 * 3_600_000;

/// The orders that an account may still start, as a token bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    /// Each order costs this much time.
    order_ms: u64,
    /// What has passed since then is saved.
    empty_at: UnixMs,
}

impl Budget {
    pub fn new(orders_per_hour: u64) -> Self {
        Self { order_ms: 3_600_000 / orders_per_hour.max(1), empty_at: 0 }
    }

    pub(super) fn set_rate(&mut self, orders_per_hour: u64) {
        self.order_ms = Self::new(orders_per_hour).order_ms;
    }

    /// Takes one order. Names that have failed leave half of the budget to the others.
    pub fn take(&mut self, has_failed: bool, now: UnixMs) -> bool {
        self.empty_at = self.empty_at.clamp(now.saturating_sub(BUDGET_MS), now);
        let reserve = if has_failed { BUDGET_MS / 2 } else { 0 };
        let has_room = now - self.empty_at >= self.order_ms + reserve;
        self.empty_at += if has_room { self.order_ms } else { 0 };
        has_room
    }

    /// Returns an order that the CA has not counted.
    pub(super) fn refund(&mut self) {
        self.empty_at = self.empty_at.saturating_sub(self.order_ms);
    }

    /// Drops all orders that were saved.
    pub fn exhaust(&mut self, now: UnixMs) {
        self.empty_at = now;
    }
}

/// Whether the host is a single public DNS name, which a CA can validate by connecting to it.
pub fn is_orderable(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    host.contains('.')
        && host.len() <= 253
        && host.split('.').all(is_label)
        && host.parse::<IpAddr>().is_err()
}

/// Whether the host is a single-level wildcard, which only DNS-01 can validate.
pub fn is_wildcard(host: &str) -> bool {
    host.strip_prefix("*.").is_some_and(is_orderable)
}

/// Returns the renewal time: within the CA's window (RFC 9773 section 4.2), or else shortly after two thirds of the
/// lifetime. `point` is jitter from 0 to 1.
pub fn renew_at(valid: &Range<UnixMs>, window: Option<&Range<UnixMs>>, point: f64) -> UnixMs {
    let within = |range: &Range<UnixMs>| {
        let length = range.end.saturating_sub(range.start) as f64;
        range.start.saturating_add((length * point) as u64)
    };
    match window.filter(|window| window.start <= window.end) {
        // The CA's window may extend past expiry.
        Some(window) => within(window).min(valid.end),
        None => {
            let lifetime = valid.end.saturating_sub(valid.start);
            let due = valid.start.saturating_add(lifetime / 3 * 2);
            within(&(due..due.saturating_add(lifetime / 30)))
        }
    }
}

/// Returns the backoff after consecutive failures, with ±20 % jitter from `point`.
pub fn pause(failures: u32, is_limited: bool, point: f64) -> Duration {
    let doubled = RETRY.after_ms(failures.saturating_sub(1));
    let least = if is_limited { doubled.max(LIMITED_PAUSE_MS) } else { doubled };
    Duration::from_millis((least as f64 * (0.8 + 0.4 * point)) as u64)
}

/// Returns the ordering delay for the leader of the region with this rank. The first region orders for all; the next
/// takes over if it has no leader.
pub fn stand_in_after(place: usize) -> Duration {
    Duration::from_millis(STAND_IN_MS.saturating_mul(place as u64))
}

/// Returns deterministic jitter from 0 to 1.
pub fn point_of(name: &str, of: u64) -> f64 {
    let hash = blake3::Hasher::new().update(name.as_bytes()).update(&of.to_le_bytes()).finalize();
    let bytes = hash.as_bytes().first_chunk().expect("it has 32 bytes");
    f64::from(u32::from_le_bytes(*bytes)) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3_600_000;

    #[test]
    fn only_names_of_the_public_dns_are_ordered() {
        for host in ["example.org", "www.example.org", "xn--bcher-kva.example", "a.test"] {
            assert!(is_orderable(host), "{host}");
        }
        for host in
            ["*", "*.example.org", "localhost", "127.0.0.1", "[::1]", "a_b.example.org", "-a.org", "a..b"]
        {
            assert!(!is_orderable(host), "{host}");
            assert_eq!(is_wildcard(host), host == "*.example.org", "{host}");
        }
    }

    #[test]
    fn a_certificate_of_any_lifetime_is_renewed_after_two_thirds_of_it() {
        for days in [6, 47, 90, 398] {
            let valid = 1_000..1_000 + days * DAY;
            let [first, last] = [0.0, 1.0].map(|point| renew_at(&valid, None, point) - 1_000);
            assert_eq!(first, days * DAY / 3 * 2);
            assert!(last > first && last < days * DAY * 3 / 4, "{days}: {last}");
        }
    }

    #[test]
    fn a_renewal_follows_the_window_that_the_authority_suggests() {
        let valid = 0..90 * DAY;
        let window = 10 * DAY..12 * DAY;
        assert_eq!(renew_at(&valid, Some(&window), 0.5), 11 * DAY);
        let late = 89 * DAY..100 * DAY;
        assert_eq!(renew_at(&valid, Some(&late), 1.0), 90 * DAY, "it is not to end before");
    }

    #[test]
    fn a_name_that_fails_rests_longer_each_time_and_never_for_a_day() {
        let minutes = |failures, is_limited| pause(failures, is_limited, 0.5).as_secs() / 60;
        assert_eq!([1, 2, 3, 4, 7].map(|failures| minutes(failures, false)), [1, 2, 4, 8, 64]);
        assert_eq!([9, 10, 1_000].map(|failures| minutes(failures, false)), [256, 360, 360]);
        assert_eq!((minutes(1, true), minutes(8, true)), (60, 128));
        assert!(pause(1, false, 0.0) < pause(1, false, 1.0));
    }

    #[test]
    fn failing_names_leave_half_of_the_budget_to_others() {
        let mut budget = Budget::new(100);
        let mut taken = |has_failed, now| (0..1_000).filter(|_| budget.take(has_failed, now)).count();
        assert_eq!([taken(true, DAY), taken(false, DAY)], [150, 150]);
        assert_eq!([taken(true, DAY + 72_000), taken(false, DAY + 72_000)], [0, 2]);
        assert_eq!(taken(false, 30 * DAY), 300);
    }

    #[test]
    fn a_point_is_steady_and_between_0_and_1() {
        let points: Vec<f64> = (0..100).map(|of| point_of("a.example", of)).collect();
        assert_eq!(points[7], point_of("a.example", 7));
        assert!(points.iter().all(|point| (0.0..=1.0).contains(point)));
        assert!(points.iter().any(|point| *point < 0.2) && points.iter().any(|point| *point > 0.8));
    }
}
