//! What the rules do with a request, for operators. It is the pass that clients get, without its effects.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::{UnixMs, purge::Selector};
use starling_rules::{
    facts::{CRAWLERS, Fact, Facts},
    rate::{Table, Window},
    signature::Signatures,
};

use super::{
    Challenge, Context, Decision, Mode, Protection, Rule, RuleSet, TARGET,
    checks::Kind,
    readings::{Mask, USUAL},
    set::Compiled,
};
use crate::{Scheme, Service, Services, content::recipe, types::Request};

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub service: String,
    /// The rules in the order in which they run.
    pub rules: Vec<RuleTrace>,
    /// What the request must pass first.
    pub checks: Vec<String>,
    /// The status, if a rule answers or the options of an image are refused.
    pub status: Option<u16>,
    /// The rule that answers, or else the first with `log_only` that matches.
    pub rule: Option<String>,
    pub location: Option<String>,
    /// The target that the origin is asked for.
    pub target: String,
    pub origins: Vec<String>,
    pub bypass: bool,
    /// The lifetime that a rule gives a 200.
    pub ttl_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrace {
    pub name: String,
    pub when: String,
    pub actions: Vec<String>,
    /// `matches`, `matches-another-reading`, `no-match`, `skipped` or `awaits-response`.
    pub result: String,
    pub comparisons: Vec<Comparison>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    pub text: String,
    /// The value that was compared.
    pub found: String,
    pub holds: bool,
}

/// A rule, and how often it has matched since its service was last changed or its node started.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleReport {
    /// `*` stands for all services.
    pub service: String,
    pub name: String,
    pub when: String,
    pub actions: Vec<String>,
    pub matches: u64,
}

/// Replays requests against services, with limits that follow the requests' own times.
pub struct Simulator {
    services: Services,
    protection: Protection,
    windows: Table<Window>,
}

impl RuleTrace {
    pub(super) fn new(compiled: &Compiled, facts: &Facts<'_>, matched: Mask, is_reached: bool) -> Self {
        let result = match matched {
            _ if compiled.is_of_response && matched != 0 => "awaits-response",
            _ if !is_reached => "skipped",
            0 => "no-match",
            _ if matched & USUAL == 0 => "matches-another-reading",
            _ => "matches",
        };
        let findings =
            compiled.when.explain(facts).into_iter().filter(|_| is_reached && !compiled.is_of_response);
        Self {
            name: compiled.rule.name().to_owned(),
            when: compiled.when.text().to_owned(),
            actions: actions(&compiled.rule),
            result: result.to_owned(),
            comparisons: findings
                .map(|one| Comparison { text: one.comparison, found: one.found, holds: one.holds })
                .collect(),
        }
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
    /// `None` if no service has the request's host.
    pub(crate) fn explain(
        &self,
        mut request: Request,
        protection: &Protection,
        now: UnixMs,
    ) -> Option<Explanation> {
        let service = self.for_authority(&request.authority)?;
        protection.prepare(&mut request);
        let context = Context { protection, hosts: &service.settings.hosts, now, mode: Mode::Trial };
        let mut rules = Vec::new();
        let (mut explanation, _) = explain(service, &mut request, &context, Some(&mut rules));
        rules.iter_mut().zip(0..).for_each(|(trace, position)| trace.name = service.rules.name(position));
        explanation.rules = rules;
        Some(explanation)
    }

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

    pub(crate) fn rule_sets(&self) -> impl Iterator<Item = (&str, &RuleSet)> {
        let own = self.iter().map(|service| (&*service.name, service.rules.own()));
        std::iter::once((super::ALL, self.shared_rules())).chain(own)
    }

    /// The lists that conditions read, and whether one reads a client's place.
    pub fn needs(&self) -> (BTreeSet<String>, bool) {
        let (mut lists, mut reads_place) = (BTreeSet::new(), false);
        for rule in self.rule_sets().flat_map(|(_, set)| &set.rules).map(|compiled| &compiled.rule) {
            for uses in
                rule.request_expressions().map(|expression| expression.uses()).chain([rule.when.uses()])
            {
                use Fact::*;
                lists.extend(uses.lists.iter().cloned());
                let reads_crawlers =
                    uses.fields.iter().any(|fact| matches!(fact, IsCrawler | CrawlerCategory));
                lists.extend((reads_crawlers || rule.challenge.is_some()).then(|| CRAWLERS.to_owned()));
                reads_place |= uses
                    .fields
                    .iter()
                    .any(|fact| matches!(fact, Country | Continent | IsInEu | Subdivision | City | Asn));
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

impl Service {
    /// Adds the URLs under which these are stored once rules have dropped parameters of them. A rule that reads more than the
    /// URL may or may not have applied, so the URL is added after each such rule too. The URL of an image's variant stands
    /// for the original.
    pub fn complete_purge(&self, selectors: &mut Vec<Selector>) {
        let original = |url: &str| {
            let (host, target) = url.split_at(url.find('/')?);
            Some(format!("{host}{}", recipe::original_target(&self.settings, host, target)?))
        };
        let originals = selectors.iter().filter_map(|selector| match selector {
            Selector::Url(url) => original(url).map(Selector::Url),
            Selector::Prefix(prefix) => original(prefix).map(Selector::Prefix),
            _ => None,
        });
        selectors.extend(originals.collect::<Vec<_>>());
        let edits =
            |rule: &&Rule| rule.signed.is_some() || rule.keep_query.is_some() || rule.drop_query.is_some();
        let rules: Vec<&Rule> =
            self.rules.iter().map(|(_, compiled)| &*compiled.rule).filter(edits).collect();
        let mut added = BTreeSet::new();
        for selector in selectors.iter().filter(|_| !rules.is_empty()) {
            let Selector::Url(url) = selector else { continue };
            let Some((host, target)) = url.find('/').filter(|_| url.contains('?')).map(|at| url.split_at(at))
            else {
                continue;
            };
            let mut forms = BTreeSet::from([target.to_owned()]);
            for rule in rules.iter().filter(|rule| !rule.log_only && self.may_match(rule, host, target)) {
                let edited: Vec<_> = forms.iter().filter_map(|form| rule.without_parameters(form)).collect();
                forms.extend(edited.into_iter().take(FORMS_MAX.saturating_sub(forms.len())));
            }
            added.extend(forms.into_iter().map(|form| format!("{host}{form}")).filter(|form| form != url));
        }
        selectors.extend(added.into_iter().map(Selector::Url));
    }

    fn may_match(&self, rule: &Rule, host: &str, target: &str) -> bool {
        let is_rewritten = self.rules.iter().any(|(_, compiled)| compiled.rule.rewrite.is_some());
        if is_rewritten || !rule.when.uses().fields.iter().all(|fact| fact.is_keyed()) {
            return true;
        }
        [Scheme::Http, Scheme::Https].into_iter().any(|scheme| {
            let request = Request::get(
                scheme,
                host.to_owned(),
                target.to_owned(),
                Default::default(),
                ([0; 4], 0).into(),
            );
            super::readings::matches(&rule.when, &request, &self.settings.hosts) != 0
        })
    }
}

/// One purged URL stands for at most so many stored ones.
const FORMS_MAX: usize = 4;

fn explain(
    service: &std::sync::Arc<Service>,
    request: &mut Request,
    context: &Context<'_>,
    trace: Option<&mut Vec<RuleTrace>>,
) -> (Explanation, Decision) {
    let mut decision = Decision::default();
    let refused = recipe::apply(service, request).err().map(|refusal| refusal.status);
    let results = service.rules.decide(request, context, &mut decision, trace);
    let rewritten =
        results.iter().find(|(name, _)| *name == TARGET).map(|(_, target)| String::from_utf8_lossy(target));
    let derived = service.with_parts(&decision.parts);
    let answer = decision.answer.as_deref().filter(|_| refused.is_none());
    let describe = |check: &super::checks::Check| {
        let rule = &service.rules.get(check.position).rule;
        let what = match check.kind {
            Kind::Limit(_) => "limit",
            Kind::Password => "password",
            Kind::Forward(_) => "authentication",
            Kind::Challenge if rule.challenge == Some(Challenge::Pressure) => "challenge under pressure",
            Kind::Challenge => "challenge",
        };
        format!(
            "{what} of {}{}",
            service.rules.name(check.position),
            if check.is_of_miss { ", on a miss" } else { "" }
        )
    };
    let lines = derived.settings.policy.ttl_override.iter().filter(|_| !decision.parts.is_empty());
    let signature = decision.signed.map(|position| format!("signature of {}", service.rules.name(position)));
    let explanation = Explanation {
        service: service.name.to_string(),
        rules: Vec::new(),
        checks: decision.checks.iter().map(describe).chain(signature).collect(),
        status: refused.or(answer.map(|(_, answer)| answer.status)).map(|status| status.as_u16()),
        rule: answer
            .map(|(position, _)| *position)
            .or(decision.logged)
            .map(|position| service.rules.name(position)),
        location: answer
            .and_then(|(_, answer)| Some(answer.headers.get("location")?.to_str().ok()?.to_owned())),
        target: rewritten.map_or_else(|| request.target.clone(), |target| target.into_owned()),
        origins: derived.settings.pool.origins.iter().map(|origin| origin.url.clone()).collect(),
        bypass: decision.bypass,
        ttl_ms: lines
            .filter(|line| line.statuses.is_empty() || line.statuses.contains(&200))
            .map(|line| line.ttl_ms)
            .next(),
    };
    (explanation, decision)
}

impl Simulator {
    pub fn new(services: Services, protection: Protection) -> Self {
        Self { services, protection, windows: Table::default() }
    }

    pub fn services(&self) -> &Services {
        &self.services
    }

    pub fn explain(&self, request: Request, now: UnixMs) -> Option<Explanation> {
        self.services.explain(request, &self.protection, now)
    }

    /// The target of the original, if this one names a variant of an image. Signatures cover that.
    pub fn original_target(&self, authority: &str, target: &str) -> Option<String> {
        recipe::original_target(&self.services.for_authority(authority)?.settings, authority, target)
    }

    /// The signatures that a rule asks a request for.
    pub fn signatures_for(&self, mut request: Request) -> Option<Signatures> {
        let service = self.services.for_authority(&request.authority)?;
        let context = Context {
            protection: &self.protection,
            hosts: &service.settings.hosts,
            now: 0,
            mode: Mode::Trusted,
        };
        service.rules.get(explain(service, &mut request, &context, None).1.signed?).rule.signed.clone()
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
        let context =
            Context { protection: &self.protection, hosts: &service.settings.hosts, now, mode: Mode::Replay };
        let (mut explanation, decision) = explain(service, &mut request, &context, None);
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
