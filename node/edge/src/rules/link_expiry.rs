//! Ends the lifetime of a response with that of its signed URL.
//!
//! A browser, or a cache in front of this one, does not check the signature. It would serve its copy to everybody who has the link,
//! for as long as the origin allows. The node's own copy keeps the origin's lifetime.

use http::header::{DATE, EXPIRES, LAST_MODIFIED};
use starling_proto::{
    FieldList, UnixMs,
    cache::fields::{age_seconds, date, delta_seconds, format_date, list},
};
use starling_service::rules::has_directive;

/// The fields in which some cache looks for a lifetime.
const CONTROLS: [&str; 3] = ["cache-control", "cdn-cache-control", "surrogate-control"];
const LIFETIMES: [&str; 2] = ["max-age", "s-maxage"];
/// These allow a cache to use a response after its lifetime (RFC 5861).
const STALE_WINDOWS: [&str; 2] = ["stale-while-revalidate", "stale-if-error"];

/// Edits the head so that no cache uses the response after `expires_s`. No lifetime becomes longer.
///
/// | the head has | it gets |
/// | --- | --- |
/// | `max-age`, `s-maxage` | what is left of it, or of the link if that is less |
/// | a window for stale responses | at most what is left of the link after the lifetime |
/// | `Expires` | at most the link's end |
/// | neither `max-age` nor `Expires` | what a cache would guess from `Last-Modified`, within the link's lifetime |
///
/// Some caches ignore `Age`, so the lifetimes count from now, and the response loses its age.
pub fn cap_lifetime(head: &mut FieldList, expires_s: u64, now: UnixMs) {
    // The current second has begun already.
    let link_s = expires_s.saturating_sub(now.div_ceil(1_000));
    let dated = date(&*head, &DATE, now).unwrap_or(now);
    let age_s = age_seconds(&*head).unwrap_or(0).max(now.saturating_sub(dated) / 1_000);

    let has_max_age =
        head.all("cache-control").flat_map(list).any(|one| seconds_of(one, &["max-age"]).is_some());
    let is_guessed = !has_max_age
        && !head.has("expires")
        && !["no-store", "no-cache"].into_iter().any(|directive| has_directive(head, directive));
    if is_guessed {
        // RFC 9111 section 4.2.2.
        let guessed_s =
            date(&*head, &LAST_MODIFIED, now).map_or(0, |modified| dated.saturating_sub(modified) / 10_000);
        head.add("cache-control", format!("max-age={guessed_s}"));
    }

    // A malformed date means that the response has expired.
    let mut expires_in_s = 0;
    if let Some(expires) = date(&*head, &EXPIRES, now) {
        expires_in_s = (expires.saturating_sub(dated) / 1_000).saturating_sub(age_s).min(link_s);
        head.set("expires", format_date(now + expires_in_s * 1_000));
    }
    for name in CONTROLS {
        let directives: Vec<&[u8]> = head.all(name).flat_map(list).collect();
        if directives.is_empty() {
            continue;
        }
        let left_s = |lifetime_s: u64| lifetime_s.saturating_sub(age_s).min(link_s);
        let lifetimes = directives.iter().filter_map(|directive| seconds_of(directive, &LIFETIMES));
        let longest_s = lifetimes.map(|(_, seconds)| left_s(seconds)).fold(expires_in_s, u64::max);
        let cap = |directive: &&[u8]| {
            if let Some((name, seconds)) = seconds_of(directive, &LIFETIMES) {
                format!("{name}={}", left_s(seconds)).into_bytes()
            } else if let Some((name, seconds)) = seconds_of(directive, &STALE_WINDOWS) {
                format!("{name}={}", seconds.min(link_s - longest_s)).into_bytes()
            } else {
                directive.to_vec()
            }
        };
        let capped = directives.iter().map(cap).collect::<Vec<_>>().join(&b", "[..]);
        head.set(name, capped);
    }
    head.remove("age");
    head.set("date", format_date(now));
}

/// The name and the seconds of a directive that has one of these names. A malformed number counts as zero.
fn seconds_of(directive: &[u8], names: &[&'static str]) -> Option<(&'static str, u64)> {
    let mut parts = directive.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
    let written = parts.next()?;
    let name = names.iter().find(|name| written.eq_ignore_ascii_case(name.as_bytes()))?;
    let value = parts.next().unwrap_or_default();
    let unquoted = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
    Some((*name, delta_seconds(unquoted.unwrap_or(value)).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cache_may_use_a_response_after_its_link_has_expired() {
        // The link has 60 seconds left at 08:00:00 on 15 January 2027.
        const NOW_S: u64 = 1_800_000_000;
        for (head, wanted) in [
            (
                "cache-control: public, max-age=31536000, immutable",
                "cache-control: public, max-age=60, immutable",
            ),
            ("cache-control: max-age=30, S-MaxAge=\"900\"|age: 20", "cache-control: max-age=10, s-maxage=60"),
            ("cache-control: max-age=50, stale-if-error=900", "cache-control: max-age=50, stale-if-error=10"),
            (
                "cache-control: no-cache|cdn-cache-control: max-age=900",
                "cache-control: no-cache|cdn-cache-control: max-age=60",
            ),
            ("expires: Sat, 16 Jan 2027 08:00:00 GMT", "expires: Fri, 15 Jan 2027 08:01:00 GMT"),
            ("last-modified: Fri, 15 Jan 2027 07:58:20 GMT", "cache-control: max-age=10"),
            ("last-modified: Thu, 14 Jan 2027 08:00:00 GMT", "cache-control: max-age=60"),
            ("cache-control: public", "cache-control: public, max-age=0"),
            ("cache-control: no-store", "cache-control: no-store"),
        ] {
            let fields = |text: &'static str| {
                text.split('|').filter_map(|line| line.split_once(": ")).collect::<FieldList>()
            };
            let mut capped = fields(head);
            cap_lifetime(&mut capped, NOW_S + 60, NOW_S * 1_000);
            capped.retain(|name| !matches!(name, b"date" | b"last-modified"));
            assert_eq!(capped.to_map(), fields(wanted).to_map(), "{head}");
        }
    }
}
