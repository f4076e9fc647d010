//! The route patterns of Cloudflare Workers, and the conditions that select the same requests.

use std::{fmt, sync::LazyLock};

use anyhow::{Context, Result, ensure};
use regex::Regex;
use serde_json::Value;
use starling_proto::{HostPattern, cache::path::normalised, settings::formats::is_dns_name};
use url::Url;

/// Matches what [`Route::condition`] writes.
static CONDITION: LazyLock<Regex> = LazyLock::new(|| {
    let scheme = r#"(?:http\.request\.scheme eq "(https?)" and )?"#;
    let rest = r#"http\.host wildcard "([^"]+)" and http\.request\.uri(?:\.path)? strict wildcard "([^"]+)""#;
    Regex::new(&format!(r"^\({scheme}{rest}\)$")).expect("the expression is valid")
});

/// No part of a route has a quote, a backslash or a space.
pub struct Route {
    scheme: Option<String>,
    /// It may begin with `*`.
    host: String,
    /// It may end with `*`.
    path: String,
}

impl Route {
    /// Reads `route`, or an item of `routes`: a pattern, or a table with one.
    pub fn read(written: &Value) -> Result<Self> {
        let pattern = written.as_str().or(written["pattern"].as_str()).context("it has no `pattern`")?;
        if written["custom_domain"] == true {
            ensure!(!pattern.contains(['*', '/']), "a custom domain has no `*` and no path");
            return Self::parse(&format!("{pattern}/*"));
        }
        Self::parse(pattern)
    }

    fn parse(pattern: &str) -> Result<Self> {
        let (scheme, rest) = match pattern.split_once("://") {
            Some((scheme, rest)) => (Some(scheme.to_ascii_lowercase()), rest),
            None => (None, pattern),
        };
        ensure!(
            matches!(scheme.as_deref(), None | Some("http" | "https")),
            "its scheme is not http or https"
        );
        ensure!(!rest.starts_with('/'), "it must begin with a host, as in example.org/api/*");
        let url = Url::parse(&format!("https://{rest}"))?;
        ensure!(url.port().is_none() && !rest.contains(['?', '#']), "it may have no port, query or fragment");

        let host = url.host_str().unwrap_or_default().to_owned();
        let path = normalised(url.path());
        let name = host.strip_prefix("*.").or(host.strip_prefix('*')).unwrap_or(&host);
        let stem = path.strip_suffix('*').unwrap_or(&path);
        ensure!(!name.contains('*') && !stem.contains('*'), "`*` may only begin the host or end the path");
        ensure!(host == "*" || is_dns_name(name), "{host} is no host name");
        Ok(Self { scheme, host, path })
    }

    fn condition(&self) -> String {
        let Self { scheme, host, path } = self;
        let scheme = scheme.as_ref().map(|scheme| format!("http.request.scheme eq \"{scheme}\" and "));
        // A pattern covers the query too, so one without a final `*` matches no URL that has a query.
        let field = if path.ends_with('*') { "http.request.uri.path" } else { "http.request.uri" };
        format!(
            "({}http.host wildcard \"{host}\" and {field} strict wildcard \"{path}\")",
            scheme.unwrap_or_default()
        )
    }

    /// The shortest path that the route matches.
    pub fn stem(&self) -> &str {
        self.path.trim_end_matches('*')
    }

    pub fn has_path(&self, path: &str) -> bool {
        self.path.strip_suffix('*').map_or(self.path == path, |stem| path.starts_with(stem))
    }

    /// The narrower of the route's host and another host or wildcard, if they have a host in common.
    pub fn common_host<'a>(&'a self, other: &'a str) -> Option<&'a str> {
        if HostPattern(&self.host).matches(other) {
            return Some(other);
        }
        HostPattern(other).matches(&self.host).then_some(self.host.as_str())
    }

    /// Whether some request matches both routes.
    pub fn overlaps(&self, other: &Self) -> bool {
        let shares_scheme = self.scheme.is_none() || other.scheme.is_none() || self.scheme == other.scheme;
        let shares_path = self.has_path(other.stem()) || other.has_path(self.stem());
        shares_scheme && shares_path && self.common_host(&other.host).is_some()
    }

    /// Of two routes that overlap, Cloudflare takes the one for which this is greater.
    pub fn specificity(&self) -> impl Ord + use<> {
        let rank = |part: &str| (!part.contains('*'), part.len());
        (rank(&self.host), rank(&self.path), self.scheme.is_some())
    }
}

impl fmt::Display for Route {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scheme) = &self.scheme {
            write!(out, "{scheme}://")?;
        }
        write!(out, "{}{}", self.host, self.path)
    }
}

/// The condition for the requests that match any of these routes.
pub fn to_condition(routes: &[Route]) -> String {
    Vec::from_iter(routes.iter().map(Route::condition)).join(" or ")
}

/// The routes of a condition, if [`to_condition`] has written it.
pub fn from_condition(condition: &str) -> Option<Vec<Route>> {
    let route = |alternative| {
        let parts = CONDITION.captures(alternative)?;
        let scheme = parts.get(1).map(|scheme| scheme.as_str().to_owned());
        Some(Route { scheme, host: parts[2].to_owned(), path: parts[3].to_owned() })
    };
    condition.split(" or ").map(route).collect()
}
