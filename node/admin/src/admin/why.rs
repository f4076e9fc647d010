//! `/v1/why`: where in the mesh the object of a request is cached, or why it is not.

use axum::Json;
use starling_analytics::{Missing, SET_COOKIE_DAYS};
use starling_api::why::{TrialRequest, WhyReport, WhyReportWithRule};
use starling_edge::{
    Advice, CachedCopy, Evidence, Finding, Inspection, InspectionWithEvidence, cookies::CookieSource,
};
use starling_proto::text::span;

use super::{
    AdminState, Answer, Api, ApiError, JsonBody, Permit,
    calls::NodeCall,
    remedy::{self, Ground},
    request_of,
};

const BROWSERS_CODINGS: &str = "Accept-Encoding: gzip, deflate, br, zstd";
/// The results that another coding does not improve.
const FINAL_REASONS: [&str; 6] = ["cached", "answered", "bypass", "method", "request", "checked"];
/// The results that a lifetime can improve.
const REASONS_OF_LIFETIME: [&str; 4] = ["freshness-unsaid", "stale", "no-cache", "unconfirmed"];

pub(super) async fn why(
    api: Api,
    permit: Permit,
    JsonBody(trial): JsonBody<TrialRequest>,
) -> Answer<Json<WhyReportWithRule>> {
    let (mut report, evidence) = ask_like_a_browser(&api, &permit, trial.clone()).await?;
    let cookies = name_costly_cookies(&api, &trial, &mut report).await?;

    let are_harmless = !cookies.is_empty() && cookies.iter().all(|source| *source == CookieSource::Harmless);
    let ground = if are_harmless && report.finding.reason == "vary-miss" {
        Ground::HarmlessCookies
    } else {
        Ground::Response(evidence)
    };
    let rule = remedy::offer(&api.state, request_of(&trial)?, ground).await?;
    Ok(Json(WhyReportWithRule { report, rule }))
}

async fn ask_like_a_browser(
    api: &Api,
    permit: &Permit,
    mut trial: TrialRequest,
) -> Answer<(WhyReport, Evidence)> {
    let (report, evidence) = ask(api, permit, trial.clone()).await?;
    let is_coded = |copy: &CachedCopy| copy.variant.iter().any(|field| field.starts_with("accept-encoding:"));
    if !report.copies.iter().any(is_coded)
        || FINAL_REASONS.contains(&&*report.finding.reason)
        || request_of(&trial)?.fields.has("accept-encoding")
    {
        return Ok((report, evidence));
    }
    trial.headers.push(BROWSERS_CODINGS.to_owned());
    let (mut for_browsers, evidence_for_browsers) = ask(api, permit, trial).await?;
    if !for_browsers.copies.iter().any(|copy| copy.selected) {
        return Ok((report, evidence));
    }
    for_browsers.finding.summary += " This holds for browsers, which send `Accept-Encoding`.";
    Ok((for_browsers, evidence_for_browsers))
}

/// Adds the cookies that keep the request from a hit, and replaces the remedy by theirs. Returns the source of each.
async fn name_costly_cookies(
    api: &Api,
    trial: &TrialRequest,
    report: &mut WhyReport,
) -> Answer<Vec<CookieSource>> {
    let (Some(service), Ok(analytics)) = (&report.service, api.state.analytics()) else {
        return Ok(Vec::new());
    };
    let finding = &mut report.finding;
    let names = api.state.edge()?.costly_cookies(request_of(trial)?, &finding.reason);
    if names.is_empty() || (finding.reason == "vary-miss" && !report.copies.iter().any(varies_by_cookie)) {
        return Ok(Vec::new());
    }

    let of_origin = analytics.origin_cookies(vec![service.clone()]).await;
    let mut described = Vec::new();
    let mut sources = Vec::new();
    let mut remedies = Vec::<(&str, String)>::new();
    for name in names {
        let set_by_origin = of_origin.has(service, &name);
        let seen = match set_by_origin {
            Some(true) => "the origin sets it".to_owned(),
            Some(false) => format!("no node has seen the origin set it in {SET_COOKIE_DAYS} days"),
            None => "it is not known whether the origin sets it".to_owned(),
        };
        described.push(format!("`{name}` ({seen})"));
        let source = analytics.cookie_source(service, &name, set_by_origin);
        sources.push(source);
        let remedy = source.remedy();
        match remedies.iter_mut().find(|(known, _)| *known == remedy) {
            Some((_, names)) => *names = format!("{names}, `{name}`"),
            None => remedies.push((remedy, format!("`{name}`"))),
        }
    }
    finding.summary += &format!(" These cookies cost the hit: {}.", described.join(", "));
    let remedies: Vec<_> = remedies.iter().map(|(remedy, names)| format!("For {names}: {remedy}")).collect();
    finding.remedy = Some(remedies.join(" "));
    Ok(sources)
}

fn varies_by_cookie(copy: &CachedCopy) -> bool {
    copy.variant.iter().any(|field| field == "no cookie" || field.starts_with("cookie:"))
}

async fn ask(api: &Api, permit: &Permit, trial: TrialRequest) -> Answer<(WhyReport, Evidence)> {
    let request = request_of(&trial)?;
    let url = format!("{}://{}{}", request.scheme.as_str(), request.authority, request.target);
    let services = api.state.edge()?.current_services();
    let service = services.for_authority(&request.authority).map(|service| service.name.to_string());
    // A limited token does not learn which other hosts have a service.
    if !service.as_ref().map_or(permit.services.is_none(), |service| permit.covers(service)) {
        let message = format!("this token is not for a service with the host {:?}", request.authority);
        return Err(ApiError::forbidden(message));
    }
    let finding = Finding::new(
        "no-service",
        format!("No service has the host {}, so its requests get 421.", request.authority),
        Some("Add the host to the `hosts` of a service."),
    );
    let mut report = WhyReport {
        url,
        service,
        key: None,
        cached: false,
        finding,
        copies: Vec::new(),
        missing: Vec::new(),
    };
    if report.service.is_none() {
        return Ok((report, Evidence::None));
    }
    let (answers, mut missing) = api.state.ask_all(trial).await;
    let mut nodes = Vec::new();
    let mut shown = Vec::new();
    for (claim, answer) in answers {
        match answer.filter(|found| Some(&found.inspection.service) == report.service.as_ref()) {
            Some(InspectionWithEvidence { inspection, evidence }) => {
                if inspection.last_fetch.is_some() || inspection.copies.iter().any(|copy| copy.selected) {
                    shown.push(evidence);
                }
                nodes.push((claim.name, inspection));
            }
            None => missing.push(Missing { node: claim.name, reason: "its services differ".to_owned() }),
        }
    }
    let Some((_, first)) = nodes.first() else {
        let reasons: Vec<_> = missing.iter().map(|one| format!("{}: {}", one.node, one.reason)).collect();
        return Err(ApiError::unavailable(format!("no node can be asked: {}", reasons.join("; "))));
    };
    report.key = Some(first.key.clone());
    report.finding = first.obstacle.clone().unwrap_or_else(|| conclude(&nodes));
    if report.finding.reason == "function"
        && nodes.iter().any(|(_, inspection)| !inspection.copies.is_empty())
    {
        report.finding.summary +=
            &format!(" If it passes the request on, this holds: {}", conclude(&nodes).summary);
    }
    report.cached = report.finding.reason == "cached";
    report.copies = nodes.into_iter().flat_map(|(_, inspection)| inspection.copies).collect();
    report.copies.sort_by(|one, other| one.node.cmp(&other.node));

    // If the nodes have seen different responses, the URL may not be what any one of them takes it for.
    shown.dedup();
    let evidence = match shown[..] {
        [evidence] if REASONS_OF_LIFETIME.contains(&&*report.finding.reason) => evidence,
        _ => Evidence::None,
    };
    Ok((WhyReport { missing, ..report }, evidence))
}

impl NodeCall for TrialRequest {
    const PATH: &[&str] = &["inspect"];
    type Reply = Option<InspectionWithEvidence>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let inspected = state.edge()?.inspect_with_evidence(request_of(&self)?).await;
        inspected.map_err(|error| ApiError::unavailable(error.to_string()))
    }
}

/// The finding for a request that reaches the cache.
fn conclude(nodes: &[(String, Inspection)]) -> Finding {
    let copies = || nodes.iter().flat_map(|(_, inspection)| &inspection.copies);
    let selected = || copies().filter(|copy| copy.selected);
    let fresh = || selected().filter(|copy| copy.state == "fresh");
    if let Some(copy) = fresh().max_by_key(|copy| copy.ttl_ms) {
        let mut holders: Vec<_> = fresh().map(|copy| &copy.node).collect();
        holders.dedup();
        let summary = format!(
            "It is cached at {} of {} nodes, and fresh for another {}. Its lifetime comes from {}.",
            holders.len(),
            nodes.len(),
            span(copy.ttl_ms.unsigned_abs()),
            copy.lifetime_from
        );
        return Finding::new("cached", summary.replace("1 of 1 nodes", "this node"), None);
    }
    let fetches = nodes.iter().filter_map(|(node, found)| Some((node, found, found.last_fetch.as_ref()?)));
    let last_fetch =
        fetches.min_by_key(|(.., (_, ago_ms))| *ago_ms).map(|(node, found, (finding, ago_ms))| {
            let purge = found.purge.as_deref().filter(|_| finding.reason == "purged");
            let when = format!("{node} last asked for it {} ago.", span(*ago_ms));
            Finding { summary: sentences([Some(&finding.summary), purge, Some(&when)]), ..finding.clone() }
        });
    // A fetch that stored nothing explains why old copies are not replaced.
    if let Some(refusal) = last_fetch.as_ref().filter(|last| !matches!(&*last.reason, "purged" | "evicted")) {
        return refusal.clone();
    }
    if let Some(copy) = selected().min_by_key(|copy| (copy.state == "purged", copy.age_ms)) {
        let advice = Advice::of_label(&copy.state);
        let detail = match &*copy.state {
            "purged" | "soft-purged" => nodes.iter().find_map(|(_, inspection)| inspection.purge.clone()),
            "stale" | "stale-while-revalidate" => Some(format!(
                "That was {} ago. Its lifetime comes from {}.",
                span(copy.ttl_ms.unsigned_abs()),
                copy.lifetime_from
            )),
            _ => None,
        };
        let meaning = advice.map_or("The stored response is not fresh.", |advice| advice.meaning);
        let summary = sentences([Some(meaning), detail.as_deref(), None]);
        return Finding::new(&copy.state, summary, advice.map(|advice| advice.remedy));
    }
    if copies().any(|copy| copy.state != "purged") {
        let remedy = if copies().any(varies_by_cookie) {
            "With `Vary: Cookie`, each visitor's cookies make a variant. Set `preset = \"auto\"`, or name the cookies that the \
             origin needs in `keep_cookies` of a rule."
        } else {
            "Ask with the headers of a variant."
        };
        return Finding::new(
            "vary-miss",
            "It is cached only for requests with other headers, which the origin names in `Vary`.",
            Some(remedy),
        );
    }
    last_fetch.unwrap_or_else(|| {
        Finding::new(
            "not-requested",
            "No node has it or remembers a fetch of it: it was never requested, or not lately.",
            Some(
                "Check the scheme, port and query, which are parts of the key. Or request it, and ask again.",
            ),
        )
    })
}

fn sentences(parts: [Option<&str>; 3]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
