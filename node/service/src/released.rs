//! Released functions that the node does not use. Programs that call them keep working.

use std::sync::Arc;

use http::header::COOKIE;
use starling_proto::{
    FieldList,
    cache::{packed::Lines, path},
};
use starling_rules::language::encode_path;

use super::{
    BypassRule, Matcher, Redirect, Route, Scheme, Service, ServiceSettings, answers,
    rules::{
        Protection,
        readings::{self, Paths, Scene, USUAL},
    },
    synthetic::Synthetic,
    types::{ClientHead, Request},
};

#[doc(hidden)]
impl Service {
    pub fn for_request(&self, request: &ClientHead) -> Option<Arc<Self>> {
        let resolved = path::resolved(&request.path_and_query);
        let route =
            self.settings.routes.iter().find(|route| route.matcher.matches(&resolved, request.scheme))?;
        let name = Some(route.matcher.to_string());
        let pool = self.with_routes().find(|known| known.route == name).unwrap_or(self).pool.clone();
        let service = Self::new(
            Arc::new(route.settings(&self.settings)),
            pool,
            Arc::clone(&self.rules),
            self.counted.clone(),
        );
        Some(Arc::new(Self { route: name, ..service }))
    }
}

#[doc(hidden)]
impl Route {
    /// The service's settings, as they are for the requests of this route.
    pub fn settings(&self, service: &ServiceSettings) -> ServiceSettings {
        let mut settings = ServiceSettings { routes: Vec::new(), ..service.clone() };
        if let Some(pool) = &self.pool {
            (settings.pool, settings.bucket) = (pool.clone(), None);
        }
        if self.bypass {
            settings.bypass = vec![BypassRule { path_prefix: Some("/".to_owned()), ..BypassRule::default() }];
        }
        settings.policy.ttl_override.splice(..0, self.lifetime());
        settings.redirect.clone_from(&self.redirect);
        settings.request_headers.extend_from_slice(&self.request_headers);
        settings.response_headers.extend_from_slice(&self.response_headers);
        settings
    }
}

#[doc(hidden)]
impl Matcher {
    /// Whether the conditions hold for a [resolved](path::resolved) path.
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
