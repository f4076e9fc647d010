use http::Method;

use super::*;
use crate::cache::{
    NoStoreReason,
    credentials::{from_disk, to_disk},
    policy::TtlOverride,
    testing::{answered, headers, stored, stored_as},
    validate::freshen,
};

const COOKIE: (&str, &str) = ("set-cookie", "sid=alice");
const HTML: (&str, &str) = ("content-type", "Text/HTML; charset=utf-8");
const CSS: (&str, &str) = ("content-type", "text/css");
const MODIFIED: (&str, &str) = ("last-modified", "Wed, 31 Dec 2025 00:00:00 GMT");

fn control(value: &str) -> (&str, &str) {
    ("cache-control", value)
}

/// Regression: one visitor's session cookie was served to the next.
#[test]
fn a_cookie_is_no_part_of_what_is_stored() {
    for said in [
        &[control("public, max-age=60")][..],
        &[control("s-maxage=60")],
        &[("cdn-cache-control", "max-age=60")],
        &[control("max-age=60"), CSS],
        &[control("max-age=60, private=\"set-cookie\""), HTML],
        &[control("no-cache=\"Set-Cookie, Set-Cookie2\""), ("etag", "\"a\"")],
    ] {
        let answer = [&[COOKIE], said].concat();
        let head = stored(&answer).expect("it may be stored");
        assert!(!head.headers.to_map().contains_key("set-cookie"), "{said:?}");
        assert_eq!(fields_of(&head, &headers(&answer)), headers(&[COOKIE]), "{said:?}");
    }
}

#[test]
fn a_response_that_sets_a_cookie_is_shared_only_if_the_origin_allows_it() {
    for said in [
        &[control("max-age=60"), HTML][..],
        &[control("max-age=60")],
        &[("expires", "Thu, 01 Jan 2026 01:00:00 GMT"), ("content-type", "application/problem+json")],
        &[MODIFIED, HTML],
        &[MODIFIED, CSS],
        &[("etag", "\"a\""), HTML],
    ] {
        assert_eq!(stored(&[&[COOKIE], said].concat()), Err(NoStoreReason::SetCookie), "{said:?}");
    }
}

#[test]
fn the_operator_has_the_last_word_on_answers_with_cookies() {
    let line = TtlOverride { ttl_ms: 5_000, ..TtlOverride::default() };
    let of = |set_cookie, answer: &[_]| {
        let policy =
            Policy { store_set_cookie: set_cookie, ttl_override: vec![line.clone()], ..Policy::default() };
        stored_as(200, &[], &[&[COOKIE], answer].concat(), &policy).map(|head| head.lifetime.ms)
    };
    assert_eq!(of(SetCookie::StoreIfExplicit, &[CSS]), Ok(5_000));
    assert_eq!(of(SetCookie::StoreIfExplicit, &[]), Ok(5_000), "it does not say that it is a page");
    assert_eq!(of(SetCookie::StoreIfExplicit, &[HTML]), Err(NoStoreReason::SetCookie), "a log-in page");
    assert_eq!(of(SetCookie::Always, &[HTML]), Ok(5_000));
    assert_eq!(of(SetCookie::Never, &[CSS]), Err(NoStoreReason::SetCookie));
}

#[test]
fn a_304_keeps_its_cookie_to_itself() {
    let old = stored(&[control("max-age=0"), ("etag", "\"a\""), HTML]).expect("it may be stored");
    let answer =
        headers(&[("etag", "\"a\""), COOKIE, ("test", "new"), ("connection", "x-hop"), ("x-hop", "1")]);
    let new = answered(&Method::GET, 304, &HeaderMap::new(), &answer, |fetched| {
        freshen(&old, fetched, &Policy::default()).expect("it is stored as before")
    });
    assert!(!new.headers.to_map().contains_key("set-cookie") && new.headers.to_map().contains_key("test"));
    assert_eq!(fields_of(&new, &answer), headers(&[COOKIE]));
}

#[test]
fn fields_that_describe_the_body_cannot_be_left_out() {
    let answer = [control("max-age=60, no-cache=\"content-encoding\""), ("content-encoding", "gzip")];
    assert_eq!(stored(&answer), Err(NoStoreReason::Private));
}

#[test]
fn documents_and_data_are_made_for_who_asks() {
    for (media_type, page) in [
        ("text/html", Some(true)),
        ("application/xhtml+xml", Some(true)),
        ("application/vnd.api+json; charset=utf-8", Some(true)),
        ("text/plain", Some(false)),
        ("application/dash+xml", Some(false)),
        ("Text/CSS", Some(false)),
        ("application/javascript", Some(false)),
        ("image/svg+xml", Some(false)),
        ("video/mp4", Some(false)),
        ("", None),
    ] {
        assert_eq!(is_page(&headers(&[("content-type", media_type)])), page, "{media_type}");
    }
    assert_eq!(is_page(&HeaderMap::new()), None);
}

#[test]
fn only_static_types_are_shared_for_a_request_with_a_cookie() {
    for (media_type, is_shared) in [
        ("text/csv", false),
        ("text/plain", false),
        ("application/zip", false),
        ("font/woff2", true),
        ("application/x-mpegURL", true),
    ] {
        let kind = ("content-type", media_type);
        let answer = [kind, control("max-age=60"), ("set-cookie", "a=1")];
        let stored = stored_as(200, &[("cookie", "sid=alice")], &answer, &Policy::default());
        assert_eq!(stored.is_ok(), is_shared, "{answer:?}");
    }
}

/// Alice's page, which said nothing of caching, was a hit for the next visitor for a tenth of its age.
#[test]
fn a_response_to_credentials_has_no_heuristic_lifetime() {
    let asked = |fields: &[_], answer: &[_]| stored_as(200, fields, answer, &Policy::default());
    let cookie = ("cookie", "sid=alice");
    let etag = ("etag", "\"a\"");
    for control in ["max-age=0", "no-cache", "max-age=60, no-cache"].map(control) {
        // A date tells when the page changed, and not for whom it was made.
        assert_eq!(asked(&[cookie], &[MODIFIED, HTML, control]), Err(NoStoreReason::Cookie), "{control:?}");
    }
    for (field, kind) in [(cookie, HTML), (cookie, CSS), (("x-api-key", "alice"), CSS)] {
        assert_eq!(asked(&[field], &[MODIFIED, kind, etag]), Err(NoStoreReason::Cookie));
    }
    for answer in
        [&[CSS, etag, control("stale-if-error=60")][..], &[HTML, etag], &[HTML, etag, control("max-age=0")]]
    {
        let head = asked(&[cookie], answer).expect("it may be stored");
        assert_eq!((head.lifetime.ms, head.rules.no_cache), (0, true), "{answer:?}: others ask the origin");
    }
    for (fields, answer) in [
        (&[cookie][..], &[MODIFIED, CSS, ("vary", "cookie")][..]),
        (&[("sec-fetch-dest", "document")], &[MODIFIED, HTML]),
        (&[cookie], &[HTML, control("max-age=60")]),
    ] {
        let head = asked(fields, answer).expect("it may be stored");
        assert!(head.lifetime.ms > 0 && !head.rules.no_cache, "{answer:?}");
    }
}

#[test]
fn a_304_for_credentials_renews_no_heuristic_lifetime() {
    let old = stored(&[MODIFIED, HTML, ("etag", "\"a\"")]).expect("it may be stored");
    let request = headers(&[("cookie", "sid=alice")]);
    let answer = headers(&[("etag", "\"a\"")]);
    let new =
        answered(&Method::GET, 304, &request, &answer, |fetched| freshen(&old, fetched, &Policy::default()));
    assert_eq!(new, Err(NoStoreReason::Cookie));
}

#[test]
fn only_the_guesses_of_earlier_releases_need_a_confirmation() {
    for (answer, is_guess) in [(MODIFIED, true), (control("max-age=60"), false)] {
        let head = stored(&[answer]).expect("it may be stored");
        assert_eq!(from_disk(to_disk(&head).into_owned()), head);
        assert_eq!(from_disk(head).rules.no_cache, is_guess);
    }
}

#[test]
fn a_default_for_some_statuses_gives_way_only_to_the_origin() {
    let line = TtlOverride { ttl_ms: 50_000, statuses: vec![200, 302], ..TtlOverride::default() };
    let policy = Policy { ttl_defaults: vec![line], ..Policy::default() };
    let of = |status, answer: &[_]| {
        stored_as(status, &[("cookie", "a=1")], answer, &policy).ok().map(|head| head.lifetime.ms)
    };
    assert_eq!([of(200, &[MODIFIED]), of(302, &[]), of(404, &[])], [Some(50_000), Some(50_000), None]);
    assert_eq!([of(200, &[control("max-age=1")]), of(200, &[("pragma", "no-cache")])], [Some(1_000), None]);
}
