//! Decides which requests of a service a project gets, beside the functions that the service has.
//!
//! | the project has | its condition |
//! | --- | --- |
//! | `--when` | that expression |
//! | routes | the routes, unless they would take another function's requests or lose their own |
//! | neither, and a function already | the condition of that function |
//! | neither | none, unless it has switched off its addresses or would serve another environment's visitors |

use std::{cmp::Ordering, collections::BTreeMap};

use anyhow::{Result, bail, ensure};
use starling_api::functions::{FunctionsReport, Options};

use super::{
    route::{self, Route},
    warn,
    wrangler::Config,
};
use crate::{Client, ClientError, NETWORK_TIMEOUT, services::path_of};

/// The service that a project is deployed to.
pub struct Destination {
    pub service: String,
    pub hosts: Vec<String>,
    /// The current version of each function, by its name.
    pub functions: BTreeMap<String, Options>,
}

impl Destination {
    pub async fn fetch(client: Client, service: String) -> Result<Self, ClientError> {
        let hosts = client.parse(client.get(&path_of(&service), NETWORK_TIMEOUT).await?["hosts"].take())?;
        let report: FunctionsReport =
            client.parse(client.get("/v1/functions", 2 * NETWORK_TIMEOUT).await?)?;
        let of_service = report.functions.into_iter().filter(|function| function.service == service);
        let functions = BTreeMap::from_iter(of_service.filter_map(|function| {
            let current = function.versions.into_iter().find(|version| version.number == function.version)?;
            Some((function.name, current.options))
        }));
        Ok(Self { service, hosts, functions })
    }

    /// The condition to set. Without one, a function keeps its own, and a new one gets all requests that no other takes.
    pub fn condition(&self, config: &Config, name: &str, when: Option<String>) -> Result<Option<String>> {
        if when.is_some() {
            if !config.enabled_routes.is_empty() {
                warn("--when takes the place of the routes in the Wrangler file");
            }
            return Ok(when);
        }
        if !config.enabled_routes.is_empty() {
            return self.condition_of_routes(config, name).map(Some);
        }

        let environment = &config.environment;
        ensure!(config.routes.is_empty(), "all routes have `enabled = false`: enable one, or give --when");
        if self.functions.contains_key(name) {
            return Ok(None);
        }
        ensure!(
            config.workers_dev != Some(false),
            "with `workers_dev = false` and no route, the project asks for no requests: add `routes`, or give --when"
        );
        if !environment.is_top_function()
            && let Some(sibling) =
                environment.siblings.iter().find(|other| self.functions.contains_key(*other))
        {
            bail!(
                "{name} has no route, and would serve the visitors of {}, where {sibling} runs: give it `routes`, --when or \
                 another --service",
                self.service
            );
        }
        Ok(None)
    }

    /// A host or wildcard of the service that a route matches.
    pub fn host_for<'a>(&'a self, route: &'a Route) -> Option<&'a str> {
        self.hosts.iter().filter_map(|host| route.common_host(host)).min_by_key(|host| host.starts_with('*'))
    }

    fn condition_of_routes(&self, config: &Config, name: &str) -> Result<String> {
        let Config { environment, enabled_routes: routes, .. } = config;
        let top = &environment.top_function;
        if environment.inherits_routes && name != top && self.functions.contains_key(top) {
            bail!(
                "{name} inherits the routes of {top}, and would take its requests: give it its own `routes`, or --when"
            );
        }
        for route in routes {
            if self.host_for(route).is_some() {
                self.check_precedence(name, route)?;
            } else {
                warn(format_args!(
                    "the route {route} gets no requests until its host is among the `hosts` of {}",
                    self.service
                ));
            }
        }

        if let Some(current) = self.functions.get(name) {
            let is_served = |routes: &[Route]| routes.iter().any(|route| self.host_for(route).is_some());
            let former = current.when.as_deref().and_then(route::from_condition);
            ensure!(
                is_served(routes) || former.as_deref().is_some_and(|former| !is_served(former)),
                "{name} would lose all its requests, since no route has a host of {}: correct the routes, or give --when",
                self.service
            );
            if former.is_none() {
                let when = current.when.as_deref().unwrap_or("true");
                warn(format_args!("the routes replace the condition `{when}` of {name}"));
            }
        }
        Ok(route::to_condition(routes))
    }

    /// Cloudflare gives a request to the most specific route, and a node to the first function by name. Both must agree.
    fn check_precedence(&self, name: &str, route: &Route) -> Result<()> {
        for (other, options) in self.functions.iter().filter(|(other, _)| *other != name) {
            let rivals = options.when.as_deref().and_then(route::from_condition).unwrap_or_default();
            for rival in rivals.iter().filter(|rival| rival.overlaps(route)) {
                let place = match route.specificity().cmp(&rival.specificity()) {
                    Ordering::Equal => {
                        bail!("{other} has the route {route} already: change one of them, or delete {other}")
                    }
                    Ordering::Greater if name > other.as_str() => "before",
                    Ordering::Less if name < other.as_str() => "after",
                    _ => continue,
                };
                bail!(
                    "the route {route} must be tried {place} {rival} of {other}, but functions are tried in the order of their \
                     names: give {name} a name that sorts {place} {other}, or give --when"
                );
            }
        }
        Ok(())
    }
}
