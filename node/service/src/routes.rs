//! Routes: overrides of a service's settings by path or scheme.
//!
//! A route compiles to a rule. Objects belong to the service, so a purge finds them whichever route fetched them.

use std::fmt;

use http::StatusCode;
use regex::{Regex, RegexBuilder};
use starling_base::memory::patterns;
use starling_origin::PoolSettings;
use starling_proto::settings::{Field, Format, Section, formats};
use starling_rules::template::Template;

use super::{
    settings::{EditKeys, HeaderEdit},
    types::Scheme,
};

/// A compiled pattern may be this large.
const PATTERN_BYTES_MAX: usize = 1 << 20;

starling_proto::settings! {
    /// A route changes the settings of a service for some requests. The first route whose conditions all hold
    /// applies, and the service supplies whatever that route does not set, including `origins`. Paths are
    /// compared after decoding, without the query, and with `.` and `..` resolved. For `bypass` and `ttl`,
    /// the node also considers [other ways to decode a path](caching.md#how-rules-read-a-path).
    ///
    /// The cache key does not include the route, so a purge finds an object whichever origin it came from. After a
    /// change of `origins`, objects from the former origins stay until they expire or are purged.
    ///
    /// ```toml
    /// [[services.routes]]
    /// path_prefix = "/api/v1/streaming"
    /// origins = ["http://127.0.0.1:4000"]
    /// bypass = true
    ///
    /// [[services.routes]]
    /// path_endings = [".css", ".js", ".woff2"]
    /// ttl = "28d"
    /// ```
    #[derive(Clone, Debug, PartialEq)]
    pub struct Route {
        matcher: Matcher = flatten(),
        pool: Option<PoolSettings> = flatten().convert(|pool, section| PoolSettings::is_set(section).then_some(pool)),
        /// The requests bypass the cache.
        bypass: bool = boolean().default(false),
        /// Cacheable responses are fresh for this long after they arrive, whatever lifetime the origin gives
        /// them. Error responses keep the origin's lifetime.
        ttl_ms: Option<u64> = millis(..).optional(),
        /// `ttl` also holds for responses with `no-cache`, such as live playlists. Clients still get that directive.
        ignore_no_cache: bool = boolean().default(false),
        redirect: Option<Redirect> = flatten().convert(RedirectKeys::build),
        /// These edits follow those of the service.
        request_headers: Vec<HeaderEdit> = tables_of(EditKeys::build),
        /// These edits follow those of the service.
        response_headers: Vec<HeaderEdit> = tables_of(EditKeys::build),
    }
    then Self::check;

    /// The conditions of a route.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Matcher {
        /// The path is exactly this.
        path: Option<String> = bare_path().optional(),
        /// The path begins with this.
        path_prefix: Option<String> = bare_path().optional(),
        /// The path ends with one of these, in any letter case.
        path_endings: Vec<String> = text().rule("this is an ending such as \".css\"", |text| !text.is_empty()).list(),
        /// This regular expression matches a part of the path.
        path_pattern: Option<Pattern> = text().try_map(compile).optional(),
        /// The client uses this scheme.
        scheme: Option<Scheme> = choice(&[("http", Scheme::Http), ("https", Scheme::Https)]).optional(),
    }

    /// The written form of a [`Redirect`].
    #[derive(Debug)]
    struct RedirectKeys {
        /// The node redirects to this URL or path, such as `"https://{host}{uri}"`. It fills in `{host}`, `{path}`,
        /// `{query}`, `{uri}` (path and query), and `{1}` to `{9}` (the groups of `path_pattern`).
        redirect: Option<String> = text().optional(),
        /// The redirect has this status: 301, 302, 303, 307 or 308.
        redirect_status: StatusCode = redirect_status(),
    }
}

/// A regular expression, searched in time that is linear in the path.
#[derive(Clone, Debug)]
pub struct Pattern(pub Regex);

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Redirect {
    /// A URL in which `{host}`, `{path}`, `{query}` and `{1}` to `{9}` stand for those of the request.
    pub to: String,
    /// 301, 302, 303, 307 or 308.
    pub status: StatusCode,
    /// Supplies the capture groups `{1}` to `{9}`.
    pub pattern: Option<Pattern>,
}

/// A human-readable description of the conditions.
impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = Vec::new();
        parts.extend(self.scheme.map(|scheme| format!("{}:", scheme.as_str())));
        parts.extend(self.path.clone());
        parts.extend(self.path_prefix.as_ref().map(|prefix| format!("{prefix}*")));
        parts.extend((!self.path_endings.is_empty()).then(|| format!("*{}", self.path_endings.join(",*"))));
        parts.extend(self.path_pattern.as_ref().map(|pattern| format!("~{}", pattern.0.as_str())));
        f.write_str(&parts.join(" "))
    }
}

pub(crate) fn redirect_status() -> Field<StatusCode> {
    formats::parsed::<StatusCode>("a status")
        .rule("a redirect has 301, 302, 303, 307 or 308", |status| {
            matches!(status.as_u16(), 301..=303 | 307 | 308)
        })
        .default(301)
}

fn bare_path() -> Format<String> {
    formats::url_path().rule("a path has no query", |path| !path.contains(['?', '#']))
}

fn compile(pattern: String) -> Result<Pattern, String> {
    patterns::count(0)?;
    let built = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build();
    let built = built.map_err(|error| format!("this is not a regular expression: {error}"))?;
    // Requests are matched with this form, which must fit into the service's set.
    starling_rules::language::Pattern::new(format!("(?u){pattern}").as_bytes())?;
    Ok(Pattern(built))
}

impl RedirectKeys {
    fn build(self, section: &Section<'_>) -> Option<Redirect> {
        section.needs("redirect_status", "redirect", "`redirect` is missing: it names the target");
        Some(Redirect { to: self.redirect?, status: self.redirect_status, pattern: None })
    }
}

impl Route {
    fn check(&mut self, section: &Section<'_>) {
        let conditions = ["path", "path_prefix", "path_endings", "path_pattern", "scheme"];
        let message = format!("the route has no condition: set one of {}", conditions.join(", "));
        section.ensure(conditions.iter().any(|key| section.is_set(key)), "path_prefix", message);
        section.needs(
            "ignore_no_cache",
            "ttl_ms",
            "`ttl` is missing: it says how long `no-cache` is ignored",
        );
        if let Some(pool) = &self.pool {
            pool.require_origins(section);
        }
        let Some(redirect) = &mut self.redirect else { return };
        redirect.pattern.clone_from(&self.matcher.path_pattern);
        if let Err(why) = Redirect::check(&redirect.to, redirect.pattern.as_ref()) {
            section.problem("redirect", format!("found {:?}, but {why}", redirect.to));
        }
        let message = "a redirect fetches nothing: leave out `origins`, `bypass` and `ttl`";
        section.ensure(self.pool.is_none() && !self.bypass && self.ttl_ms.is_none(), "redirect", message);
    }
}

impl Redirect {
    /// Placeholders for parts of the request.
    const WORDS: [&str; 4] = ["host", "path", "query", "uri"];

    /// Validates a template.
    pub fn check(to: &str, pattern: Option<&Pattern>) -> Result<(), String> {
        let groups = pattern.map_or(0, |pattern| pattern.0.captures_len() - 1);
        for word in to.split('{').skip(1) {
            let Some((word, _)) = word.split_once('}') else { return Err("a `{` has no `}`".to_owned()) };
            let is_group = word.parse::<usize>().is_ok_and(|group| (1..=groups.min(9)).contains(&group));
            if !Self::WORDS.contains(&word) && !is_group {
                return Err(format!(
                    "`{{{word}}}` is none of `{{host}}`, `{{path}}`, `{{query}}`, `{{uri}}` and the groups of `path_pattern`"
                ));
            }
        }
        let is_somewhere =
            ["http://", "https://", "/", "{path}", "{uri}"].iter().any(|start| to.starts_with(start));
        let is_printable = to.bytes().all(|byte| byte.is_ascii_graphic());
        match is_somewhere && is_printable {
            true => Ok(()),
            false => {
                Err("the target must be a URL or a path that begins with `/`, without spaces".to_owned())
            }
        }
    }

    pub(crate) fn template(&self) -> Result<Template, String> {
        Template::parse(&self.to, self.pattern.as_ref().map(|pattern| pattern.0.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Request;
    use starling_proto::cache::path;

    fn pattern(text: &str) -> Option<Pattern> {
        Some(Pattern(Regex::new(text).expect("a pattern")))
    }

    fn matches(matcher: &Matcher, target: &str) -> bool {
        matcher.matches(&path::resolved(target), Scheme::Https)
    }

    #[test]
    fn a_route_matches_when_all_that_is_set_holds() {
        let endings = vec![".css".to_owned(), ".js".to_owned()];
        let matcher =
            Matcher { path_prefix: Some("/a/".to_owned()), path_endings: endings, ..Matcher::default() };
        for (target, expected) in [
            ("/a/x.css", true),
            ("/a/x.CSS?v=1.png", true),
            ("/%61/x.%6As", true),
            ("/a/x.png?y.css", false),
            ("/b/x.css", false),
            ("/a/é", false),
        ] {
            assert_eq!(matches(&matcher, target), expected, "{target}");
        }
        let exact = Matcher { path: Some("/a".to_owned()), ..Matcher::default() };
        assert!(matches(&exact, "/a?b") && !matches(&exact, "/a/"));
        let pattern = Matcher { path_pattern: pattern("^/@[a-z]+$"), ..Matcher::default() };
        assert!(matches(&pattern, "/@ann") && matches(&pattern, "/%40ann") && !matches(&pattern, "/@ann/1"));
        let cleartext = Matcher { scheme: Some(Scheme::Http), ..Matcher::default() };
        assert!(cleartext.matches("/", Scheme::Http) && !cleartext.matches("/", Scheme::Https));
    }

    fn sent(to: &str, pattern: Option<Pattern>, target: &str) -> String {
        assert_eq!(Redirect::check(to, pattern.as_ref()), Ok(()), "{to}");
        let (host, peer) = ("www.example.org:8080".to_owned(), ([127, 0, 0, 1], 9).into());
        let request = Request::get(Scheme::Http, host, target.to_owned(), Default::default(), peer);
        Redirect { to: to.to_owned(), status: StatusCode::MOVED_PERMANENTLY, pattern }
            .respond(&request)
            .headers["location"]
            .to_str()
            .unwrap()
            .to_owned()
    }

    #[test]
    fn a_redirect_takes_parts_of_the_request_along() {
        assert_eq!(sent("https://{host}{uri}", None, "/a%2fb?c=d"), "https://www.example.org/a%2fb?c=d");
        assert_eq!(sent("https://b.example{path}", None, "/a?c=d"), "https://b.example/a");
        assert_eq!(sent("/users/{1}?{query}", pattern("^/@(\\w+)"), "/@ann/1?c=d"), "/users/ann?c=d");
        assert_eq!(sent("{path}/", None, "//evil.example"), "/evil.example/", "not another host");
        let below = || pattern("^/old/(.*)");
        assert_eq!(sent("/{1}", below(), "/old/%5Cevil.example/%3Fa%01"), "/evil.example/%3Fa%01");
        assert_eq!(sent("/{1}", below(), "/old/%2Fevil.example"), "/evil.example");
    }

    #[test]
    fn a_template_that_cannot_be_filled_is_refused() {
        for to in ["https://{hots}/", "/{1}", "/{path", "example.org", "/a b", ""] {
            assert!(Redirect::check(to, None).is_err(), "{to:?}");
        }
        assert!(Redirect::check("/{2}", pattern("(a)").as_ref()).is_err());
    }
}
