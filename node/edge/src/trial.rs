//! A request that is routed like a client's, and not sent.

use starling_api::why::Finding;
use starling_base::handler::Request;
use starling_outcomes::advice::Advice;
use starling_service::{
    Action, Caller, Context, Routed, RoutedRequest, route,
    rules::{self, Decision, Explanation, Source},
};

use crate::{pipeline::Pipeline, rules::checks::Checks};

pub struct Trial {
    pub request: RoutedRequest,
    pub routed: Routed<'static>,
    decision: Decision,
    pub explanation: Explanation,
}

impl Trial {
    /// `None` if no service has the request's host. Limits do not count the request.
    pub async fn run(pipeline: &Pipeline, request: Request, caller: Caller) -> Option<Self> {
        let node = &pipeline.node;
        let current = pipeline.current.load_full();
        let protection = &current.protection;
        let services = node.services.load_full();
        let service = services.for_authority(&request.authority)?;
        let cx = Context { node, ..Context::new(&current, caller) };
        let (mut request, mut decision) = (RoutedRequest::clean(request, &current), Decision::default());
        decision.trace = Some(Vec::new());
        loop {
            let mut routed = route(service, &cx, &mut request, &mut decision).into_owned();
            for check in &mut decision.checks {
                check.is_passed |= matches!(check.kind, rules::Kind::Limit(_) | rules::Kind::Bandwidth(_));
            }
            let checks = Checks { node, protection, service, decision: &mut decision, is_miss: false };
            if let Err(refusal) = checks.run(&request).await {
                (routed.action, decision.answered_by) = (Action::Answer(refusal), decision.logged);
            }
            if matches!(routed.action, Action::Cache | Action::Pass(_))
                && request.method.is_safe()
                && let Some(head) = node.head_in_bucket(&routed.service, &request).await
                && decision.finds_new_name(service, &current, &head)
            {
                decision.learn_name(&head);
            } else if !matches!(routed.action, Action::Identify) {
                let explanation = rules::describe(&current, &request, &routed, &mut decision);
                return Some(Self { request, routed, decision, explanation });
            }
            decision.restart(&mut request);
        }
    }

    /// What keeps the request from the cache.
    pub fn obstacle(&self) -> Option<Finding> {
        let name = |position| self.routed.service.rules.name(position);
        Some(match &self.routed.action {
            Action::Cache | Action::Identify => return None,
            Action::Purge => Finding::new("answered", "The node takes this request for a purge.", None),
            Action::Answer(answer) => answered(
                self.decision.answered_by.map(name),
                answer.status.as_u16(),
                answer.result.detail.unwrap_or_default(),
            ),
            Action::Function(_) => {
                let mut summary = format!(
                    "The {} takes this request, and may answer it or fetch another URL.",
                    self.explanation.origins[0]
                );
                if let Some(rule) = self.decision.bypassed_by.map(name) {
                    summary += &format!(" The rule `{rule}` keeps it from the cache.");
                }
                Finding::new(
                    "function",
                    summary,
                    Some("`Cache-Status` and `starling logs` show the result of its last fetch."),
                )
            }
            Action::Pass(_)
                if let Some(rule) = self.decision.access_rule(&self.routed.service, &self.request) =>
            {
                Finding::new(
                    "checked",
                    format!(
                        "By the rule `{}`, this request uses the cache if the origin admits it and names the version.",
                        name(rule)
                    ),
                    Some("Request the URL: `Cache-Status` has `fwd=bypass` if it does not."),
                )
            }
            Action::Pass(label) => {
                let (meaning, remedy) =
                    Advice::of_label(label).map(|advice| (advice.meaning, advice.remedy)).unzip();
                match (*label, self.decision.bypassed_by) {
                    ("bypass", Some(position)) => {
                        let compiled = self.routed.service.rules.get(position);
                        let summary =
                            format!("The rule `{}` keeps this request from the cache.", name(position));
                        if compiled.reads_visitor || compiled.rule.source == Source::Preset {
                            let summary = summary + " That is correct, since the response may be personal.";
                            Finding::new(label, summary, None)
                        } else {
                            Finding::new(label, summary, remedy)
                        }
                    }
                    ("bypass", None) => {
                        Finding::new(label, "The path may be an ACME challenge, which is never cached.", None)
                    }
                    _ => Finding::new(label, meaning.unwrap_or(label), remedy),
                }
            }
        })
    }
}

fn answered(rule: Option<String>, status: u16, reason: &str) -> Finding {
    let remedy = match reason {
        "basic-auth" | "forward-auth" | "jwt" => Some("Add a visitor's credentials with `-H`."),
        "client-cert" => Some("This trial has no client certificate. Request the URL with `curl --cert`."),
        _ if rule.is_some() => {
            Some("Change that rule or route. `starling rules explain URL` shows why it matches.")
        }
        "redirect" | "certificate-awaited" => {
            Some("The service has `https = \"redirect\"`. Ask for the https:// URL.")
        }
        "monthly-limit" => Some("Raise the monthly limit in the grant of the service."),
        "maintenance" => Some("Set `maintenance = false` in the service."),
        "image-options" => Some("Request the URL: the response names the cause."),
        _ => None,
    };
    let summary = match rule {
        Some(rule) => {
            format!("The rule `{rule}` answers this request with {status}, before the cache is read.")
        }
        None if reason == "image-options" => {
            format!("The node refuses the URL of this image with {status}.")
        }
        None => format!("The node answers this request with {status} ({reason}), before the cache is read."),
    };
    Finding::new("answered", summary, remedy)
}
