//! What a change of a service does to its rules: the flaws that it brings, and a request for each new rule.

use std::sync::Arc;

use starling_api::rules::RuleExample;
use starling_base::clock::unix_ms;
use starling_rules::search::{Example, Found, Search};

use super::{
    Flaw, Flaws, STEPS_MAX,
    course::{Course, Purpose},
    outcome,
};
use crate::{
    Caller, Service, ServiceSettings,
    rules::{ALL, Decision, Explanation, Rule, Simulator, Source},
};

/// A review has examples for so many rules.
const EXAMPLES_MAX: usize = 5;
/// So many new rules are tried out.
const TRIALS_MAX: usize = 50;
/// A rule for all services is tried with so many of them.
const SERVICES_MAX: usize = 16;

#[derive(Default)]
pub struct ChangeReview {
    /// What the present definition has too is left out.
    pub flaws: Flaws,
    /// The flaws of new or changed guards, for which forms refuse the change.
    pub refusals: Vec<String>,
    pub examples: Vec<RuleExample>,
}

/// A request that a rule has matched.
struct Trial {
    example: Example,
    service: Arc<Service>,
    explanation: Explanation,
    decision: Decision,
}

impl Simulator {
    /// Compares the service of this name, or the rules for all services, with what the `present` simulator has.
    pub fn review_change(&self, present: &Self, name: &str) -> ChangeReview {
        let Some(new) = self.services().settings_of(name) else { return ChangeReview::default() };
        let old = present.services().settings_of(name);
        let is_new = |rule: &Rule| old.is_none_or(|old| !old.rules.iter().any(|known| is_same(known, rule)));

        let mut flaws = self.flaws_of(new);
        let known = old.map(|old| present.flaws_of(old).found).unwrap_or_default();
        flaws.found.retain(|flaw| !known.iter().any(|known| is_same(&known.rule, &flaw.rule)));
        let of_guards = flaws.found.iter().filter(|flaw| flaw.is_of_guard && is_new(&flaw.rule));
        let refusals = of_guards.map(Flaw::to_string).collect();

        // The rules for all services may hold secrets, so no example of one service is made from them.
        let course = Course::of(new, &[]);
        let mut examples = Vec::new();
        for (position, rule) in course.written().filter(|(_, rule)| is_new(rule)).take(TRIALS_MAX) {
            let has_flaw = flaws.found.iter().any(|flaw| flaw.rule.name() == rule.name());
            let Some(trial) = self.try_out(&course, position, name) else { continue };
            if !has_flaw {
                flaws.found.extend(trial.unexpected_bypass(rule));
            }
            if examples.len() < EXAMPLES_MAX {
                examples.push(trial.compare(present, rule));
            }
        }
        ChangeReview { flaws, refusals, examples }
    }

    fn flaws_of(&self, service: &ServiceSettings) -> Flaws {
        match self.services().by_name(&service.name) {
            Some(service) => service.flaws().clone(),
            None => service.flaws(&[]),
        }
    }

    /// Routes the plainest request that reaches the rule.
    fn try_out(&self, course: &Course, position: usize, name: &str) -> Option<Trial> {
        let rule = course.rule(position);
        let traced_name = if name == ALL { format!("*/{}", rule.name()) } else { rule.name().to_owned() };
        let try_with = |service: &Arc<Service>| {
            let mut search = Search::new(&service.settings.hosts, STEPS_MAX / TRIALS_MAX / SERVICES_MAX);
            let mut reaches = |case: &mut _| {
                course.matches(case, position) && course.obstacle(case, position, Purpose::Request).is_none()
            };
            let Found::Case(case) = search.find(&mut reaches) else { return None };
            let example = case.example(course.edits(position))?;

            let (explanation, decision) = self.route(example.0.clone().into(), Caller::Draft, unix_ms())?;
            let trace = explanation.rules.iter().find(|trace| trace.name == traced_name)?;
            let has_matched = trace.result == "matches" && *explanation.service == *service.name;
            has_matched.then(|| Trial { example, service: Arc::clone(service), explanation, decision })
        };
        if name == ALL {
            self.services().iter().take(SERVICES_MAX).find_map(try_with)
        } else {
            self.services().by_name(name).and_then(try_with)
        }
    }
}

impl Trial {
    /// A lifetime may hold for some requests, and not for the plainest one that it is meant for.
    fn unexpected_bypass(&self, rule: &Arc<Rule>) -> Option<Flaw> {
        let lifetimes = [("ttl", rule.ttl_ms), ("default_ttl", rule.default_ttl_ms)];
        let (key, _) = lifetimes.into_iter().find(|(_, ms)| ms.is_some_and(|ms| ms > 0))?;
        let position = self.decision.bypassed_by?;
        let bypass = self.service.rules.get(position);
        if rule.log_only || self.example.0.method != "GET" || !bypass.rule.bypass || bypass.reads_visitor {
            return None;
        }

        let other = self.service.rules.name(position);
        let uses = rule.when.uses();
        let chooses_paths = uses.reading || uses.fields.iter().any(|fact| fact.is_of_path());
        let remedy = if bypass.rule.source == Source::Preset {
            "choose another preset, which lets the cache have such requests".to_owned()
        } else if chooses_paths && key == "ttl" {
            format!("take these requests out of {other}, or turn `bypass` off for them in a later rule")
        } else {
            // A site's own bypass is an intended exception to its general lifetimes.
            return None;
        };
        let problem = format!(
            "`{key}` of the rule {} does not hold for {}, because {other} bypasses the cache",
            rule.name(),
            self.example
        );
        Some(Flaw { rule: Arc::clone(rule), problem, remedy, is_of_guard: false })
    }

    fn compare(&self, present: &Simulator, rule: &Rule) -> RuleExample {
        let request = &self.example.0;
        let service = present.services().for_authority(&request.authority);
        let routed = present.route(request.clone().into(), Caller::Draft, unix_ms());
        let before = match service.zip(routed) {
            Some((service, (explanation, decision))) if service.name == self.service.name => {
                outcome::in_words(service, &explanation, &decision)
            }
            _ => "the service does not get it".to_owned(),
        };
        let mut after = outcome::in_words(&self.service, &self.explanation, &self.decision);
        if after == before {
            let keys =
                Vec::from_iter(rule.actions.iter().map(|key| format!("`{}`", key.trim_end_matches("_ms"))));
            after = format!(
                "the same, with {} of the rule",
                if rule.log_only { "a count".to_owned() } else { keys.join(", ") }
            );
        }
        RuleExample { rule: rule.name().to_owned(), request: self.example.to_string(), before, after }
    }
}

/// A rule without a name of its own is called by its position, which other changes move.
fn is_same(one: &Rule, other: &Rule) -> bool {
    one.when == other.when && Rule { name: other.name.clone(), ..one.clone() } == *other
}
