//! The stage `receive` for a request that is not sent.

use std::sync::Arc;

use http::Method;
use starling_proto::cache::fields;

use super::{Answer, select};
use crate::{
    Advice, Finding, RuleTrace, Service, Shared,
    content::recipe,
    rules::{Decision, Mode},
    types::Request,
};

/// Edits the request as the rules would. Returns its service, and what keeps it from the cache.
pub fn run(
    shared: &Arc<Shared>,
    service: &Arc<Service>,
    request: &mut Request,
) -> (Arc<Service>, Option<Finding>) {
    let protection = shared.protection.load();
    protection.prepare(request);
    let by_filter = by_filter(shared, service, request);
    let by_options = recipe::apply(service, request).err().map(|refusal| {
        let summary = format!("The node refuses the options of this image with {}.", refusal.status.as_u16());
        Finding::new("answered", summary, Some("Request the URL: the response names the option."))
    });
    let decide = |request: &mut Request, mode| {
        let (context, mut decision, mut trace) =
            (shared.context(&protection, service, mode), Decision::default(), Vec::new());
        let results = service.rules.decide(request, &context, &mut decision, Some(&mut trace));
        (results, decision, trace)
    };
    let by_rule = decide(&mut request.clone(), Mode::Trial).1.answer.map(|answer| {
        let (rule, status) = (service.rules.name(answer.0), answer.1.status.as_u16());
        let summary =
            format!("The rule `{rule}` answers this request with {status}, before the cache is read.");
        let remedy = "Change that rule or route. `starling rules explain URL` shows why it matches.";
        Finding::new("answered", summary, Some(remedy))
    });
    let answered = by_filter.or(by_options).or(by_rule);

    // No rule refuses this pass, so it finds the object of a URL that needs a signature.
    let (results, decision, trace) = decide(request, Mode::Trusted);
    fields::remove_hop_by_hop(&mut request.fields);
    results.iter().for_each(|(name, value)| request.fields.add(name, value));
    let derived = service.with_parts(&decision.parts).into_owned();
    let bypassed = select::bypass(&derived, request, decision.bypass).map(|label| {
        let advice = Advice::of_label(label);
        let (meaning, remedy) = advice.map(|advice| (advice.meaning, advice.remedy)).unzip();
        match (label, trace.iter().position(bypasses)) {
            ("bypass", Some(position)) => {
                let rule = service.rules.name(position as u32);
                Finding::new(label, format!("The rule `{rule}` keeps this request from the cache."), remedy)
            }
            ("bypass", None) => {
                Finding::new(label, "The path may be an ACME challenge, which is never cached.", None)
            }
            _ => Finding::new(label, meaning.unwrap_or(label), remedy),
        }
    });
    (derived, answered.or(bypassed))
}

fn by_filter(shared: &Arc<Shared>, service: &Service, request: &Request) -> Option<Finding> {
    // The filter for `PURGE` has effects.
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return None;
    }
    let Answer::Now(answer) = service.pipeline.0.iter().find_map(|filter| filter.request(shared, request))?
    else {
        return None;
    };
    let (status, detail) = (answer.status.as_u16(), answer.result.detail.unwrap_or_default());
    let remedy = match detail {
        "redirect" | "certificate-awaited" => {
            Some("The service has `https = \"redirect\"`. Ask for the https:// URL.")
        }
        "maintenance" => Some("Set `maintenance = false` in the service."),
        _ => None,
    };
    let summary =
        format!("The node answers this request with {status} ({detail}), before the cache is read.");
    Some(Finding::new("answered", summary, remedy))
}

fn bypasses(rule: &RuleTrace) -> bool {
    let has = |action: &str| rule.actions.iter().any(|known| known == action);
    rule.result.starts_with("matches") && has("bypass") && !has("log_only")
}
