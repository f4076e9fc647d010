//! What the rules do with a request, for operators. It is the pass that clients get, without its effects.

use std::collections::BTreeSet;

use starling_api::rules::{Comparison, Explanation, RuleReport, RuleTrace};
use starling_proto::UnixMs;
use starling_rules::{
    challenge::Shown,
    facts::{CRAWLERS, Fact, Facts},
    rate::{Table, Window},
    signature::Signatures,
};

use super::{
    Challenge, Check, Decision, Kind, Protection, Rule, RuleSet,
    compiled::Compiled,
    readings::{Mask, USUAL},
};
use crate::{
    Action, Caller, Context, Routed, RoutedRequest, Services, content::recipe, route, types::Request,
};

/// Replays requests against services, with limits that follow the requests' own times.
pub struct Simulator {
    services: Services,
    protection: Protection,
    windows: Table<Window>,
}

pub(super) fn note_name(trace: &mut RuleTrace, compiled: &Compiled, facts: &Facts<'_>) {
    *trace =
        RuleTrace { result: "matches-another-name".to_owned(), ..trace_of(compiled, facts, USUAL, true) };
}

pub(super) fn trace_of(compiled: &Compiled, facts: &Facts<'_>, matched: Mask, is_reached: bool) -> RuleTrace {
    let result = match matched {
        _ if compiled.is_of_response && matched != 0 => "awaits-response",
        _ if !is_reached => "skipped",
        0 => "no-match",
        _ if matched & USUAL == 0 => "matches-another-reading",
        _ => "matches",
    };
    let findings =
        compiled.when.explain(facts).into_iter().filter(|_| is_reached && !compiled.is_of_response);
    RuleTrace {
        name: compiled.rule.name().to_owned(),
        when: compiled.when.text().to_owned(),
        actions: actions(&compiled.rule),
        result: result.to_owned(),
        comparisons: findings
            .map(|one| Comparison { text: one.comparison, found: one.found, holds: one.holds })
            .collect(),
    }
}

fn actions(rule: &Rule) -> Vec<String> {
    rule.log_only
        .then_some("log_only")
        .iter()
        .chain(&rule.actions)
        .map(|action| (*action).to_owned())
        .collect()
}

impl Services {
    /// The rules for all services, and then those of each.
    pub fn rules(&self) -> impl Iterator<Item = RuleReport> {
        self.rule_sets().flat_map(|(service, set)| {
            set.matches().map(move |(rule, matches)| RuleReport {
                service: service.to_owned(),
                name: rule.name().to_owned(),
                when: rule.when.text().to_owned(),
                actions: actions(rule),
                matches,
            })
        })
    }

    pub fn rule_sets(&self) -> impl Iterator<Item = (&str, &RuleSet)> {
        let own = self.iter().map(|service| (&*service.name, service.rules.own()));
        std::iter::once((super::ALL, self.shared_rules())).chain(own)
    }

    /// The lists that conditions read, and whether one reads a client's place.
    pub fn needs(&self) -> (BTreeSet<String>, bool) {
        let (mut lists, mut reads_place) = (BTreeSet::new(), false);
        for rule in self.rule_sets().flat_map(|(_, set)| &set.rules).map(|compiled| &compiled.rule) {
            for uses in rule.uses() {
                use Fact::*;
                lists.extend(uses.lists.iter().cloned());
                let reads_crawlers =
                    uses.fields.iter().any(|fact| matches!(fact, IsCrawler | CrawlerCategory));
                lists.extend((reads_crawlers || rule.challenge.is_some()).then(|| CRAWLERS.to_owned()));
                reads_place |= uses.fields.iter().any(|fact| fact.is_of_place());
            }
        }
        (lists, reads_place)
    }

    /// Whether any service has a rule that an earlier release would not enforce.
    pub fn has_written_rules(&self) -> bool {
        !self.shared_rules().is_empty()
            || self.iter().any(|service| service.rules.has_written || service.settings.waf.is_some())
    }
}

/// What becomes of a routed request.
pub fn describe(
    protection: &Protection,
    request: &RoutedRequest,
    Routed { service, action, .. }: &Routed<'_>,
    decision: &mut Decision,
) -> Explanation {
    let describe = |check: &Check| {
        let rule = &service.rules.get(check.position).rule;
        let what = match check.kind {
            Kind::Limit(_) => "limit",
            Kind::Bandwidth(_) => "bandwidth",
            Kind::Password => "password",
            Kind::Token(_) => "token",
            Kind::Certificate(_) => "client certificate",
            Kind::Forward(_) => "authentication",
            Kind::Challenge(_) if rule.challenge == Some(Challenge::Pressure) => "challenge under pressure",
            Kind::Challenge(_) => "challenge",
        };
        format!(
            "{what} of {}{}{}",
            service.rules.name(check.position),
            if check.is_of_miss { ", on a miss" } else { "" },
            if matches!(check.kind, Kind::Challenge(Shown::Nothing)) {
                "; it cannot be shown the page, and gets 403"
            } else {
                ""
            }
        )
    };
    let settings = &service.settings;
    let lines = settings.policy.ttl_override.iter().filter(|_| !decision.parts.is_empty());
    let signatures =
        decision.signed.iter().map(|position| format!("signature of {}", service.rules.name(*position)));
    let access = decision
        .access_rule(service, request)
        .map(|position| format!("access at the origin, by {}", service.rules.name(position)));
    let answer = if let Action::Answer(answer) = action { Some(answer) } else { None };
    let name = |position| service.rules.name(position);
    let mut rules = decision.trace.take().unwrap_or_default();
    rules.iter_mut().zip(0..).for_each(|(trace, position)| trace.name = name(position));
    let bucket = settings.bucket.as_ref().and(settings.pool.origins.first()).map(|_| "bucket".to_owned());
    let reason = answer.and_then(|answer| answer.result.detail).filter(|reason| *reason != "image-options");
    Explanation {
        service: service.name.to_string(),
        rules,
        checks: decision.checks.iter().map(describe).chain(signatures).chain(access).collect(),
        status: answer.map(|answer| answer.status.as_u16()),
        rule: decision.answered_by.map(name).or(reason.map(str::to_owned)).or(decision.logged.map(name)),
        location: answer.and_then(|answer| Some(answer.headers.get("location")?.to_str().ok()?.to_owned())),
        target: if matches!(action, Action::Cache) {
            request.storable_target(service)
        } else {
            request.origin_target().to_owned()
        },
        origins: match action {
            Action::Function(index) => {
                vec![format!("function {}", protection.functions[&*service.name][*index].name)]
            }
            _ if let Some(name) = request.notes.renderer_name() => vec![format!("function {name}")],
            _ => bucket
                .into_iter()
                .chain(settings.pool.origins.iter().map(|origin| origin.url.clone()))
                .collect(),
        },
        bypass: decision.bypassed_by.is_some() || matches!(action, Action::Pass(_) | Action::Purge),
        ttl_ms: lines
            .filter(|line| line.statuses.is_empty() || line.statuses.contains(&200))
            .map(|line| line.ttl_ms)
            .next(),
    }
}

impl Simulator {
    pub fn new(services: Services, protection: Protection) -> Self {
        Self { services, protection, windows: Table::default() }
    }

    pub fn services(&self) -> &Services {
        &self.services
    }

    pub fn explain(&self, request: Request, now: UnixMs) -> Option<Explanation> {
        Some(self.route(RoutedRequest::clean(request, &self.protection), Caller::Draft, now)?.0)
    }

    pub(super) fn route(
        &self,
        mut request: RoutedRequest,
        caller: Caller,
        now: UnixMs,
    ) -> Option<(Explanation, Decision)> {
        let cx = Context { now: Some(now), ..Context::new(&self.protection, caller) };
        let mut decision =
            Decision { trace: (caller == Caller::Draft).then(Vec::new), ..Decision::default() };
        let routed =
            route(self.services.for_authority(&request.authority)?, &cx, &mut request, &mut decision);
        Some((describe(&self.protection, &request, &routed, &mut decision), decision))
    }

    /// The target of the original, if this one names a variant of an image. Signatures cover that.
    pub fn original_target(&self, authority: &str, target: &str) -> Option<String> {
        recipe::original_target(&self.services.for_authority(authority)?.settings, authority, target)
    }

    /// The signatures that a rule asks a request for.
    pub fn signatures_for(&self, request: Request) -> Option<Signatures> {
        let service = self.services.for_authority(&request.authority)?;
        let (_, decision) = self.route(request.into(), Caller::Admitted, 0)?;
        service.rules.get(*decision.signed.last()?).rule.signed.clone()
    }

    /// Replays a request that had this status, and that missed or not. A log has no signatures, so all count as valid.
    pub fn replay(
        &self,
        mut request: Request,
        now: UnixMs,
        status: u16,
        is_miss: bool,
    ) -> Option<Explanation> {
        let service = self.services.for_authority(&request.authority)?;
        self.protection.add_place(&mut request);
        let (mut explanation, decision) = self.route(request.into(), Caller::Replay, now)?;
        // A log is compared with what the rules decide.
        explanation.bypass = decision.bypassed_by.is_some();
        for check in decision.checks.iter().filter(|check| is_miss || !check.is_of_miss) {
            let rule = &service.rules.get(check.position).rule;
            let (Kind::Limit(key), Some(limit)) = (&check.kind, &rule.limit) else { continue };
            let (rate, counts) =
                (limit.rate(), limit.statuses.is_empty() || limit.statuses.contains(&status));
            let admit =
                |window: &mut Window| if counts { window.take(rate, now) } else { window.check(rate, now) };
            if self.windows.update(*key, now, rate.memory_ms(), admit).is_err() && !rule.log_only {
                (explanation.status, explanation.rule) =
                    (Some(limit.status.as_u16()), Some(service.rules.name(check.position)));
                break;
            }
        }
        Some(explanation)
    }
}
