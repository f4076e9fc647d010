//! Released types that have a successor, and released functions. The node does not use them.

mod services;
mod settings;

use http::header::COOKIE;
use starling_proto::{FieldList, cache::packed::Lines};
use starling_rules::language::encode_path;

pub use self::{
    services::{Service, Services, Simulator},
    settings::{ForwardAuth, Route, Rule, ServiceSettings, Staged, original_target},
};
use super::{
    BypassRule, Matcher, Redirect, Scheme, answers,
    rules::{
        ALL_PRESETS, Protection,
        readings::{self, Paths, Scene, USUAL},
    },
    synthetic::Synthetic,
    types::{ClientHead, Request},
};

/// The name and the rules of the first eleven presets. The length is a part of the type, so later presets are missing.
pub const PRESETS: [(&str, &str); 11] = {
    let mut presets = [("", ""); 11];
    let mut index = 0;
    while index < presets.len() {
        presets[index] = (ALL_PRESETS[index].name, ALL_PRESETS[index].rules);
        index += 1;
    }
    presets
};

#[doc(hidden)]
impl Matcher {
    /// Whether the conditions hold for a [resolved](starling_proto::cache::path::resolved) path.
    pub fn matches(&self, path: &str, scheme: Scheme) -> bool {
        let request = get(scheme, &encode_path(path.as_bytes()), FieldList::default());
        self.condition().is_ok_and(|condition| readings::matches(&condition, &request, &[]) & USUAL != 0)
    }
}

#[doc(hidden)]
impl BypassRule {
    /// Whether all that is set holds for a request; a rule in which nothing is set matches none.
    pub fn matches(&self, path_and_query: &str, headers: &impl Lines) -> bool {
        let names: Vec<_> = self.header.iter().cloned().chain([COOKIE]).collect();
        let fields =
            names.iter().flat_map(|name| headers.lines(name).map(move |line| (name, line))).collect();
        let request = get(Scheme::Http, path_and_query, fields);
        self.condition().is_ok_and(|condition| readings::matches(&condition, &request, &[]) != 0)
    }
}

#[doc(hidden)]
impl Redirect {
    pub fn to_https(request: &ClientHead) -> Option<Self> {
        let status = answers::to_https(&request.into())?;
        Some(Self { to: "https://{host}{uri}".to_owned(), status, pattern: None })
    }

    pub fn answer(&self, request: &ClientHead) -> Synthetic {
        self.respond(&request.into())
    }

    pub(crate) fn respond(&self, request: &Request) -> Synthetic {
        let (paths, protection) = (Paths::of(&request.target), Protection::default());
        let facts = paths.facts(request, &Scene::bare(&protection, &[]));
        Synthetic::redirect(
            self.status,
            &self.template().map_or_else(|_| self.to.clone(), |to| to.render(&facts)),
        )
    }
}

fn get(scheme: Scheme, target: &str, fields: FieldList) -> Request {
    Request::get(scheme, String::new(), target.to_owned(), fields, ([0; 4], 0).into())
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
