//! Normalises URLs and hosts as a browser does before it sends a request.
//!
//! A name that no request can have would purge nothing and still report success. So characters beyond ASCII are
//! percent-encoded in paths, and converted to Punycode in hosts.

use std::{borrow::Cow, sync::LazyLock};

use regex::Regex;
use starling_proto::{Authority, cache::key};

const URL_BYTES_MAX: usize = 8 << 10;

/// A validated URL for a warm-up or a ring lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetUrl {
    pub url: String,
    /// `http` or `https`.
    pub scheme: String,
    /// The host, in lower case, with the port if one was given.
    pub authority: String,
    pub path_and_query: String,
}

/// A URL to warm, or to find in the ring.
pub fn target_url(url: &str) -> Result<TargetUrl, String> {
    let (authority, path_and_query) = split(url)?;
    let is_https = url.trim_start().get(..8).is_some_and(|start| start.eq_ignore_ascii_case("https://"));
    let scheme = if is_https { "https" } else { "http" }.to_owned();
    Ok(TargetUrl { url: url.to_owned(), scheme, authority, path_and_query })
}

/// Authority and path with query of `http(s)://host/path?query#fragment` or `host/path?query`.
pub fn split(url: &str) -> Result<(String, String), String> {
    let url = url.trim();
    match url.len() {
        0 => return Err("it is empty".to_owned()),
        1..=URL_BYTES_MAX => {}
        length => return Err(format!("{length} bytes are too long: at most {URL_BYTES_MAX}")),
    }
    let rest = match url.split_once("://") {
        Some((scheme, rest)) if ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) => {
            rest
        }
        Some((scheme, _)) if scheme.chars().all(|c| c.is_ascii_alphanumeric()) => {
            return Err(format!("the scheme {scheme:?} is not http or https"));
        }
        _ => url,
    };
    let rest = rest.split('#').next().unwrap_or(rest);
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.is_empty() {
        return Err(format!("{url:?} names no host: write https://host/path or host/path"));
    }
    if authority.contains('*') {
        return Err(format!("{authority:?} is not a single host: name each, or all of the service"));
    }
    let in_dns =
        if authority.is_ascii() { Some(Cow::Borrowed(authority)) } else { in_dns(authority).map(Cow::Owned) };
    let authority = in_dns
        .filter(|authority| !authority.contains('@') && authority.parse::<http::uri::Authority>().is_ok())
        .ok_or_else(|| format!("{url:?} is not a URL: write https://host/path or host/path"))?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    Ok((authority.to_ascii_lowercase(), key::encode(&path).into_owned()))
}

/// The host of an authority, in the form that cache keys use.
pub fn host_name(authority: &str) -> String {
    Authority::split(authority).host().trim_end_matches('.').to_ascii_lowercase()
}

/// Converts an internationalised host to ASCII (UTS #46), and keeps its port.
fn in_dns(authority: &str) -> Option<String> {
    let authority = Authority::split(authority);
    Some(idna::domain_to_ascii(authority.host()).ok()? + authority.port_suffix())
}

/// Cuts each URL in a text down to its scheme, host and port. User names, paths and queries often hold secrets.
pub fn without_url_details(text: &str) -> String {
    static URL: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(://)(?:[^\s"/?#]*@)?([^\s"/?#]*)[^\s"]*"#).expect("the pattern is valid")
    });
    URL.replace_all(text, "$1$2").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both(url: &str) -> String {
        let (authority, path) = split(url).unwrap_or_else(|why| panic!("{url:?}: {why}"));
        authority + &path
    }

    #[test]
    fn an_address_is_read_as_a_browser_reads_it() {
        for (written, asked) in [
            ("HTTPS://WWW.Example.org/caf\u{e9}", "www.example.org/caf%C3%A9"),
            (" http://example.org/a b?q=\u{fc}#top ", "example.org/a%20b?q=%C3%BC"),
            ("m\u{fc}nchen.example", "xn--mnchen-3ya.example/"),
            ("https://M\u{dc}NCHEN.example:8443/", "xn--mnchen-3ya.example:8443/"),
            ("example.org?q=100%", "example.org/?q=100%"),
            ("[::1]:8080/a%c3%a9", "[::1]:8080/a%c3%a9"),
        ] {
            assert_eq!(both(written), asked, "{written:?}");
        }
    }

    #[test]
    fn a_name_that_no_request_can_match_is_refused() {
        for (written, hint) in [
            ("", "empty"),
            ("/a", "names no host"),
            ("ftp://example.org/", "not http or https"),
            ("*.example.org", "not a single host"),
            ("user@example.org/", "not a URL"),
            ("exam ple.org/", "not a URL"),
        ] {
            let why = split(written).expect_err(written);
            assert!(why.contains(hint), "{written:?}: {why}");
        }
    }
}
