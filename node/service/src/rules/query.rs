//! The query that the origin gets, where it is not the one that the key has.

use starling_proto::cache::key::{self, KeyRules, QueryRule, split_query};

use super::Rule;
use crate::{RoutedRequest, Service};

/// Takes the parameters that the `unkeyed` rules ignore out of the key. Those that a rewrite has made stay in it, although the
/// service's key rules would drop a client's.
#[inline(never)]
pub(super) fn separate(service: &Service, request: &mut RoutedRequest, unkeyed: &[u32], matched: &[u32]) {
    let (rules, target) = (&service.settings.key, request.origin_target());
    if unkeyed.is_empty() && (rules.query == QueryRule::All || !target.contains('?')) {
        return;
    }
    let rule = |position: &u32| &*service.rules.get(*position).rule;
    let of_client = key::origin_target(&request.target);
    let is_made = |parameter: &str| {
        let name = parameter.split('=').next().unwrap_or_default();
        !split_query(&of_client)
            .1
            .unwrap_or_default()
            .split('&')
            .any(|known| known == key::origin_target(parameter))
            || matched
                .iter()
                .filter_map(|position| rule(position).rewrite.as_ref())
                .any(|template| template.has_parameter(name))
    };
    let is_ignored = |parameter: &str| unkeyed.iter().any(|position| rule(position).ignores(parameter));
    let is_kept = |parameter: &str| keeps(rules, parameter);
    let sorted = KeyRules { query: QueryRule::All, ..rules.clone() };
    let with = |is_wanted: &dyn Fn(&str) -> bool| {
        key::keyed_target(&retain(target, |parameter| is_made(parameter) || is_wanted(parameter)), &sorted)
    };
    let keyed = with(&|parameter| is_kept(parameter) && !is_ignored(parameter));
    let fetched = with(&|parameter| is_kept(parameter) || is_ignored(parameter));
    let named = retain(&request.target, |parameter| !is_ignored(parameter));
    if unkeyed.is_empty() && keyed == key::keyed_target(target, rules) {
        return;
    }
    let RoutedRequest { head, notes } = request;
    if notes.target.is_some() {
        notes.named_parts.push(format!("target={keyed}").into());
    } else if named == head.target {
        return;
    }
    notes.target.get_or_insert(std::mem::replace(&mut head.target, named));
    notes.fetched = Some(fetched);
}

impl Rule {
    /// Whether `query_allow` or `query_deny` keeps a parameter out of the key.
    pub(crate) fn ignores(&self, parameter: &str) -> bool {
        self.key_rules.as_ref().is_some_and(|rules| !keeps(rules, parameter))
    }
}

fn keeps(rules: &KeyRules, parameter: &str) -> bool {
    key::keyed_target(&["/?", parameter].concat(), rules) != "/"
}

pub(crate) fn retain(target: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let (path, query) = split_query(target);
    let kept: Vec<_> =
        query.iter().flat_map(|query| query.split('&')).filter(|parameter| is_wanted(parameter)).collect();
    if kept.is_empty() { path.to_owned() } else { format!("{path}?{}", kept.join("&")) }
}
