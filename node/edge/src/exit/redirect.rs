//! A source redirects the target that rules and the key have left. The exit gives the visitor back what was taken from it.
//!
//! This happens after the cache, so no stored redirect has anything of one visitor.

use std::collections::HashSet;

use starling_cache::Delivery;
use starling_outcomes::cache_result::Outcome;
use starling_proto::{Authority, FieldList, cache::key::split_query};
use starling_service::{
    Caller, RoutedRequest,
    request::{name_of, parameters},
    rules::Decision,
};

use super::context::Exit;

impl Exit<'_> {
    #[inline(never)]
    pub(crate) fn restore_location(&self, decision: &Decision, delivery: &mut Delivery, caller: Caller) {
        let is_relocated = relocate(self.request, decision, &mut delivery.fields).is_some();
        // A function may store what it gets.
        if !caller.is_function() {
            self.restore_parameters(decision, delivery);
        }
        self.restore_tokens(decision, &mut delivery.fields, is_relocated);
    }

    /// A redirect within the site keeps the parameters that the source has not seen, such as those of a campaign.
    fn restore_parameters(&self, decision: &Decision, delivery: &mut Delivery) -> Option<()> {
        let (Self { request, .. }, rules) = (self, &self.service?.rules);
        let asked = decision.asked_target(request);
        let location = str::from_utf8(delivery.fields.get("location")?).ok()?;
        let (to, fragment) = location.split_at(location.find('#').unwrap_or(location.len()));
        // A signature may cover the query.
        if !asked.contains('?')
            || !request.method.is_safe()
            || !self.is_own(to)
            || rules.unsigned(to).is_some()
        {
            return None;
        }
        let is_shared = !matches!(delivery.result.outcome, Outcome::Pass | Outcome::Uncacheable)
            || delivery.result.is_upstream_hit();
        let seen = match self.key {
            Some(key) if is_shared => [&*key.url, ""],
            _ => [&request.target, request.origin_target()],
        };
        let known: HashSet<_> = seen.into_iter().chain([to]).flat_map(parameters).map(name_of).collect();
        let unsigned = rules.unsigned(asked);
        let lost: Vec<_> = parameters(unsigned.as_deref().unwrap_or(asked))
            .filter(|parameter| !known.contains(&name_of(parameter)))
            .collect();
        let separator = match split_query(to).1 {
            _ if lost.is_empty() => return None,
            None => "?",
            Some("") => "",
            Some(_) => "&",
        };
        delivery.fields.set("location", [to, separator, &lost.join("&"), fragment].concat());
        Some(())
    }

    /// Whether a reference leads to the request's host, with or without `www.`, or to a host that the service names in full.
    fn is_own(&self, to: &str) -> bool {
        let authority = match ["//", "http://", "https://"].iter().find_map(|start| to.strip_prefix(start)) {
            Some(rest) => rest.split(['/', '?']).next().unwrap_or_default(),
            // Browsers skip tabs, and read a backslash as a slash.
            None => {
                let has_scheme = to.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
                return !to.is_empty() && !has_scheme && !to.contains(['\\', '\t']);
            }
        };
        let Some(host) = Authority::parse(authority).map(|parsed| parsed.host().to_ascii_lowercase()) else {
            return false;
        };
        let asked = Authority::split(&self.request.authority).host().to_ascii_lowercase();
        host.strip_prefix("www.").unwrap_or(&host) == asked.strip_prefix("www.").unwrap_or(&asked)
            || self.service.is_some_and(|service| service.settings.hosts.contains(&host))
    }

    /// A redirect within the site keeps the tokens of the client's path, unless the source has signed it.
    fn restore_tokens(&self, decision: &Decision, fields: &mut FieldList, is_relocated: bool) -> Option<()> {
        if decision.signed.is_empty() {
            return None;
        }
        let tokens = decision.path_tokens()?;
        let location = str::from_utf8(fields.get("location")?).ok()?;
        let site = format!("{}://{}", self.request.scheme.as_str(), self.request.authority);
        let (site, to) = location.strip_prefix(&site).map_or(("", location), |to| (&*site, to));
        to.strip_prefix('/').filter(|rest| !rest.starts_with(['/', '\\']))?;
        let unsigned = self.service?.rules.unsigned(to);
        if !is_relocated && unsigned.is_some() {
            return None;
        }
        fields.set("location", [site, tokens, unsigned.as_deref().unwrap_or(to)].concat());
        Some(())
    }
}

/// A source that adds or removes the last slash of a path knows only the target that rules have left. The client goes on
/// with its own path and query, which may hold its signature.
fn relocate(request: &RoutedRequest, decision: &Decision, fields: &mut FieldList) -> Option<()> {
    let location = str::from_utf8(fields.get("location")?).ok()?;
    let asked = decision.asked_target(request);
    let [to, sent, path] = [location, request.origin_target(), asked].map(|target| split_query(target).0);
    // Browsers would take the path for a host.
    if (request.notes.target.is_none() && decision.signed.is_empty())
        || path.starts_with("//")
        || path.contains('\\')
    {
        return None;
    }
    let site = format!("{}://{}", request.scheme.as_str(), request.authority);
    let (site, to) = to.strip_prefix(&site).map_or(("", to), |to| (&*site, to));
    let new = match path.strip_suffix('/') {
        None if to.strip_suffix('/') == Some(sent) => [path, "/"].concat(),
        Some(bare) if !bare.is_empty() && sent.strip_suffix('/') == Some(to) => bare.to_owned(),
        _ => return None,
    };
    let own_query =
        split_query(location).1.filter(|query| Some(*query) != split_query(request.origin_target()).1);
    let query = own_query.map_or_else(|| asked[path.len()..].to_owned(), |query| format!("?{query}"));
    fields.set("location", [site, &new, &query].concat());
    Some(())
}
