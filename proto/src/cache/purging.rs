//! Translates `PURGE` and `BAN` requests into selectors.
//!
//! Each application's cache plugin has its own dialect. Unsupported forms are refused with a hint. They are never
//! treated as a literal URL, which would falsely report success.
//!
//! | who | what is sent | what is purged |
//! | --- | --- | --- |
//! | most | `PURGE /path`, `BAN /path` | the URL |
//! | Drupal | `BAN /files/.*.jpg`, `BAN /node/*/edit` | the prefix before the first wildcard |
//! | some | `FULLBAN`, `PURGEALL` | the host |
//! | WordPress plugins | `PURGE /path/.*`, mostly with `X-Purge-Method: regex` | the prefix |
//! | Magento | `X-Magento-Tags-Pattern: ((^\|,)tag(,\|$))\|...`, or `.*` | the tags, or the service |
//! | Varnish's `xkey`, Souin, Drupal, ... | a field with tags, or with `a\|b` | the tags |
//! | FOSHttpCache | `BAN /` with patterns in `X-Cache-Tags`, or in `X-Host` and `X-Url` | tags, hosts, a prefix or a URL |

mod patterns;

use http::{HeaderMap, HeaderName};

use self::patterns::{Path, SPECIAL};
use super::{
    key::{self, KeyRules},
    tags,
};
use crate::{
    Authority,
    purge::{Mode, Purge, Selector},
};

/// Fields with tags beside those in which the service's origin sends them.
const TAG_FIELDS: [&str; 11] = [
    "cache-tag",
    "cache-tags",
    "purge-cache-tags",
    "surrogate-key",
    "x-cache-tags",
    "x-cache-tags-pattern",
    "x-magento-tags",
    "x-magento-tags-pattern",
    "xkey",
    "xkey-purge",
    "xkey-softpurge",
];
/// Fields that change a purge's scope in ways that selectors cannot express.
const PATTERN_FIELDS: [&str; 7] = [
    "apiplatform-ban-regex",
    "ban-url",
    "x-ban-host",
    "x-ban-url",
    "x-pool",
    "x-purge-regex",
    "x-url-pattern",
];
/// The patterns of a ban by FOSHttpCache.
const BAN_FIELDS: [&str; 3] = ["x-host", "x-url", "x-content-type"];

/// A request by the method `PURGE` or its like.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Its method, of which [`is_purge`] holds.
    pub method: &'a str,
    pub authority: &'a str,
    pub path_and_query: &'a str,
    pub headers: &'a HeaderMap,
    /// The `hosts` of its service.
    pub hosts: &'a [String],
}

/// Whether a method asks caches to purge.
pub fn is_purge(method: &str) -> bool {
    matches!(method, "PURGE" | "BAN" | "URIBAN" | "FULLBAN" | "PURGEALL" | "PURGEKEYS" | "PURGETAGS")
}

/// Translates the request, or explains why it is unsupported. `tag_headers` are the service's.
pub fn asked(
    request: &Request<'_>,
    rules: &KeyRules,
    tag_headers: &[HeaderName],
) -> Result<(Vec<Selector>, Mode), String> {
    let headers = request.headers;
    let is_set = |name: &str| headers.get(name).is_some_and(|value| value == "1");
    // One purge has one mode, and a hard one does all that a soft one promises.
    let has_soft_keys = headers.contains_key("xkey-softpurge") && !headers.contains_key("xkey-purge");
    let soft = is_set("soft-purge") || is_set("fastly-soft-purge") || has_soft_keys;
    let selectors = match tagged(headers, tag_headers)? {
        Some(selectors) => selectors,
        None => located(request, rules)?,
    };
    if selectors.len() > Purge::SELECTORS_MAX {
        return Err(format!("the request names more than {} tags or URLs", Purge::SELECTORS_MAX));
    }
    Ok((selectors, if soft { Mode::Soft } else { Mode::Hard }))
}

/// Returns the selectors for a URL. A trailing `*` in the path selects both the literal URL and the prefix.
pub fn url(authority: &str, path_and_query: &str, rules: &KeyRules) -> Vec<Selector> {
    let mut selectors = written(Selector::Url, key::normalise_url(authority, path_and_query, rules));
    if let Some(start) = path_and_query.strip_suffix('*').filter(|start| !start.contains('?')) {
        selectors.extend(prefix(authority, start.strip_suffix('.').unwrap_or(start), rules));
    }
    selectors
}

/// Returns the selectors for a prefix.
pub fn prefix(authority: &str, path: &str, rules: &KeyRules) -> Vec<Selector> {
    written(Selector::Prefix, key::normalise_url(authority, path, rules))
}

/// A URL in each of the forms that nodes know it by.
fn written(of: fn(String) -> Selector, url: String) -> Vec<Selector> {
    let also = key::as_browsers_write(&url);
    [Some(url), also].into_iter().flatten().map(of).collect()
}

/// Returns the tag selectors, if the request has any.
fn tagged(headers: &HeaderMap, tag_headers: &[HeaderName]) -> Result<Option<Vec<Selector>>, String> {
    let mut fields: Vec<_> = TAG_FIELDS.map(HeaderName::from_static).into();
    fields.extend(tag_headers.iter().filter(|name| !TAG_FIELDS.contains(&name.as_str())).cloned());
    let mut named = Vec::new();
    for name in fields {
        let Some(value) = super::fields::joined(headers, &name) else { continue };
        let value = String::from_utf8_lossy(&value);
        let is_pattern = !name.as_str().starts_with("xkey") && value.contains(SPECIAL);
        if is_pattern && patterns::is_all(&value) {
            return Ok(Some(vec![Selector::Service]));
        }
        let tags = match is_pattern {
            true => patterns::tags(&value).unwrap_or_default(),
            false => tags::tags(headers, std::slice::from_ref(&name))
                .map_err(|_| format!("`{name}` has too many or too long tags"))?,
        };
        if tags.is_empty() {
            return Err(format!("`{name}` is not a list of tags"));
        }
        for tag in tags {
            named.extend(tags::purged_by(&tag).map_err(|why| format!("a tag in `{name}`: {why}"))?);
        }
    }
    named.sort_unstable();
    named.dedup();
    Ok((!named.is_empty()).then(|| named.into_iter().map(Selector::Tag).collect()))
}

/// Returns the selectors for the patterns in [`BAN_FIELDS`].
fn banned(request: &Request<'_>, rules: &KeyRules) -> Result<Vec<Selector>, String> {
    let [hosts, path, content_type] = BAN_FIELDS.map(|name| {
        let pattern = request.headers.get(name)?.to_str().unwrap_or_default();
        (!patterns::is_all(pattern)).then_some(pattern)
    });
    if content_type.is_some() {
        return Err("objects cannot be purged by `X-Content-Type`".to_owned());
    }
    if !request.headers.contains_key("x-url") && request.path_and_query != "/" {
        return Err("`X-Host` and `X-Content-Type` need the path in `X-Url`".to_owned());
    }
    let mut hosts = match (hosts, path) {
        (None, None) => return Ok(vec![Selector::Service]),
        (None, Some(_)) => {
            let listed = request.hosts.iter().map(String::as_str).filter(|host| !host.starts_with('*'));
            listed
                .chain([request.authority, Authority::split(request.authority).host()])
                .map(str::to_owned)
                .collect()
        }
        (Some(pattern), _) => hosts_of_service(pattern, request.hosts)?,
    };
    hosts.sort_unstable();
    hosts.dedup();
    let path = path
        .map(|path| patterns::path(path).ok_or("`X-Url` is neither a path nor the start of one"))
        .transpose()?;
    let selectors = hosts.iter().flat_map(|host| match &path {
        None => vec![Selector::Host(key::normalise_host(host))],
        Some(Path::Exact(path)) => url(host, path, rules),
        Some(Path::Prefix(path)) => prefix(host, path, rules),
    });
    Ok(selectors.collect())
}

/// The hosts in a pattern. One of another service is refused, because nothing of it would be purged.
fn hosts_of_service(pattern: &str, served: &[String]) -> Result<Vec<String>, String> {
    let hosts = patterns::hosts(&pattern.to_ascii_lowercase()).ok_or("`X-Host` is not a list of hosts")?;
    let is_served = |host: &str| served.iter().any(|ours| crate::HostPattern(ours).matches(host));
    match hosts.iter().find(|host| !is_served(Authority::split(host).host())) {
        Some(other) => Err(format!("{other:?} in `X-Host` is not a host of the service in `Host`")),
        None => Ok(hosts),
    }
}

/// Returns the selectors for the request's host and path.
fn located(request: &Request<'_>, rules: &KeyRules) -> Result<Vec<Selector>, String> {
    let Request { method, authority, path_and_query, headers, .. } = *request;
    if matches!(method, "PURGEKEYS" | "PURGETAGS") {
        return Err(format!("{method} needs tags, such as in `xkey-purge` or `X-Cache-Tags`"));
    }
    let host = Authority::split(authority).host();
    if let Some(name) = PATTERN_FIELDS.iter().find(|name| headers.contains_key(**name)) {
        return Err(format!("`{name}` is not understood"));
    }
    if BAN_FIELDS.iter().any(|name| headers.contains_key(*name)) {
        return banned(request, rules);
    }
    if let Some(other) = headers.get("x-purge-host").filter(|other| *other != authority && *other != host) {
        return Err(format!("`X-Purge-Host` says {other:?}, and `Host` {authority:?}"));
    }
    if matches!(method, "FULLBAN" | "PURGEALL") {
        return Ok(vec![Selector::Host(key::normalise_host(host))]);
    }
    let is_regex =
        headers.get("x-purge-method").is_some_and(|method| method.as_bytes().starts_with(b"regex"));
    let target = if is_regex { path_and_query.trim_end_matches('$') } else { path_and_query };
    if is_regex && target.strip_suffix(".*").unwrap_or(target).contains(SPECIAL) {
        return Err("the only supported regular expression is a path that ends with `.*`".to_owned());
    }
    // Drupal's purger sends any pattern so and ignores the status, so it gets all that the pattern could match.
    let widened = target
        .split_once('*')
        .filter(|(start, rest)| method == "BAN" && (start.contains('?') || !rest.is_empty()));
    let widened = widened.map(|(start, _)| format!("{}*", start.split('?').next().unwrap_or(start)));
    let target = widened.as_deref().unwrap_or(target);
    let mut selectors = url(authority, target, rules);
    if host != authority {
        // Purges may arrive on a different port than visitors use.
        selectors.extend(
            url(host, target, rules).into_iter().filter(|one| !selectors.contains(one)).collect::<Vec<_>>(),
        );
    }
    Ok(selectors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::testing::headers;

    fn purged(target: &str, fields: &[(&str, &str)]) -> Result<Vec<Selector>, String> {
        by("PURGE", target, fields)
    }

    fn by(method: &str, target: &str, fields: &[(&str, &str)]) -> Result<Vec<Selector>, String> {
        let headers = headers(fields);
        let request = Request {
            method,
            authority: "shop.test",
            path_and_query: target,
            headers: &headers,
            hosts: &["shop.test".to_owned(), "*.shop.test".to_owned()],
        };
        asked(&request, &KeyRules::default(), &tags::FIELDS).map(|(selectors, _)| selectors)
    }

    fn url(url: &str) -> Selector {
        Selector::Url(url.to_owned())
    }

    fn prefix(prefix: &str) -> Selector {
        Selector::Prefix(prefix.to_owned())
    }

    fn tagged(tags: &[&str]) -> Vec<Selector> {
        tags.iter().map(|tag| Selector::Tag((*tag).to_owned())).collect()
    }

    #[test]
    fn a_ban_with_a_pattern_purges_all_that_it_could_match() {
        for (target, start) in [
            ("/.*projects.*", "/"),
            ("/files/.*.jpg", "/files/"),
            ("/node/*/edit", "/node/"),
            ("/news?.*", "/news"),
            ("/news?*", "/news"),
        ] {
            let selectors = by("BAN", target, &[]).expect("it is understood");
            assert!(selectors.contains(&prefix(&format!("shop.test{start}"))), "{target}: {selectors:?}");
        }
    }

    /// Nodes of the first release know such an object by what the browser wrote.
    #[test]
    fn a_url_with_characters_that_browsers_do_not_encode_is_purged_in_both_forms() {
        let both = |one, other| Ok(vec![url(one), url(other)]);
        assert_eq!(
            purged("/a|b?f={x|y}", &[]),
            both("shop.test/a%7Cb?f=%7Bx%7Cy%7D", "shop.test/a|b?f={x|y}")
        );
        assert_eq!(purged("/{a}%7Cb", &[]), both("shop.test/%7Ba%7D%7Cb", "shop.test/%7Ba%7D|b"));
    }

    /// Each was answered "purged", and purged the URL `/.*` or `/`.
    #[test]
    fn each_dialect_purges_what_it_means() {
        let regex = ("x-purge-method", "regex");
        for (target, fields, selectors) in [
            ("/a?b=c", &[][..], vec![url("shop.test/a?b=c")]),
            ("/.*", &[regex], vec![url("shop.test/.*"), prefix("shop.test/")]),
            ("/blog/.*", &[], vec![url("shop.test/blog/.*"), prefix("shop.test/blog/")]),
            ("/a.html", &[regex], vec![url("shop.test/a.html")]),
            ("/", &[("surrogate-key", "a, b")], tagged(&["a", "b"])),
            ("/", &[("xkey", "a b")], tagged(&["a", "b"])),
            ("/", &[("x-magento-tags-pattern", "((^|,)cat_p_1(,|$))")], tagged(&["cat_p_1"])),
            (
                "/",
                &[("x-magento-tags-pattern", "((^|,)cat_p_1(,|$))|((^|,)cms_b(,|$))")],
                tagged(&["cat_p_1", "cms_b"]),
            ),
            ("/", &[("x-magento-tags-pattern", ".*")], vec![Selector::Service]),
            ("/", &[("cache-tags", "node:1|node_list")], tagged(&["node:1", "node_list"])),
            ("/", &[("x-cache-tags", r"(^|,)(a\-1|b\|\))(,|$)"), ("x-url", ".*")], tagged(&["a-1", "b|)"])),
            ("/", &[("x-cache-tags", "(a|b)(,.+)?$")], tagged(&["a", "b"])),
            ("/", &[("xkey-purge", r"app\post")], tagged(&[r"app\post"])),
            ("/", &[("x-url", "^/img/.*"), ("x-host", ".*")], vec![prefix("shop.test/img/")]),
            ("/", &[("x-url", r"^/a\?b$"), ("x-host", r"^(m\.shop\.test)$")], vec![url("m.shop.test/a?b")]),
            ("/", &[("x-url", ".*"), ("x-host", "Shop.test")], vec![Selector::Host("shop.test".into())]),
            ("/", &[("x-url", ".*"), ("x-host", ".*")], vec![Selector::Service]),
        ] {
            assert_eq!(purged(target, fields), Ok(selectors), "{target} {fields:?}");
        }
        assert_eq!(by("BAN", "/a", &[]), Ok(vec![url("shop.test/a")]));
        assert_eq!(by("FULLBAN", "/", &[]), Ok(vec![Selector::Host("shop.test".to_owned())]));
    }

    #[test]
    fn an_unrecognised_purge_request_is_refused() {
        for (target, field) in [
            ("/(a|b)/.*", ("x-purge-method", "regex")),
            ("/", ("x-url", r".*\.png$")),
            ("/", ("x-url", "^/(a|b)")),
            ("/", ("x-host", "^blog.test$")),
            ("/a", ("x-host", "shop.test")),
            ("/", ("x-content-type", "image/png")),
            ("/", ("x-cache-tags", "(a|b)c")),
            ("/", ("x-cache-tags", "c(a|b)")),
            ("/", ("x-cache-tags", r"a\d")),
            ("/", ("cache-tags", "a|")),
            ("/", ("x-pool", "web")),
            ("/", ("surrogate-key", " ")),
            ("/", ("x-magento-tags-pattern", "((^|,)cat_p_[0-9]+(,|$))")),
            ("/", ("x-purge-host", "blog.test")),
        ] {
            assert!(purged(target, &[field]).is_err(), "{target} {field:?}");
        }
    }
    /// A module beside the node may speak to another port of it than visitors do.
    #[test]
    fn a_port_names_the_host_without_it_too() {
        let headers = HeaderMap::new();
        let named = |authority, target| {
            let request = Request {
                method: "PURGE",
                authority,
                path_and_query: target,
                headers: &headers,
                hosts: &["shop.test".to_owned(), "*.shop.test".to_owned()],
            };
            asked(&request, &KeyRules::default(), &tags::FIELDS).map(|(selectors, _)| selectors)
        };
        assert_eq!(named("shop.test:6081", "/a"), Ok(vec![url("shop.test:6081/a"), url("shop.test/a")]));
        assert_eq!(named("shop.test:80", "/a"), Ok(vec![url("shop.test/a")]));
    }

    /// Nodes take no entry with more selectors: it would never reach them.
    #[test]
    fn the_number_of_tags_is_bounded() {
        let tags = |count: usize| (0..count).map(|number| format!("t{number}")).collect::<Vec<_>>().join(",");
        let count = |count| purged("/", &[("xkey", &tags(count))]).map(|selectors| selectors.len());
        assert_eq!(count(2_000), Ok(2_000));
        let shortest = (0..Purge::SELECTORS_MAX + 1).map(|number| format!("{number:x}")).collect::<Vec<_>>();
        let (first, second) = shortest.split_at(shortest.len() / 2);
        let all = [("xkey", &*first.join(",")), ("surrogate-key", &*second.join(","))];
        assert!(purged("/", &all).is_err_and(|why| why.contains("more than")));
    }
}
