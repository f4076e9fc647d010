//! Takes the origin's own name and base path, which clients cannot use, out of redirects and cookies.

use starling_proto::{Authority, FieldList, UrlParts, field_list::is_value};

use url::Url;

use super::target::{OriginUrl, Outgoing};

/// An entry of `origin.replace_location`: a location that begins with `from` gets `to` instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocationPair {
    pub from: String,
    pub to: String,
}

/// The names under which one request knows its origin.
pub(super) struct Names<'a> {
    place: &'a OriginUrl,
    /// The `Host` that was sent.
    sent: Authority<'a>,
    public: Authority<'a>,
}

impl<'a> Names<'a> {
    pub(super) fn of(place: &'a OriginUrl, outgoing: &'a Outgoing) -> Self {
        Self {
            place,
            sent: Authority::split(outgoing.authority.as_str()),
            public: Authority::split(&outgoing.public_host),
        }
    }

    /// Whether a response has a field that can name its origin.
    pub(super) fn may_occur_in(headers: &FieldList) -> bool {
        headers.has("location") || headers.has("content-location") || headers.has("set-cookie")
    }

    /// The operator's `pairs` go first.
    pub(super) fn relocate(&self, headers: &mut FieldList, pairs: &[LocationPair]) {
        for name in ["location", "content-location"] {
            replace(headers, name, |location| {
                paired(location, pairs).or_else(|| self.public_location(location))
            });
        }
        replace(headers, "set-cookie", |cookie| self.public_cookie(cookie));
    }

    /// Where a redirect leads that answers `target` (RFC 3986 section 5.2): a target below this origin's path, or else an absolute URL.
    pub(super) fn destination(&self, headers: &FieldList, target: &str) -> Option<Box<str>> {
        let location = str::from_utf8(headers.get("location")?).ok()?;
        let own = format!("{}://{}", if self.place.tls { "https" } else { "http" }, self.place.authority);
        // An absolute URL keeps its spelling, which a signature may cover.
        let absolute = match UrlParts::split(location) {
            Some(url) if url.is_http() => location.to_owned(),
            _ => Url::parse(&[&own, target].concat()).ok()?.join(location).ok()?.into(),
        };
        let url = UrlParts::split(&absolute).filter(|url| url.is_http())?;
        let is_tls = url.scheme == "https";
        let is_own = is_tls == self.place.tls && self.is_origin(Authority::split(url.authority), is_tls);
        // A browser would read a second slash as the start of a host.
        let is_target = |rest: &str| rest.starts_with('/') && !rest[1..].starts_with(['/', '\\']);
        Some(match url.target.strip_prefix(self.place.base.as_str()) {
            Some(rest) if is_own && is_target(rest) => rest.into(),
            _ => absolute.into(),
        })
    }

    /// `None` if the location is relative, points elsewhere, or lies outside the base path.
    fn public_location(&self, location: &str) -> Option<String> {
        let base = self.place.base.as_str();
        let (start, path) = if location.starts_with('/') {
            (String::new(), location)
        } else {
            let url = UrlParts::split(location).filter(|url| url.is_http())?;
            (self.public_start(url)?, url.target)
        };
        let rest = match path.strip_prefix(base)? {
            rest if base.is_empty() && start.is_empty() && !rest.starts_with('/') => format!("/{rest}"),
            rest => rest.to_owned(),
        };
        // Browsers read a second slash or a backslash as the start of a host.
        (!rest.strip_prefix('/')?.starts_with(['/', '\\'])).then(|| start + &rest)
    }

    /// What clients get instead of the scheme and authority of a URL, unless it points elsewhere.
    fn public_start(&self, url: UrlParts<'_>) -> Option<String> {
        let authority = Authority::split(url.authority);
        let is_tls = url.scheme == "https";
        let is_public = authority.without_default_port().as_str().eq_ignore_ascii_case(self.public.as_str());
        if !is_public && !self.is_origin(authority, is_tls) {
            return None;
        }
        // A path alone would lose a change of scheme, and the client would come back for ever.
        let keeps_scheme = is_public || is_tls != self.place.tls;
        Some(if keeps_scheme { format!("{}://{}", url.scheme, self.public.as_str()) } else { String::new() })
    }

    /// Servers build a URL from `Host` or their own name, and add the port at which they listen or none.
    fn is_origin(&self, authority: Authority<'_>, is_tls: bool) -> bool {
        let is_own_port = authority.port().unwrap_or(if is_tls { 443 } else { 80 }) == self.place.port;
        if authority.host().eq_ignore_ascii_case(self.sent.host()) {
            is_own_port || (self.sent != self.public && authority.port() == self.sent.port())
        } else {
            is_own_port && authority.unbracketed_host().eq_ignore_ascii_case(&self.place.host)
        }
    }

    /// Drops a `Domain` that names the origin and not the client's host, for which browsers would refuse the cookie.
    fn public_cookie(&self, cookie: &str) -> Option<String> {
        let is_private = |attribute: &str| {
            let Some((name, domain)) = attribute.split_once('=') else { return false };
            let domain = domain.trim().trim_start_matches('.').to_ascii_lowercase();
            let covers = |host: &str| {
                host.to_ascii_lowercase()
                    .strip_suffix(&domain)
                    .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            };
            name.trim().eq_ignore_ascii_case("domain")
                && (covers(self.sent.host()) || covers(&self.place.host))
                && !covers(self.public.host())
        };
        let (pair, attributes) = cookie.split_once(';')?;
        attributes.split(';').any(is_private).then(|| {
            let kept = attributes.split(';').filter(|attribute| !is_private(attribute));
            [pair].into_iter().chain(kept).collect::<Vec<_>>().join(";")
        })
    }
}

impl LocationPair {
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_url = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic());
        let parts = text.split_once(' ').filter(|(from, to)| is_url(from) && is_url(to));
        let (from, to) = parts.ok_or("write two beginnings of URLs, with one space between them")?;
        Ok(Self { from: from.to_owned(), to: to.to_owned() })
    }
}

fn paired(location: &str, pairs: &[LocationPair]) -> Option<String> {
    let (to, rest) = pairs.iter().find_map(|pair| Some((&pair.to, location.strip_prefix(&pair.from)?)))?;
    // A path must not turn into the name of a host.
    (to != "/" || !rest.starts_with(['/', '\\'])).then(|| [to, rest].concat())
}

fn replace(headers: &mut FieldList, name: &str, map: impl Fn(&str) -> Option<String>) {
    let mapped = |value: &[u8]| {
        let text = str::from_utf8(value).ok().filter(|text| text.is_ascii())?;
        map(text).map(String::into_bytes).filter(|mapped| is_value(mapped))
    };
    if headers.all(name).any(|value| mapped(value).is_some()) {
        let lines: Vec<_> =
            headers.all(name).map(|value| (name, mapped(value).unwrap_or_else(|| value.into()))).collect();
        headers.remove(name);
        headers.extend(lines);
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, header};

    use super::*;

    /// What a client of `www.example.org` gets of a field.
    fn seen(origin: &str, sent: &str, name: HeaderName, value: &str) -> String {
        let place = OriginUrl::parse(origin).expect("it is valid");
        let mut headers = FieldList::from_iter([(&name, value)]);
        Names { place: &place, sent: Authority::split(sent), public: Authority::split("www.example.org") }
            .relocate(
                &mut headers,
                &["http://paired/v2/ /app/", "http://paired/ /"]
                    .map(|text| LocationPair::parse(text).unwrap()),
            );
        str::from_utf8(headers.get(name).expect("it stays")).expect("it is text").to_owned()
    }

    #[test]
    fn the_origins_own_path_does_not_show_in_redirects() {
        for (location, public) in [
            ("/bucket/a/", "/a/"),
            ("http://S3.example:80/bucket/a?b=/bucket/", "/a?b=/bucket/"),
            ("https://www.example.org/bucket/a", "https://www.example.org/a"),
            ("/buckets/a", "/buckets/a"),
            ("/bucket", "/bucket"),
            ("/bucket//evil.example/", "/bucket//evil.example/"),
            ("/bucket/\\evil.example/", "/bucket/\\evil.example/"),
            ("https://s3.example/bucket/a", "https://s3.example/bucket/a"),
            ("http://other.example/bucket/a", "http://other.example/bucket/a"),
            ("a/", "a/"),
        ] {
            assert_eq!(
                seen("http://s3.example/bucket/", "www.example.org", header::LOCATION, location),
                public
            );
        }
    }

    #[test]
    fn the_origins_own_name_does_not_show_in_redirects() {
        for (sent, location, public) in [
            ("app.internal", "http://app.internal/docs/", "/docs/"),
            ("app.internal", "http://app.internal:8080/docs/", "/docs/"),
            ("app.internal", "http://app.internal?a", "/?a"),
            ("app.internal", "https://app.internal/docs/", "https://www.example.org/docs/"),
            ("app.internal", "http://app.internal//evil.example", "http://app.internal//evil.example"),
            ("app.internal", "http://app.internal:9/", "http://app.internal:9/"),
            ("www.example.org", "http://10.0.0.1:8080/a", "/a"),
            ("www.example.org", "http://www.example.org:8080/a", "/a"),
            ("www.example.org", "https://www.example.org/a", "https://www.example.org/a"),
            ("www.example.org", "//cdn.example/a", "//cdn.example/a"),
        ] {
            assert_eq!(seen("http://10.0.0.1:8080", sent, header::LOCATION, location), public);
        }
    }

    #[test]
    fn a_redirect_leads_where_rfc_3986_says() {
        let place = OriginUrl::parse("https://hub.example/base").expect("it is valid");
        let names = Names {
            place: &place,
            sent: Authority::split("hub.example"),
            public: Authority::split("a.test"),
        };
        for (location, destination) in [
            ("c?x=1", "/a/c?x=1"),
            ("../c", "/c"),
            ("?y", "/a/b?y"),
            ("/base/c", "/c"),
            ("https://hub.example/base/c", "/c"),
            ("/c", "https://hub.example/c"),
            ("/base//c", "https://hub.example/base//c"),
            ("//storage.example/f", "https://storage.example/f"),
            ("http://hub.example/base/c", "http://hub.example/base/c"),
            ("https://S3.example:443/a/../b", "https://S3.example:443/a/../b"),
        ] {
            let headers = FieldList::from_iter([("location", location)]);
            assert_eq!(names.destination(&headers, "/base/a/b?q").as_deref(), Some(destination));
        }
    }

    #[test]
    fn the_first_pair_that_fits_replaces_the_start_of_a_location() {
        for (location, public) in [
            ("http://paired/v2/login?a", "/app/login?a"),
            ("http://paired/login", "/login"),
            ("http://paired//evil.example", "http://paired//evil.example"),
            ("/v2/login", "/v2/login"),
        ] {
            assert_eq!(seen("http://10.0.0.1:8080", "paired", header::LOCATION, location), public);
        }
        assert!(["/a", "/a  /b", " /b"].iter().all(|text| LocationPair::parse(text).is_err()));
    }

    #[test]
    fn a_cookie_for_the_origins_name_becomes_one_for_the_public_host() {
        for (sent, cookie, public) in [
            ("app.internal", "a=1; Domain=.App.internal; Secure", "a=1; Secure"),
            ("app.example.org", "a=1; domain=example.org", "a=1; domain=example.org"),
            ("app.internal", "a=1; Domain=other.example", "a=1; Domain=other.example"),
            ("app.internal", "domain=app.internal; Path=/", "domain=app.internal; Path=/"),
        ] {
            assert_eq!(seen("http://10.0.0.1:8080", sent, header::SET_COOKIE, cookie), public);
        }
    }
}
