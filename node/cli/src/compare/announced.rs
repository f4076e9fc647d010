//! The differences that a node makes on purpose, and that the report of an import names. None changes a status, or the body of
//! a successful response.

use std::collections::BTreeSet;

use serde::Serialize;
use starling_proto::cache::fields;

use super::{
    differences::{Difference, Kind},
    response::{Response, Source},
};

/// The values of nginx's `$upstream_cache_status`.
const CACHE_RESULTS: [&str; 7] = ["BYPASS", "EXPIRED", "HIT", "MISS", "REVALIDATED", "STALE", "UPDATING"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Announced {
    ErrorPage,
    NoStore,
    Private,
    Vary,
    Expires,
    Location,
    CacheResult,
    Bucket,
}

impl Announced {
    pub fn of(difference: &Difference, old: &Response, new: &Response) -> Option<Self> {
        let is_error_page = new.source != Source::Origin && new.status >= 400;
        let name = match difference.kind {
            Kind::Failure | Kind::Status => return None,
            Kind::Body => return is_error_page.then_some(Self::ErrorPage),
            Kind::MissingHeader | Kind::ChangedHeader | Kind::AddedHeader => &*difference.subject,
        };
        let is_missing = difference.kind == Kind::MissingHeader;
        let [before, after] = [&difference.old, &difference.new].map(|value| items(value));
        let control = items(new.headers.get("cache-control").map_or("", String::as_str));
        let has_lifetime = control
            .iter()
            .any(|item| item.starts_with("max-age=") || matches!(*item, "no-cache" | "no-store"));
        Some(match name {
            // Without these, a visitor cannot log in.
            "www-authenticate" | "set-cookie" => return None,
            "content-type" | "cache-control" if is_error_page => Self::ErrorPage,
            _ if is_missing && is_error_page => Self::ErrorPage,
            "cache-control" if new.source == Source::Node && difference.new == "no-store" => Self::NoStore,
            "cache-control" if after == made_private(&before) => Self::Private,
            "cdn-cache-control" if is_missing && control.contains("private") => Self::Private,
            "vary" if after.is_superset(&before) && !after.contains("*") => Self::Vary,
            "expires" if is_missing && has_lifetime => Self::Expires,
            "location" if old.local_target.is_some() && old.local_target == new.local_target => {
                Self::Location
            }
            _ if name.contains("cache")
                && !is_missing
                && before.union(&after).all(|word| CACHE_RESULTS.contains(word)) =>
            {
                Self::CacheResult
            }
            _ if new.source == Source::Bucket && is_of_bucket(difference) => Self::Bucket,
            _ => return None,
        })
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::ErrorPage => "the node has its own page for an error",
            Self::NoStore => "the node's own response has no-store",
            Self::Private => "the node marks a response as private",
            Self::Vary => "the node names more headers in Vary",
            Self::Expires => "the node states a lifetime without Expires",
            Self::Location => "a redirect within the site does not name the old listener",
            Self::CacheResult => "a header has the result of the node's own cache",
            Self::Bucket => "a bucket has its own validators, lifetimes and charsets",
        }
    }
}

fn items(value: &str) -> BTreeSet<&str> {
    fields::list(value.as_bytes()).filter_map(|item| str::from_utf8(item).ok()).collect()
}

fn made_private<'a>(control: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let for_browsers =
        control.iter().copied().filter(|item| *item != "public" && !item.starts_with("s-maxage="));
    for_browsers.chain(["private"]).collect()
}

fn is_of_bucket(Difference { kind, subject, old, new }: &Difference) -> bool {
    let media_type = |value: &str| {
        value.trim_end_matches("; charset=utf-8").replace("application/javascript", "text/javascript")
    };
    match &**subject {
        "etag" | "last-modified" => true,
        "cache-control" | "cdn-cache-control" | "content-location" => *kind == Kind::AddedHeader,
        "content-type" => media_type(old) == media_type(new),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{differences::between, response::Body},
        *,
    };

    #[test]
    fn a_header_is_announced_only_where_the_node_changes_it_on_purpose() {
        use Source::{Bucket, Node, Origin};
        for (source, status, name, old, new, expected) in [
            (Node, 301, "cache-control", "", "no-store", Some(Announced::NoStore)),
            (Origin, 200, "cache-control", "max-age=5", "no-store", None),
            (
                Origin,
                200,
                "cache-control",
                "max-age=5, public",
                "max-age=5, private",
                Some(Announced::Private),
            ),
            (Origin, 200, "cache-control", "no-store", "private", None),
            (Origin, 200, "cache-control", "private", "", None),
            (Origin, 200, "vary", "cookie", "cookie, origin", Some(Announced::Vary)),
            (Origin, 200, "vary", "cookie", "origin", None),
            (Origin, 200, "expires", "in the past", "", None),
            (Origin, 200, "x-proxy-cache", "HIT", "MISS", Some(Announced::CacheResult)),
            (Node, 403, "content-type", "text/html", "text/plain", Some(Announced::ErrorPage)),
            (Origin, 403, "content-type", "text/html", "text/plain", None),
            (Node, 401, "www-authenticate", "Basic", "", None),
            (Node, 301, "x-frame-options", "DENY", "", None),
            (Bucket, 200, "content-type", "text/css", "text/css; charset=utf-8", Some(Announced::Bucket)),
            (Bucket, 200, "content-type", "text/plain", "application/octet-stream", None),
            (Origin, 200, "etag", "\"1\"", "\"2\"", None),
        ] {
            let [old, new] = [old, new].map(|value| {
                let headers =
                    (!value.is_empty()).then(|| (name.to_owned(), value.to_owned())).into_iter().collect();
                Response { status, headers, body: Body::empty(), source, local_target: None }
            });
            let found = Announced::of(&between(&old, &new, None)[0], &old, &new);
            assert_eq!(found, expected, "{:?} and {:?}", old.headers, new.headers);
        }
    }
}
