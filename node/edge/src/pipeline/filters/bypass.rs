//! The rules that keep requests away from the cache.

use std::sync::Arc;

use http::header::COOKIE;
use memchr::memchr_iter;
use starling_proto::cache::{packed::Lines, path::Readings};

use crate::{BypassRule, ServiceSettings, pipeline::Filter, types::Request};

struct Bypass(Arc<ServiceSettings>);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    (!settings.bypass.is_empty()).then(|| Box::new(Bypass(Arc::clone(settings))) as _)
}

impl Filter for Bypass {
    fn bypasses(&self, request: &Request, path: &Readings<'_>) -> bool {
        self.0.bypass.iter().any(|rule| rule.holds(path, &request.fields))
    }
}

impl BypassRule {
    /// Whether all that is set holds for a request; a rule in which nothing is set matches none.
    pub fn matches(&self, path_and_query: &str, headers: &impl Lines) -> bool {
        self.holds(&Readings::of(path_and_query), headers)
    }

    fn holds(&self, path: &Readings<'_>, fields: &impl Lines) -> bool {
        let Self { path_prefix, header, header_value, cookie } = self;
        let is_wanted = |value: &[u8]| header_value.as_ref().is_none_or(|wanted| wanted.as_bytes() == value);
        (path_prefix.is_some() || header.is_some() || cookie.is_some())
            && path_prefix.as_ref().is_none_or(|prefix| path.any(|path| path.starts_with(prefix)))
            && header.as_ref().is_none_or(|name| fields.lines(name).any(is_wanted))
            && cookie.as_ref().is_none_or(|pattern| has_cookie(fields, pattern))
    }
}

fn has_cookie(fields: &impl Lines, pattern: &str) -> bool {
    let (name, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |prefix| (prefix, true));
    let is_named = |rest: &[u8]| {
        let after = rest.trim_ascii_start().strip_prefix(name.as_bytes());
        after.is_some_and(|after| is_prefix || matches!(after.trim_ascii_start(), [] | [b'=' | b';', ..]))
    };
    // Other cookies in the same field may hold bytes that are not ASCII.
    fields
        .lines(&COOKIE)
        .any(|line| is_named(line) || memchr_iter(b';', line).any(|at| is_named(&line[at + 1..])))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[test]
    fn a_bypass_rule_matches_when_all_it_sets_holds() {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::COOKIE, HeaderValue::from_static("theme=dark; wordpress_logged_in_7=x"));
        let rule = BypassRule {
            path_prefix: Some("/blog/".to_owned()),
            cookie: Some("wordpress_logged_in_*".to_owned()),
            ..BypassRule::default()
        };
        assert!(rule.matches("/blog/1", &headers));
        assert!(!rule.matches("/shop/1", &headers));
        assert!(!rule.matches("/blog/1", &HeaderMap::new()));
        assert!(!BypassRule::default().matches("/", &headers), "an empty rule matches nothing");
        let cookies = HeaderValue::from_bytes("city=Zürich; wordpress_logged_in_7=x".as_bytes());
        headers.insert(http::header::COOKIE, cookies.expect("a field may hold such bytes"));
        assert!(rule.matches("/blog/1", &headers));
    }
}
