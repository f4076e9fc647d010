//! Splits an absolute URL (RFC 3986 section 3), without validating or normalising it.

/// The borrowed parts of `scheme://authority/path?query#fragment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlParts<'a> {
    pub scheme: &'a str,
    pub authority: &'a str,
    /// All that follows the authority. It is empty, or begins with `/`, `?` or `#`.
    pub target: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Returns `None` for a relative URL, even if its path or query holds an absolute one.
    pub fn split(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        if scheme.contains(['/', '?']) {
            return None;
        }
        let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        Some(Self { scheme, authority, target })
    }

    /// Whether the scheme is `http` or `https`, in lower case.
    pub fn is_http(self) -> bool {
        matches!(self.scheme, "http" | "https")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_ends_at_the_path_the_query_or_the_fragment() {
        for target in ["", "/", "/a?b#c", "?to=/a", "#/a", "/http://b.test/"] {
            let url = format!("https://a.test:8443{target}");
            assert_eq!(
                UrlParts::split(&url),
                Some(UrlParts { scheme: "https", authority: "a.test:8443", target })
            );
        }
    }

    #[test]
    fn a_relative_url_has_no_parts() {
        for url in ["", "a.test/b", "//a.test/", "/go/http://a.test/", "?to=http://a.test/"] {
            assert_eq!(UrlParts::split(url), None, "{url}");
        }
    }

    #[test]
    fn only_two_schemes_are_http() {
        let urls = ["http://a", "https://a", "h2c://a", "HTTP://a"];
        assert_eq!(urls.map(|url| UrlParts::split(url).unwrap().is_http()), [true, true, false, false]);
    }
}
