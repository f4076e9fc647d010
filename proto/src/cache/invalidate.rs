//! Invalidation by unsafe requests (RFC 9111 section 4.4, RFC 9875 section 3).

use http::{
    HeaderName, Method, StatusCode,
    header::{CONTENT_LOCATION, LOCATION},
};

use super::{fields::CACHE_GROUP_INVALIDATION, locations, packed::Lines, tags};

/// Methods that are safe beside those of RFC 9110 section 9.2.1, by the IANA registry.
const SAFE_EXTENSIONS: [&str; 4] = ["PROPFIND", "QUERY", "REPORT", "SEARCH"];

/// Next.js names the target of a server action's redirect in this field, and sends no `Location` to its own router.
static X_ACTION_REDIRECT: HeaderName = HeaderName::from_static("x-action-redirect");
/// What WebDAV's `COPY` and `MOVE` write to (RFC 4918 section 10.3).
static DESTINATION: HeaderName = HeaderName::from_static("destination");

/// The paths with queries, on this host, whose stored responses an answer makes invalid: its own, and those
/// that `Location`, `Content-Location` and `X-Action-Redirect` name. None when the method is safe or the answer is an error.
pub fn targets(
    method: &Method,
    status: StatusCode,
    host: &str,
    path_and_query: &str,
    response_headers: &impl Lines,
) -> Vec<String> {
    if !changes_things(method, status) {
        return Vec::new();
    }
    let mut targets = vec![path_and_query.to_owned()];
    let [location, content_location] = &[LOCATION, CONTENT_LOCATION];
    let named = [
        response_headers.first(location),
        response_headers.first(content_location),
        response_headers.first(&X_ACTION_REDIRECT).map(without_redirect_type),
    ];
    for reference in named.into_iter().flatten() {
        let target = locations::resolve(host, path_and_query, reference);
        targets.extend(target.filter(|target| !targets.contains(target)));
    }
    targets
}

/// Next.js appends how the redirect enters the browser's history.
fn without_redirect_type(value: &[u8]) -> &[u8] {
    value.strip_suffix(b";push").or_else(|| value.strip_suffix(b";replace")).unwrap_or(value)
}

/// The path with query, on this host, that a `COPY` or `MOVE` writes to. Only a 201 names it in the response.
#[doc(hidden)]
pub fn destination(
    method: &Method,
    host: &str,
    path_and_query: &str,
    request_headers: &impl Lines,
) -> Option<String> {
    if !matches!(method.as_str(), "COPY" | "MOVE") {
        return None;
    }
    locations::resolve(host, path_and_query, request_headers.first(&DESTINATION)?)
}

/// The groups, which are tags, whose stored responses of this host an answer makes invalid.
pub fn groups(method: &Method, status: StatusCode, response_headers: &impl Lines) -> Vec<String> {
    if !changes_things(method, status) {
        return Vec::new();
    }
    tags::groups_of(response_headers, &CACHE_GROUP_INVALIDATION)
}

/// Whether the method is unsafe or unknown and the answer is no error.
fn changes_things(method: &Method, status: StatusCode) -> bool {
    let is_safe = method.is_safe() || SAFE_EXTENSIONS.contains(&method.as_str());
    !is_safe && (status.is_success() || status.is_redirection())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::testing::headers;

    fn invalidated_by(method: &str, status: u16, response: &[(&str, &str)]) -> Vec<String> {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        targets(&method, StatusCode::from_u16(status).expect("a status"), "h", "/a/b?c", &headers(response))
    }

    #[test]
    fn unsafe_and_unknown_methods_invalidate_their_url() {
        for method in ["POST", "PUT", "DELETE", "PATCH", "M-SEARCH"] {
            assert_eq!(invalidated_by(method, 200, &[]), ["/a/b?c"], "{method}");
            assert_eq!(invalidated_by(method, 303, &[]), ["/a/b?c"], "{method}");
        }
        for method in ["GET", "HEAD", "OPTIONS", "TRACE", "PROPFIND"] {
            assert!(invalidated_by(method, 200, &[]).is_empty(), "{method}");
        }
    }

    #[test]
    fn a_failed_request_invalidates_nothing() {
        assert!(invalidated_by("POST", 500, &[]).is_empty());
        assert!(invalidated_by("M-SEARCH", 404, &[("location", "/x")]).is_empty());
    }

    #[test]
    fn locations_count_on_the_same_host_only() {
        let response = [("location", "x"), ("content-location", "http://h/y")];
        assert_eq!(invalidated_by("POST", 201, &response), ["/a/b?c", "/a/x", "/y"]);
        let response = [("location", "http://other/x"), ("content-location", "//other/y")];
        assert_eq!(invalidated_by("POST", 201, &response), ["/a/b?c"]);
        assert_eq!(invalidated_by("POST", 200, &[("content-location", "")]), ["/a/b?c"]);
    }

    #[test]
    fn the_redirect_of_a_server_action_counts() {
        for value in ["/x", "/x;push", "/x;replace", "https://h/x#top;push"] {
            assert_eq!(invalidated_by("POST", 303, &[("x-action-redirect", value)]), ["/a/b?c", "/x"]);
        }
    }

    #[test]
    fn only_copy_and_move_have_a_destination() {
        let of = |method: &str, value| {
            destination(&method.parse().expect("a method"), "h", "/a", &headers(&[("destination", value)]))
        };
        assert_eq!(of("MOVE", "https://h/b").as_deref(), Some("/b"));
        assert_eq!(of("COPY", "http://other/b"), None);
        assert_eq!(of("POST", "/b"), None);
    }

    #[test]
    fn groups_need_an_unsafe_method_too() {
        let response = headers(&[("cache-group-invalidation", "\"a\", \"b\"")]);
        assert_eq!(groups(&Method::POST, StatusCode::OK, &response), ["a", "b"]);
        assert!(groups(&Method::GET, StatusCode::OK, &response).is_empty());
        assert!(groups(&Method::POST, StatusCode::BAD_GATEWAY, &response).is_empty());
    }
}
