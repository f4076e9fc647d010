//! Judges a valid change against this mesh, before it is committed.
//!
//! A change is refused if it would give visitors wrong responses. It gets a warning if it only waits for something, or if a
//! machine outside the mesh may make it work.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use http::Uri;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use starling_api::why::TrialRequest;
use starling_base::tasks::spawn_blocking;
use starling_edge::{ALL, Protection, ServiceSettings, Simulator};
use starling_firewall::Mode;
use starling_proto::{
    HostPattern,
    purge::{
        Catalog,
        kinds::{BUCKET, FUNCTION, SETTING, WAF_SET},
    },
    roster::{Public, Roster},
};
use starling_rules::{
    Condition,
    facts::{CRAWLERS, Fact},
    language::Uses,
};
use starling_service::{rules::effect::RuleExample, service::Services};
use starling_state::services::{Edit, FROM_FILE};

use super::{
    AdminState, Answer, ApiError, Permit, grants::definition::check_condition, request_of, site_redirects,
    waf::matches::warn_of_blocking,
};

/// The rules for all services are tried with so many of them.
const SERVICES_MAX: usize = 64;

/// The result of a change, with what may keep it from working.
#[derive(Serialize, Deserialize)]
pub struct Reviewed<T> {
    #[serde(flatten)]
    pub result: T,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// It refers to the schema of the result, so that this keeps its released name.
impl<T: JsonSchema> JsonSchema for Reviewed<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("Reviewed{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let description = "What the change names and the mesh lacks, and values that are probably not meant.";
        json_schema!({
            "type": "object",
            "allOf": [generator.subschema_for::<T>()],
            "properties": { "warnings": { "description": description, "type": "array", "items": { "type": "string" } } },
        })
    }
}

/// What the review has found in a change that it accepts.
#[derive(Default)]
pub(super) struct Findings {
    pub warnings: Vec<String>,
    /// The warnings about new guards that cannot act. Forms refuse such a change.
    pub refusals: Vec<String>,
    /// By the name of the service.
    pub examples: BTreeMap<String, Vec<RuleExample>>,
}

struct Review<'a> {
    state: &'a AdminState,
    catalog: Arc<Catalog>,
    roster: Roster,
    /// It routes with the services as they are after the change.
    simulator: Simulator,
    protection: Protection,
    /// The lists that have entries, or get them from a limit.
    lists: BTreeSet<String>,
    found: Findings,
}

/// Reviews edits that are made together.
pub(super) async fn services(state: &AdminState, edits: Vec<Edit>) -> Answer<Findings> {
    services_with_lists(state, edits, Vec::new()).await
}

/// Reviews edits of services that are made after these lists have been filled.
pub(super) async fn services_with_lists(
    state: &AdminState,
    edits: Vec<Edit>,
    lists: Vec<String>,
) -> Answer<Findings> {
    let own_state = state.clone();
    let review = spawn_blocking(move || -> Answer<_> {
        let state = own_state;
        let settings = |(name, text): &Edit| match text.as_deref()? {
            FROM_FILE => None,
            text => state.editor.parse(name, text).ok().map(Arc::new),
        };
        let changed: Vec<_> = edits.iter().filter_map(settings).collect();
        let names: Vec<_> = edits.iter().map(|(name, _)| name.clone()).collect();
        let Some(mut review) = Review::new(&state, &names, changed.clone()) else {
            return Ok(Default::default());
        };
        review.lists.extend(lists);
        changed.iter().try_for_each(|service| review.service(service))?;
        edits.iter().filter(|(_, text)| text.is_none()).for_each(|(name, _)| review.deletion(name));
        let present =
            Simulator::new(Services::clone(&state.edge()?.current_services()), review.protection.clone());
        changed.iter().for_each(|service| review.effect(&present, service));
        Ok((review.found, changed))
    });
    let (mut found, changed) = review.await??;
    for service in changed {
        if let Some(waf) = &service.waf
            && waf.mode == Mode::Block
            && is_detecting(state, &service.name)?
        {
            found.warnings.extend(warn_of_blocking(state, &service.name, Arc::clone(waf)).await?);
        }
    }
    Ok(found)
}

fn is_detecting(state: &AdminState, service: &str) -> Answer<bool> {
    let services = state.edge()?.current_services();
    Ok(services.firewalls().any(|(name, waf)| name == service && waf.mode == Mode::Detect))
}

/// The same for the condition of a function.
pub(super) fn function(
    state: &AdminState,
    permit: &Permit,
    service: &str,
    name: &str,
    when: Option<&str>,
) -> Answer<Vec<String>> {
    let Some(when) = when.and_then(|when| when.parse::<Condition>().ok()) else { return Ok(Vec::new()) };
    check_condition(state, permit, service, when.uses())?;
    let Some(mut review) = Review::new(state, &[], Vec::new()) else { return Ok(Vec::new()) };
    review.expression(&format!("function {name}"), when.uses(), &[])?;
    Ok(review.found.warnings)
}

/// The same for the deletion of a list.
pub(super) fn list_deletion(state: &AdminState, name: &str) -> Answer<Vec<String>> {
    let is_read = state.edge()?.current_services().needs().0.contains(name);
    Ok(Vec::from_iter(
        is_read.then(|| format!("rules still read the list {name}, which has lost its entries")),
    ))
}

/// Whether any node may serve DNS. One of an earlier release does not say.
pub fn mesh_serves_dns(catalog: &Catalog) -> bool {
    catalog.value(SETTING.name, "dns").is_some() || may_any(&Roster::of(catalog), |node| !node.dns.is_empty())
}

fn may_any(roster: &Roster, has: impl Fn(&Public) -> bool) -> bool {
    roster.nodes.values().any(|node| node.public.as_ref().is_none_or(&has))
}

impl<'a> Review<'a> {
    fn new(state: &'a AdminState, replaced: &[String], changed: Vec<Arc<ServiceSettings>>) -> Option<Self> {
        let (edge, catalog) = (state.edge.as_ref()?, state.records.catalog());
        let (services, protection) =
            (edge.current_services().update(replaced, changed).0, Protection::clone(&edge.protection()));
        let rules = services.rule_sets().flat_map(|(_, set)| set.matches());
        let filled = rules.filter_map(|(rule, _)| rule.limit.as_ref()?.list.clone());
        let lists = filled.chain(protection.environment.lists.0.keys().cloned()).collect();
        let (simulator, roster) = (Simulator::new(services, protection.clone()), Roster::of(&catalog));
        Some(Self { state, catalog, roster, simulator, protection, lists, found: Findings::default() })
    }

    fn service(&mut self, service: &ServiceSettings) -> Answer<()> {
        let subject =
            if service.name == ALL { "rules".to_owned() } else { format!("service {}", service.name) };
        let served = self.state.edge()?.current_services();
        let present =
            served.rule_sets().filter(|(name, _)| *name == service.name).flat_map(|(_, set)| set.matches());
        let read: Vec<Fact> =
            present.flat_map(|(rule, _)| rule.uses()).flat_map(|uses| uses.fields.clone()).collect();
        for rule in service.rules.iter() {
            rule.uses()
                .try_for_each(|uses| self.expression(&format!("{subject}: {}", rule.name()), uses, &read))?;
        }
        let with_subject =
            |error: ApiError| ApiError { message: format!("{subject}: {}", error.message), ..error };
        let mut warnings = self.firewall(service).map_err(with_subject)?;
        warnings.extend(self.redirects(service).map_err(with_subject)?);
        warnings.extend(
            [
                self.https(service),
                self.steering(service),
                self.region(service),
                self.source(service),
                self.mail(service),
            ]
            .into_iter()
            .flatten(),
        );
        self.found.warnings.extend(warnings.iter().map(|warning| format!("{subject}: {warning}")));
        self.found.warnings.extend(service.warnings(&[]));
        self.found.warnings.extend(self.ttls_for_all_services(service));
        Ok(())
    }

    fn effect(&mut self, present: &Simulator, service: &ServiceSettings) {
        let change = self.simulator.review_change(present, &service.name);
        self.found.warnings.extend(change.flaws.warnings(service));
        self.found.refusals.extend(change.refusals);
        self.found.examples.insert(service.name.clone(), change.examples);
    }

    /// A `ttl` for all services does harm in those with certain presets, whichever of the two changes.
    fn ttls_for_all_services(&self, changed: &ServiceSettings) -> Vec<String> {
        let services = self.simulator.services();
        let affected = services.iter().filter(|one| changed.name == ALL || *one.name == changed.name);
        affected.flat_map(|one| services.wide_shared_ttl_warnings(&one.settings)).take(SERVICES_MAX).collect()
    }

    fn deletion(&mut self, name: &str) {
        let list = site_redirects::own_list(name);
        if self.lists.contains(&list) {
            self.found
                .warnings
                .push(format!("the list {list} stays, and belongs to a new service of that name"));
        }
        let functions = self.catalog.records(FUNCTION.name).filter(|record| record.value.is_some());
        for function in functions.filter(|record| record.key.split('/').next() == Some(name)) {
            self.found.warnings.push(format!(
                "the function {} stays, and runs again in a new service of that name",
                function.key
            ));
        }
    }

    /// What the present definition has `read` too must not hold up an edit or a rollback.
    fn expression(&mut self, subject: &str, uses: &Uses<Fact>, read: &[Fact]) -> Answer<()> {
        let geo = &self.protection.environment.geo;
        for fact in &uses.fields {
            let (what, is_known) = match fact {
                Fact::Country | Fact::Continent | Fact::IsInEu => {
                    ("country", geo.samples().any(|ip| geo.place(ip).country.is_some()))
                }
                Fact::Asn => ("AS number", geo.samples().any(|ip| geo.place(ip).asn.is_some())),
                Fact::Subdivision => ("subdivision", geo.samples().any(|ip| geo.subdivision(ip).is_some())),
                Fact::City => ("city", geo.samples().any(|ip| geo.city(ip).is_some())),
                _ => continue,
            };
            if geo.is_empty() && !read.contains(fact) {
                return Err(ApiError::invalid(format!(
                    "{subject} reads the client's {what}, and this node has no GeoIP file: first set `urls` or `files` in [geo]"
                )));
            }
            if !is_known {
                self.found.warnings.push(format!(
                    "{subject} reads the client's {what}, which the files of [geo] seem to lack"
                ));
            }
        }
        let crawlers = uses.fields.iter().any(|fact| matches!(fact, Fact::IsCrawler | Fact::CrawlerCategory));
        let named = uses.lists.iter().map(String::as_str).chain(crawlers.then_some(CRAWLERS));
        self.found.warnings.extend(named.filter(|list| !self.lists.contains(*list)).map(|list| {
            format!("{subject} reads the list {list}, which is absent or empty: `starling lists add` or `follow` fills it")
        }));
        Ok(())
    }

    fn firewall(&self, service: &ServiceSettings) -> Answer<Vec<String>> {
        let Some(waf) = &service.waf else {
            let idle = service.rules.iter().filter(|rule| rule.waf.is_some() && service.name != ALL);
            return Ok(idle
                .map(|rule| format!("{} sets `waf`, and the service has no firewall", rule.name()))
                .collect());
        };
        // A node keeps a deleted set for the services that name it.
        let set = self.state.edge()?.firewall().set_of(waf);
        if set.is_none() && self.catalog.value(WAF_SET.name, &waf.rules).is_none() {
            let message =
                format!("the mesh has no set {:?}: `starling waf rules set` gives it one", waf.rules);
            return Err(ApiError::field("waf.rules", message));
        }
        let unknown = waf.exclusions.iter().filter_map(|exclusion| set.as_ref()?.check(exclusion).err());
        Ok(unknown.map(|why| format!("waf.exclusions: {why}")).collect())
    }

    /// The loop of another definition must not hold up this one.
    fn redirects(&self, service: &ServiceSettings) -> Answer<Option<String>> {
        let (all, prefix) = (self.simulator.services(), format!("{}/", service.name));
        let others = all.iter().take(if service.name == ALL { SERVICES_MAX } else { 0 });
        let loops = all
            .by_name(&service.name)
            .into_iter()
            .chain(others)
            .filter_map(|one| self.simulator.redirect_loop(one));
        let mut warning = None;
        for found in loops {
            if found.is_certain && found.rules.iter().any(|rule| rule.starts_with(&prefix)) {
                return Err(ApiError::invalid(found.to_string()));
            }
            warning = Some(found.to_string());
        }
        Ok(warning)
    }

    fn https(&self, service: &ServiceSettings) -> Option<String> {
        service.https_only.then_some(())?;
        let own = (self.state.public)();
        let lack = if own.https.is_empty() && !may_any(&self.roster, |node| !node.https.is_empty()) {
            "no node listens for HTTPS: set `https` in [node]".to_owned()
        } else if own.sections.contains_key("acme") || self.catalog.value(SETTING.name, "acme").is_some() {
            return None;
        } else {
            let names: BTreeSet<_> =
                self.state.certificates.list().into_iter().flat_map(|one| one.hosts).collect();
            let is_covered = |host: &str| {
                names.contains(host)
                    || HostPattern::wildcard_over(host).is_some_and(|wildcard| names.contains(&wildcard))
            };
            let host = service.hosts.iter().find(|host| *host != "*" && !is_covered(host))?;
            format!(
                "no certificate is for {host}: set [acme], or upload one with `starling certificates set`"
            )
        };
        Some(format!("`https` redirects all visitors, and {lack}"))
    }

    fn mail(&self, service: &ServiceSettings) -> Option<String> {
        let is_lacking =
            !service.notify.as_ref()?.mail.is_empty() && !self.state.telemetry.as_ref()?.has_mail_server();
        is_lacking.then(|| "its alerts cannot go by mail until an administrator has set [mail]".to_owned())
    }

    fn steering(&self, service: &ServiceSettings) -> Option<String> {
        let names = &service.steering.as_ref()?.names;
        let is_off = (self.state.public)().dns.is_empty() && !mesh_serves_dns(&self.catalog);
        let name = names.iter().find(|name| is_off || self.state.editor.cannot_steer(name))?;
        let remedy = match is_off {
            true => "`starling dns enable` turns DNS on",
            false => "it must be among the `names` of a zone, and not be its apex",
        };
        Some(format!("no DNS server steers {name} in `steering.names`: {remedy}"))
    }

    fn region(&self, service: &ServiceSettings) -> Option<String> {
        let (wanted, view) = (service.shield_region.as_ref()?.to_string(), (self.state.view)());
        let regions: BTreeSet<_> =
            view.members.values().map(|member| &member.profile.ticket.claim.region).collect();
        (!regions.contains(&wanted))
            .then(|| format!("`shield_region` is {wanted:?}, and the mesh has nodes only in {regions:?}"))
    }

    fn source(&self, service: &ServiceSettings) -> Option<String> {
        if service.only_answers() {
            let url = format!("https://{}/any", service.hosts.first()?.replace('*', "www"));
            let request = request_of(&TrialRequest { url, ..Default::default() }).ok()?;
            let is_partial = self.simulator.explain(request, 0)?.rule? == "no-source";
            return is_partial
                .then(|| "it has no `origins`, so URLs that no rule answers get 404".to_owned());
        }
        if service.bucket.is_some() && service.pool.origins.is_empty() {
            let is_empty = self.catalog.value(BUCKET.name, &service.name).is_none();
            return is_empty.then(|| "its bucket is empty until `starling push` fills it".to_owned());
        }
        let is_own = |url: &Uri| {
            url.port_u16().is_none_or(|port| [80, 443].contains(&port))
                && service.hosts.iter().any(|host| url.host() == Some(host.as_str()))
        };
        let url = service.pool.origins.iter().filter_map(|origin| origin.url.parse().ok()).find(is_own)?;
        Some(format!(
            "the origin {} is one of its own hosts, so requests loop once that name leads to the mesh",
            url.host()?
        ))
    }
}
