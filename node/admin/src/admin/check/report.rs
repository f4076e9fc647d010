//! `/v1/services/{name}/check`, and the same verdict as findings of `doctor`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::{
    certificates::{PendingCertificate, PendingState},
    check::{
        CHECK_TIMEOUT, CheckReport, CheckResult,
        CheckState::{Failed, Passed, Unchecked, Warning},
    },
    report,
};
use starling_edge::check::Depth;
use starling_link::rpc::ask_each;
use starling_proto::settings::formats::is_dns_name;
use tokio::time::{Instant, sleep, timeout};

use super::{
    causes, connectors,
    outcome::{ORIGIN_FAILURES, Outcome},
    survey::{Page, Seen, Survey, failing_at},
};
use crate::admin::{
    AdminState, Answer, Api, ApiError, Params, Permit,
    hosts::{Hosts, is_public_name},
    purge,
};

const ORDERS_TIMEOUT: Duration = Duration::from_secs(10);
const ORDERS_POLL: Duration = Duration::from_millis(200);
/// A check asks the nodes for this long whether their own requests to the origin fail.
const FAILING_TIMEOUT: Duration = Duration::from_secs(1);
const HOSTS_MAX: usize = 256;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Parameters {
    /// The `id` of a change. The check waits up to five seconds for all nodes to apply it, and ten for new
    /// certificates. At most five nodes then ask the origin.
    after: Option<String>,
    /// A host of the service and a path, such as `example.org/api/`, to request in place of the front pages. Only a token that
    /// may edit the service can give it.
    page: Option<String>,
    /// Without `after`, all nodes ask the origin. With this, only two of each PoP do, and those whose own requests to it fail.
    #[serde(default)]
    by_pop: bool,
}

/// The nodes that pass a check's requests on to the origin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OriginAskers {
    All,
    /// The dashboard checks a site whenever it is opened.
    ByPop,
    /// Every change is checked, and must not load the origin by the size of the mesh.
    Sample,
}

pub(crate) async fn check(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    Params(Parameters { after, page, by_pop }): Params<Parameters>,
) -> Answer<Json<CheckReport>> {
    permit.demand(&name)?;
    let askers = if after.is_some() {
        OriginAskers::Sample
    } else if by_pop {
        OriginAskers::ByPop
    } else {
        OriginAskers::All
    };
    if let Some(id) = after {
        api.applied(purge::id(&id)?).await;
        api.state.editor.settle(&name).await;
        api.state.await_orders(&name).await;
    }
    api.state.known_service(&name)?;
    let page = page.map(|page| api.state.chosen_page(&permit, &name, &page)).transpose()?;
    api.state.check_hosts(Some(&name), page, askers).await.map(Json)
}

impl AdminState {
    /// Gives new hosts the time to get their certificates, or to turn out to wait for DNS.
    async fn await_orders(&self, service: &str) {
        let (hosts, began) = (BTreeSet::from_iter(self.hosts_of(Some(service))), Instant::now());
        let is_open =
            |one: &PendingCertificate| one.state == PendingState::Ordering && hosts.contains(&one.host);
        while began.elapsed() < ORDERS_TIMEOUT && self.certificates.pending().iter().any(is_open) {
            sleep(ORDERS_POLL).await;
        }
    }

    /// No log or limit sees a check, so only those who control a service choose what it requests.
    fn chosen_page(&self, permit: &Permit, service: &str, written: &str) -> Answer<Page> {
        if !permit.may_edit(service) {
            return Err(ApiError::forbidden("only a token that may edit the service can choose the page"));
        }
        let invalid = || {
            ApiError::field("page", "it must be a host of the service and a path, such as example.org/api/")
        };
        let (host, path) = written.split_once('/').ok_or_else(invalid)?;
        let page = Page { path: format!("/{path}"), ..Page::of(&host.to_ascii_lowercase()) };
        let is_own = self.service_views().for_host(&page.host).is_some_and(|owner| owner.name == service);
        if is_own && is_dns_name(&page.host) { Ok(page) } else { Err(invalid()) }
    }

    /// Checks the front pages of one service, or of all.
    pub(crate) async fn check_front_pages(&self, service: Option<&str>) -> Answer<CheckReport> {
        self.check_hosts(service, None, OriginAskers::All).await
    }

    async fn check_hosts(
        &self,
        service: Option<&str>,
        only: Option<Page>,
        askers: OriginAskers,
    ) -> Answer<CheckReport> {
        let checker = self.checker()?;
        let mut hosts = only.as_ref().map_or_else(|| self.hosts_of(service), |page| vec![page.host.clone()]);
        let mut pending = self.certificates.pending();
        pending.retain(|one| service.is_none() || hosts.contains(&one.host));
        let skipped_hosts = hosts.drain(hosts.len().min(HOSTS_MAX)..).count();
        let pages = only.map_or_else(|| hosts.iter().map(|host| Page::of(host)).collect(), |page| vec![page]);
        let run = async {
            let _permit = checker.reports.acquire().await;
            let mut survey = self.survey_of(service, &pages).await;
            match askers {
                OriginAskers::All => {}
                OriginAskers::ByPop => take_turns(&mut survey, &pages).await,
                OriginAskers::Sample => survey.sample_origin_of(&pages),
            }
            let mut all = survey.everywhere(&pages, Depth::Origin).await;
            resolve_redirects(&mut all).await;
            causes::unify(&mut all, &self.service_views());
            connectors::explain(&mut all, self).await;
            (results(&survey, all), survey)
        };
        let late = |_| ApiError::unavailable("the check did not end in time");
        let (results, Survey { nodes, missing, .. }) = timeout(CHECK_TIMEOUT, run).await.map_err(late)?;
        let verdict = results.first().map_or(Unchecked, |result| result.state);
        Ok(report!(CheckReport {
            verdict,
            hosts: hosts.len(),
            skipped_hosts,
            nodes: nodes.len(),
            results,
            pending,
            missing,
        }))
    }

    /// The first hosts of all services come first.
    pub(super) fn hosts_of(&self, service: Option<&str>) -> Vec<String> {
        let services = self.service_views();
        if let Some(name) = service {
            return services.get(name).map(|service| service.hosts.clone()).unwrap_or_default();
        }
        let mut hosts = Vec::from_iter(services.iter().flat_map(|service| service.hosts.iter().enumerate()));
        hosts.sort_unstable();
        hosts.into_iter().map(|(_, host)| host.clone()).collect()
    }
}

pub(crate) fn is_origin_failure(result: &CheckResult) -> bool {
    ORIGIN_FAILURES.contains(&&*result.code)
}

/// Chooses the turn at random, so that a repeated check tries other nodes.
async fn take_turns(survey: &mut Survey<'_>, pages: &[Page]) {
    // All hosts of a service have the same origins.
    let Some(first) = pages.first() else { return };
    let nodes = Vec::from_iter(survey.nodes.iter().map(|(id, _)| *id));
    let ask = |id| timeout(FAILING_TIMEOUT, survey.at(vec![id], &pages[..1], Depth::Node));
    // A node that is silent gets its verdict from the check itself.
    let at_nodes = Vec::from_iter(ask_each(nodes, ask).await.into_iter().flatten().flatten());
    let failing = failing_at(first, &at_nodes);
    let turn = rand::random();
    for page in pages {
        survey.take_turns_at(page, failing.clone(), turn);
    }
}

/// This node's resolver may know less than that of visitors, so a name that it does not find is only a warning.
async fn resolve_redirects(all: &mut [Seen]) {
    let away = Vec::from_iter(
        all.iter_mut().map(|seen| &mut seen.outcome).filter(|outcome| outcome.code == "redirect-away"),
    );
    let names = BTreeSet::from_iter(away.iter().map(|outcome| outcome.subject.clone()));
    let hosts = Hosts::resolve(Vec::from_iter(names)).await;
    for outcome in away.into_iter().filter(|outcome| hosts.lacks(&outcome.subject)) {
        (outcome.state, outcome.code) = (Warning, "redirect-unresolved".to_owned());
    }
}

fn results(survey: &Survey<'_>, all: Vec<Seen>) -> Vec<CheckResult> {
    let mut by_url = BTreeMap::<_, BTreeSet<_>>::new();
    for seen in all {
        let (url, node) = (seen.url.clone(), survey.view.name_of(&seen.node));
        by_url.entry((weigh(survey, seen), url)).or_default().insert(node);
    }
    let mut by_nodes = BTreeMap::<_, Vec<_>>::new();
    for ((outcome, url), nodes) in by_url {
        by_nodes.entry((outcome, nodes)).or_default().push(url);
    }
    let result = |((outcome, nodes), urls): ((Outcome, _), _)| {
        report!(CheckResult {
            state: outcome.state,
            urls,
            nodes: Vec::from_iter(nodes),
            status: outcome.status,
            text: outcome.text(),
            detail: outcome.details(),
            remedy: outcome.remedy().map(str::to_owned),
            code: outcome.code,
        })
    };
    by_nodes.into_iter().map(result).collect()
}

/// Allows for the ways in which a check differs from a visitor.
fn weigh(survey: &Survey<'_>, Seen { node, address, page, outcome, .. }: Seen) -> Outcome {
    let Ok(index) = survey.nodes.binary_search_by_key(&node, |(id, _)| *id) else { return outcome };
    let listeners = &survey.nodes[index].1;
    let is_hidden = address.is_none() && listeners.is_loopback_only() && !listeners.is_behind_proxy();
    let state = match (outcome.state, &*outcome.code, outcome.status) {
        // Only the proxy may be admitted to the port.
        _ if outcome.is_unreachable() && listeners.is_behind_proxy() => Warning,
        (_, "origin" | "rule" | "rule-for-all" | "redirect-unresolved", Some(..500)) if page.is_made_up() => {
            Passed
        }
        // Visitors have the password, a token or a certificate.
        (_, "basic-auth" | "jwt", Some(401)) | (_, "client-cert", Some(403)) => Passed,
        (_, "no-certificate", _) if page.is_made_up() => Unchecked,
        (Failed, "origin" | "tls" | "reset" | "redirect-dead-end", _)
            if page.is_made_up() && outcome.status != Some(508) =>
        {
            Warning
        }
        (Passed, ..)
            if is_hidden
                && is_public_name(&page.host)
                && let Some(bound) = listeners.http.iter().chain(&listeners.https).next() =>
        {
            return Outcome { status: outcome.status, ..Outcome::new(Warning, "loopback", bound) };
        }
        (state, ..) => state,
    };
    Outcome { state, ..outcome }
}
