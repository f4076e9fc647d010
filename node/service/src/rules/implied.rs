//! The rules that a service's header edits, bypass rules, lifetime overrides and routes stand for.

use std::sync::Arc;

use starling_proto::cache::policy::TtlOverride;
use starling_rules::{Condition, language::quote};

use super::{Edit, Rule, Source};
use crate::{BypassRule, HeaderEdit, Matcher, Route, Scheme, ServiceSettings};

/// All rules of a service, in the order in which they run.
pub fn all(settings: &ServiceSettings) -> Result<Vec<Arc<Rule>>, String> {
    let named = |name: String, source, rule: Rule| Arc::new(Rule { name: Some(name), source, ..rule });
    let mut rules = Vec::new();
    if !settings.request_headers.is_empty() || !settings.response_headers.is_empty() {
        rules.push(named(
            "headers".to_owned(),
            Source::Edits,
            edits(&settings.request_headers, &settings.response_headers),
        ));
    }
    rules.extend(settings.rules.iter().chain(settings.preset_rules.iter()).cloned());
    for (index, bypass) in settings.bypass.iter().enumerate() {
        let rule =
            Rule { when: bypass.condition()?, bypass: true, actions: vec!["bypass"], ..Rule::default() };
        rules.push(named(format!("bypass[{index}]"), Source::Keys, rule));
    }
    for (index, line) in settings.policy.ttl_override.iter().enumerate() {
        let when = format!("path_starts_with({})", quote(&line.path_prefix)).parse()?;
        let rule = Rule { when, lifetime: Some(line.clone()), actions: vec!["ttl_ms"], ..Rule::default() };
        rules.push(named(format!("ttl_override[{index}]"), Source::Keys, rule));
    }
    for route in &settings.routes {
        rules.push(named(route.matcher.to_string(), Source::Route, route.rule()?));
    }
    Ok(rules)
}

fn edits(request: &[HeaderEdit], response: &[HeaderEdit]) -> Rule {
    let [request_headers, response_headers] =
        [request, response].map(|edits| edits.iter().map(Edit::from).collect());
    let actions = set([("request_headers", !request.is_empty()), ("response_headers", !response.is_empty())]);
    Rule { request_headers, response_headers, actions, ..Rule::default() }
}

fn set<const N: usize>(keys: [(&'static str, bool); N]) -> Vec<&'static str> {
    keys.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key).collect()
}

fn all_of(parts: impl IntoIterator<Item = Option<String>>, of_none: &str) -> Result<Condition, String> {
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    if text.is_empty() { of_none.parse() } else { text.parse() }
}

impl BypassRule {
    pub(crate) fn condition(&self) -> Result<Condition, String> {
        let header = self.header.as_ref().map(|name| match &self.header_value {
            Some(value) => {
                let value = quote(&String::from_utf8_lossy(value.as_bytes()));
                format!("any(http.request.headers[\"{name}\"][*] eq {value})")
            }
            None => format!("has_key(http.request.headers, \"{name}\")"),
        });
        let cookie = self.cookie.as_ref().map(|name| match name.strip_suffix('*') {
            Some(start) => format!("any(starts_with(http.request.cookies.names[*], {}))", quote(start)),
            None => format!("has_key(http.request.cookies, {})", quote(name)),
        });
        let prefix = self.path_prefix.as_ref().map(|prefix| format!("path_starts_with({})", quote(prefix)));
        all_of([prefix, header, cookie], "false")
    }
}

impl Matcher {
    pub(crate) fn condition(&self) -> Result<Condition, String> {
        let ends = |ending: &String| {
            format!(
                "ends_with(lower(http.request.uri.path.decoded), {})",
                quote(&ending.to_ascii_lowercase())
            )
        };
        let endings: Vec<_> = self.path_endings.iter().map(ends).collect();
        let parts = [
            self.scheme.map(|scheme| if scheme == Scheme::Https { "ssl" } else { "not ssl" }.to_owned()),
            self.path.as_ref().map(|path| format!("path_is({})", quote(path))),
            self.path_prefix.as_ref().map(|prefix| format!("path_starts_with({})", quote(prefix))),
            (!endings.is_empty()).then(|| format!("({})", endings.join(" or "))),
            self.path_pattern.as_ref().map(|pattern| {
                format!(
                    "http.request.uri.path.decoded matches {}",
                    quote(&format!("(?u){}", pattern.0.as_str()))
                )
            }),
        ];
        all_of(parts, "true")
    }
}

impl Route {
    fn rule(&self) -> Result<Rule, String> {
        let mut rule = edits(&self.request_headers, &self.response_headers);
        rule.actions.extend(set([
            ("redirect", self.redirect.is_some()),
            ("origins", self.pool.is_some()),
            ("bypass", self.bypass),
            ("ttl_ms", self.ttl_ms.is_some()),
        ]));
        if let Some(redirect) = &self.redirect {
            (rule.redirect, rule.redirect_status) = (Some(redirect.template()?), redirect.status);
        }
        let (when, pool) = (self.matcher.condition()?, self.pool.clone());
        Ok(Rule { when, pool, bypass: self.bypass, lifetime: self.lifetime(), last: true, ..rule })
    }

    pub(crate) fn lifetime(&self) -> Option<TtlOverride> {
        let (ignore_no_cache, spares_visitors) =
            (self.ignore_no_cache, !self.matcher.path_endings.is_empty());
        Some(TtlOverride { ttl_ms: self.ttl_ms?, ignore_no_cache, spares_visitors, ..TtlOverride::default() })
    }
}
