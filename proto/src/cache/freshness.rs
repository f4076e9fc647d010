//! How old a response is, and how long it is fresh (RFC 9111 section 4.2).

use http::{
    StatusCode,
    header::{CACHE_CONTROL, DATE, EXPIRES, LAST_MODIFIED},
};

use super::{
    Policy,
    directives::{Directives, Source, pragma_no_cache},
    fields,
    head::{Lifetime, LifetimeSource},
    packed::Lines,
    path::{Reading, Readings},
    policy::TtlOverride,
};
use crate::UnixMs;

/// Statuses that an override without a list of statuses covers. A missing file must not stay missing as long as the file
/// would stay.
const OVERRIDE_STATUSES: [u16; 6] = [200, 203, 206, 300, 301, 308];

/// The longest lifetime that is assumed for an error.
const ERROR_GUESS_MAX_MS: u64 = 10_000;

/// `corrected_initial_age` of RFC 9111 section 4.2.3, in milliseconds.
///
/// Both estimates count: the apparent age, by `Date` and our clock, and what `Age` says plus the whole time
/// the answer took. An invalid `Age` says nothing, a missing or malformed `Date` makes no apparent age.
pub fn initial_age_ms(headers: &impl Lines, request_ms: UnixMs, response_ms: UnixMs) -> u64 {
    let apparent_age_ms =
        fields::date(headers, &DATE, response_ms).map_or(0, |date| response_ms.saturating_sub(date));
    let age_value_ms = fields::age_seconds(headers).unwrap_or(0) * 1000;
    let response_delay_ms = response_ms.saturating_sub(request_ms);
    apparent_age_ms.max(age_value_ms.saturating_add(response_delay_ms))
}

/// How long a response is fresh, by the first of: the governing field's `s-maxage`, its `max-age`,
/// `Expires`, a heuristic, the operator's default.
pub fn lifetime(
    status: StatusCode,
    headers: &impl Lines,
    governing: (&Directives, Source),
    response_ms: UnixMs,
    policy: &Policy,
) -> Lifetime {
    let guess_max_ms = if status.as_u16() >= 400 { ERROR_GUESS_MAX_MS } else { u64::MAX };
    let guessed = || implicit(status, headers, governing, response_ms, policy);
    explicit(headers, governing, response_ms)
        .or_else(|| guessed().map(|guess| Lifetime { ms: guess.ms.min(guess_max_ms), ..guess }))
        .unwrap_or(Lifetime { ms: 0, source: LifetimeSource::Unsaid })
}

/// Returns the operator's lifetime override. `is_visitors` means a page that was requested with a cookie.
///
/// Every reading of the path needs an override, and the shortest counts. A lifetime of 0 protects, so one reading is
/// enough for it.
pub fn overridden(status: StatusCode, path: &str, is_visitors: bool, policy: &Policy) -> Option<Lifetime> {
    chosen(status, path, is_visitors, &policy.ttl_override).map(|(lifetime, _)| lifetime)
}

/// The lifetime that these lines give, and whether the line of every reading ignores `no-cache`.
pub(super) fn chosen(
    status: StatusCode,
    path: &str,
    is_visitors: bool,
    lines: &[TtlOverride],
) -> Option<(Lifetime, bool)> {
    let lines = lines.iter().filter(|line| {
        let has_status = match &line.statuses[..] {
            [] => line.ttl_ms == 0 || OVERRIDE_STATUSES.contains(&status.as_u16()),
            statuses => statuses.contains(&status.as_u16()),
        };
        has_status && !(line.spares_visitors && is_visitors)
    });
    lines.clone().next()?;
    let readings = Readings::of(path);
    let line_of = |reading: Reading<'_>| lines.clone().find(|line| reading.starts_with(&line.path_prefix));
    let (mut ms, mut ignores_no_cache) = (u64::MAX, true);
    let mut note = |line: &TtlOverride| {
        ms = ms.min(line.ttl_ms);
        ignores_no_cache &= line.ignore_no_cache;
    };
    if !readings.all(|reading| line_of(reading).map(&mut note).is_some()) {
        ms = readings.any(|reading| line_of(reading).is_some_and(|line| line.ttl_ms == 0)).then_some(0)?;
    }
    Some((Lifetime { ms, source: LifetimeSource::Override }, ignores_no_cache && ms > 0))
}

/// The explicit lifetime (RFC 9111 section 4.2.1). An invalid `Expires` is in the past (section 5.3).
fn explicit(
    headers: &impl Lines,
    (directives, source): (&Directives, Source),
    response_ms: UnixMs,
) -> Option<Lifetime> {
    let (seconds, of_cache_control) = match (directives.s_maxage, directives.max_age) {
        (Some(seconds), _) => (Some(seconds), LifetimeSource::SharedMaxAge),
        (None, seconds) => (seconds, LifetimeSource::MaxAge),
    };
    if let Some(seconds) = seconds {
        let source = match source {
            Source::Targeted => LifetimeSource::Targeted,
            Source::Surrogate => LifetimeSource::Surrogate,
            Source::CacheControl => of_cache_control,
        };
        return Some(Lifetime { ms: seconds * 1000, source });
    }
    if source != Source::CacheControl || !headers.has_field(&EXPIRES) {
        return None;
    }
    let date = fields::date(headers, &DATE, response_ms).unwrap_or(response_ms);
    let expires = fields::date(headers, &EXPIRES, response_ms).unwrap_or(0);
    Some(Lifetime { ms: expires.saturating_sub(date), source: LifetimeSource::Expires })
}

/// The lifetime when the origin gives none (RFC 9111 section 4.2.2).
fn implicit(
    status: StatusCode,
    headers: &impl Lines,
    (directives, source): (&Directives, Source),
    response_ms: UnixMs,
    policy: &Policy,
) -> Option<Lifetime> {
    if !is_heuristically_cacheable(status) && !directives.public {
        return None;
    }
    if is_forbidden_by_pragma(headers, source) {
        return None;
    }
    let date = fields::date(headers, &DATE, response_ms).unwrap_or(response_ms);
    if let Some(modified) = fields::date(headers, &LAST_MODIFIED, response_ms) {
        let ms = (u128::from(date.saturating_sub(modified)) * u128::from(policy.heuristic_percent) / 100)
            .min(u128::from(policy.heuristic_max_ms));
        let ms = u64::try_from(ms).unwrap_or(policy.heuristic_max_ms);
        return Some(Lifetime { ms, source: LifetimeSource::Heuristic });
    }
    (policy.default_ttl_ms > 0)
        .then_some(Lifetime { ms: policy.default_ttl_ms, source: LifetimeSource::Default })
}

/// Shortens a guessed lifetime to a tenth of the file's age, but not below a second. A file that was just written, such as
/// a segment of a live stream, may soon be written again.
pub(super) fn limited_by_age(lifetime_ms: u64, headers: &impl Lines, response_ms: UnixMs) -> u64 {
    let Some(modified) = fields::date(headers, &LAST_MODIFIED, response_ms) else { return lifetime_ms };
    let date = fields::date(headers, &DATE, response_ms).unwrap_or(response_ms);
    lifetime_ms.min((date.saturating_sub(modified) / 10).max(1_000))
}

pub(super) fn is_forbidden_by_pragma(headers: &impl Lines, source: Source) -> bool {
    source == Source::CacheControl && !headers.has_field(&CACHE_CONTROL) && pragma_no_cache(headers)
}

/// Whether the status lets a lifetime be assumed (RFC 9110 section 15.1; 206 is judged as the 200 it is part of).
pub fn is_heuristically_cacheable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200 | 203 | 204 | 300 | 301 | 308 | 404 | 405 | 410 | 414 | 501)
}

#[cfg(test)]
#[path = "freshness_tests.rs"]
mod tests;
