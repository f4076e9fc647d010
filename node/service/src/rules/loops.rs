//! Finds redirects that lead back to a URL, by routing the URLs that a service's rules name.

use std::{collections::BTreeSet, fmt, sync::Arc};

use http::Uri;
use starling_base::clock::unix_ms;

use super::{Rule, Simulator, internal::paths_in};
use crate::{Caller, Scheme, Service, types::Request};

const HOSTS_MAX: usize = 8;
const PATHS_MAX: usize = 64;
/// Browsers give up after so many.
const REDIRECTS_MAX: usize = 20;

#[non_exhaustive]
pub struct RedirectLoop {
    pub url: String,
    /// The rules on the way, each as `SERVICE/RULE`.
    pub rules: BTreeSet<String>,
    /// One rule redirects the URL to itself for every visitor, and its service names that host.
    pub is_certain: bool,
}

struct Step {
    url: Uri,
    rule: String,
    is_certain: bool,
}

impl Simulator {
    /// A certain loop if there is one, and otherwise any.
    pub fn redirect_loop(&self, service: &Service) -> Option<RedirectLoop> {
        let rules = service.rules.iter().map(|(_, compiled)| &compiled.rule);
        let mut redirects = rules.filter(|rule| rule.redirects()).peekable();
        redirects.peek()?;
        let paths: BTreeSet<_> =
            redirects.flat_map(|rule| paths_in(&rule.when)).take(PATHS_MAX).chain(["/", "/a"]).collect();
        let hosts = service.settings.hosts.iter().take(HOSTS_MAX).map(|host| host.replace('*', "www"));
        let sites = hosts.flat_map(|host| ["https", "http"].map(|scheme| format!("{scheme}://{host}")));
        let urls =
            sites.flat_map(|site| paths.iter().filter_map(move |path| format!("{site}{path}").parse().ok()));
        urls.filter_map(|url| self.follow(url)).min_by_key(|found| !found.is_certain)
    }

    fn follow(&self, mut url: Uri) -> Option<RedirectLoop> {
        let mut steps = Vec::new();
        let start = loop {
            let (step, next) = self.step(url)?;
            steps.push(step);
            match steps.iter().position(|step| step.url == next) {
                Some(start) => break start,
                None if steps.len() == REDIRECTS_MAX => break 0,
                None => url = next,
            }
        };
        Some(RedirectLoop {
            url: steps[start].url.to_string(),
            is_certain: matches!(&steps[start..], [only] if only.is_certain),
            rules: steps.drain(start..).map(|step| step.rule).collect(),
        })
    }

    /// Another server may listen on a port that a URL names.
    fn step(&self, url: Uri) -> Option<(Step, Uri)> {
        let host = url.host().filter(|_| url.port().is_none())?.to_ascii_lowercase();
        let scheme = if url.scheme_str()? == "https" { Scheme::Https } else { Scheme::Http };
        let (target, peer) = (url.path_and_query()?.to_string(), ([203, 0, 113, 1], 0).into());
        let request = Request::get(scheme, host.clone(), target, Default::default(), peer);
        let service = self.services().for_authority(&host)?;
        let (explanation, decision) = self.route(request.into(), Caller::Draft, unix_ms())?;
        let (location, rule) = explanation.location.zip(explanation.rule)?;
        let site =
            if location.starts_with('/') { format!("{}://{host}", scheme.as_str()) } else { String::new() };
        // An earlier rule may end the list for some visitors.
        let is_for_all = decision.answered_by.is_some_and(|position| {
            let earlier = service.rules.iter().take(position as usize).map(|(_, compiled)| &compiled.rule);
            !earlier.filter(|rule| rule.last).chain([&service.rules.get(position).rule]).any(reads_visitor)
        });
        let rule = if rule.starts_with("*/") { rule } else { format!("{}/{rule}", service.name) };
        let is_certain = is_for_all && service.settings.hosts.contains(&host);
        Some((Step { url, rule, is_certain }, (site + &location).parse().ok()?))
    }
}

fn reads_visitor(rule: &Arc<Rule>) -> bool {
    rule.uses().flat_map(|uses| &uses.fields).any(|fact| fact.is_of_visitor())
}

impl fmt::Display for RedirectLoop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (url, rules) = (&self.url, Vec::from_iter(self.rules.iter().cloned()).join(" and "));
        match self.is_certain {
            true => write!(
                f,
                "{rules} redirects {url} to itself, which is a loop: give it a condition that leaves out its target"
            ),
            false => write!(f, "{url} may end in a redirect loop, through {rules}"),
        }
    }
}
