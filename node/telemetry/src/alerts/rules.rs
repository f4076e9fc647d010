//! Which alerts fire, given what the nodes observe. Nothing here reads a clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use starling_proto::{
    NodeId,
    purge::{EntryId, Versions},
};

use super::{History, Observation, OriginId, OriginState, Traffic, history::Labels, observation::ITEMS_MAX};

const HIT_RATIO_LOW: &str = "HitRatioLow";
const ERROR_RATE_HIGH: &str = "ErrorRateHigh";
/// The window of the ratios moves in this many steps.
const WINDOW_STEPS: u64 = 30;

starling_proto::settings! {
    /// The keys of `[alerts]` that decide when an alert fires.
    #[derive(Clone, Copy, Debug)]
    pub struct Thresholds {
        /// An alert fires after its condition has held for this long, and resolves after it has been absent for as
        /// long.
        for_ms: u64 = millis(..).default("30s"),
        /// A service with a lower hit ratio raises `HitRatioLow`. 0 turns the rule off.
        hit_ratio_min_percent: u64 = percent().default(50),
        /// A service with a higher share of 5xx responses raises `ErrorRateHigh`. 100 turns the rule off.
        errors_max_percent: u64 = percent().default(5),
        /// Both ratios are measured over this time.
        window_ms: u64 = millis(..).default("5m"),
        /// Both rules skip a service that has fewer requests in that time.
        requests_min: u64 = number(1..).default(100),
    }
}

/// One node in one round.
pub(super) struct Input<Id> {
    pub id: Id,
    pub name: String,
    pub is_dead: bool,
    /// The node's applied versions according to gossip.
    pub gossiped: Versions,
    /// `None` if the node did not respond. Its previous observation then applies.
    pub observation: Option<Observation>,
}

/// The evaluator's state between rounds.
pub(super) struct Rules<Id = NodeId> {
    nodes: BTreeMap<Id, Input<Id>>,
    /// Origins that failed somewhere in the last round. Every node reports on them in this one.
    pub watched: BTreeSet<OriginId>,
    /// The latest purges that were known before this round.
    purged: Versions,
    /// The traffic of the mesh by service, in steps, each with its start.
    window: VecDeque<(u64, BTreeMap<String, Traffic>)>,
    /// Since when a condition has differed from its alert.
    pending: BTreeMap<Labels, u64>,
    began_ms: Option<u64>,
}

impl<Id: Ord + Copy> Rules<Id> {
    pub fn new() -> Self {
        Self {
            nodes: BTreeMap::new(),
            watched: BTreeSet::new(),
            purged: Versions::default(),
            window: VecDeque::new(),
            pending: BTreeMap::new(),
            began_ms: None,
        }
    }

    /// Fires and resolves alerts. The first round only takes the baseline.
    pub fn round(&mut self, inputs: Vec<Input<Id>>, limits: &Thresholds, history: &mut History, now_ms: u64) {
        self.take_in(inputs, limits, now_ms);
        if self.began_ms.is_some() {
            self.apply(limits, history, now_ms);
        }
        self.began_ms.get_or_insert(now_ms);
        let origins = self.living().flat_map(|(_, seen)| &seen.origins);
        let failing: BTreeSet<_> =
            origins.filter(|origin| origin.is_failing()).map(|origin| &origin.id).collect();
        self.watched = failing.into_iter().take(ITEMS_MAX).cloned().collect();
        for (region, at) in
            self.nodes.values().flat_map(|node| &node.observation).flat_map(|seen| seen.purged.iter())
        {
            if self.purged.get(region) < Some(at) {
                self.purged.set(region.clone(), at);
            }
        }
    }

    fn take_in(&mut self, inputs: Vec<Input<Id>>, limits: &Thresholds, now_ms: u64) {
        let window_ms = limits.window_ms;
        self.window.retain(|(start_ms, _)| now_ms.abs_diff(*start_ms) < window_ms);
        if self
            .window
            .back()
            .is_none_or(|(start_ms, _)| now_ms.abs_diff(*start_ms) >= window_ms / WINDOW_STEPS)
        {
            self.window.push_back((now_ms, BTreeMap::new()));
        }
        let (_, step) = self.window.back_mut().expect("one was just added");
        let mut before = std::mem::take(&mut self.nodes);
        for mut input in inputs {
            let last = before.remove(&input.id).and_then(|node| node.observation);
            if let (Some(last), Some(now)) = (&last, &input.observation) {
                for (service, now) in &now.traffic {
                    let last = last.traffic.get(service).copied().unwrap_or_default();
                    // A counter falls at a restart, or when origins change: that round adds nothing.
                    let sum = step.entry(service.clone()).or_default();
                    *sum = sum.combine(now.combine(last, u64::saturating_sub), u64::saturating_add);
                }
            }
            input.observation = input.observation.or(last);
            self.nodes.insert(input.id, input);
        }
    }

    fn apply(&mut self, limits: &Thresholds, history: &mut History, now_ms: u64) {
        let ratios = self.ratios(limits);
        let mut problems: BTreeMap<Labels, String> = self
            .origins()
            .into_iter()
            .chain(self.certificates())
            .chain(self.purges())
            .chain(self.living().flat_map(|(_, seen)| seen.problems.clone()))
            .chain(ratios.iter().filter_map(|(labels, problem)| Some((labels.clone(), problem.clone()?))))
            .collect();
        let firing: BTreeSet<Labels> = history.firing().map(|alert| alert.labels.clone()).collect();
        // A new evaluator cannot tell that a ratio has recovered before it has seen a whole window.
        let is_early = self.began_ms.is_some_and(|began_ms| now_ms.abs_diff(began_ms) < limits.window_ms);
        let is_unknown = |labels: &Labels| {
            let is_ratio =
                labels.get("alertname").is_some_and(|name| name == HIT_RATIO_LOW || name == ERROR_RATE_HIGH);
            is_early && is_ratio && !ratios.contains_key(labels)
        };
        let begun = problems.keys().filter(|labels| !firing.contains(*labels));
        let ended = firing.iter().filter(|labels| !problems.contains_key(*labels) && !is_unknown(labels));
        let since = |labels: &Labels| (labels.clone(), self.pending.get(labels).copied().unwrap_or(now_ms));
        self.pending = begun.chain(ended).map(since).collect();
        for (labels, _) in
            self.pending.extract_if(.., |_, since_ms| now_ms.abs_diff(*since_ms) >= limits.for_ms)
        {
            match problems.remove(&labels) {
                Some(summary) => history.fire(labels, &summary, now_ms),
                None => history.resolve(&labels, now_ms),
            }
        }
    }

    fn living(&self) -> impl Iterator<Item = (&str, &Observation)> {
        let living = self.nodes.values().filter(|node| !node.is_dead);
        living.filter_map(|node| Some((node.name.as_str(), node.observation.as_ref()?)))
    }

    /// Only a request closes a circuit, and most nodes never ask a working origin. So an open circuit counts only until
    /// any node gets a response.
    fn origins(&self) -> Vec<(Labels, String)> {
        let mut states: BTreeMap<&OriginId, Vec<(&str, &OriginState)>> = BTreeMap::new();
        for (node, seen) in self.living() {
            for origin in seen.origins.iter().filter(|origin| self.watched.contains(&origin.id)) {
                states.entry(&origin.id).or_default().push((node, origin));
            }
        }
        let down = states.into_iter().filter_map(|((service, url), mut states)| {
            let answered =
                states.iter().filter_map(|(_, state)| state.answered_ms_ago).min().unwrap_or(u64::MAX);
            states.retain(|(_, state)| {
                state.is_unhealthy || state.failed_ms_ago.is_some_and(|ago| ago <= answered)
            });
            let problem = &states.first()?.1.problem;
            let nodes = some_of(states.iter().map(|(node, _)| *node).collect());
            let summary = format!("The origin {url} of the service {service} is down for {nodes}: {problem}");
            Some((labels("OriginDown", &[("service", service), ("origin", url)]), summary))
        });
        down.collect()
    }

    fn certificates(&self) -> impl Iterator<Item = (Labels, String)> {
        self.living().flat_map(|(_, seen)| &seen.certificates).map(|(hosts, warning)| {
            (
                labels("CertificateExpiring", &[("hosts", hosts)]),
                format!("The certificate for {hosts} {warning}."),
            )
        })
    }

    /// A node that counts as dead is included: it may only be cut off, and serve what was purged.
    fn purges(&self) -> impl Iterator<Item = (Labels, String)> {
        self.nodes.values().filter_map(|node| {
            let applied = node.observation.as_ref().map(|seen| &seen.applied);
            if applied.is_none() && node.gossiped.is_empty() {
                return None;
            }
            let (region, version) = self.purged.iter().find(|(region, at)| {
                applied.and_then(|applied| applied.get(region)).max(node.gossiped.get(region)) < Some(*at)
            })?;
            let (name, id) = (&node.name, EntryId { region: region.clone(), version });
            let summary = format!("The node {name} has not confirmed the purge {id}.");
            Some((labels("PurgeIncomplete", &[("node", name)]), summary))
        })
    }

    /// The ratios with enough requests to evaluate, each with its problem, if any.
    fn ratios(&self, limits: &Thresholds) -> BTreeMap<Labels, Option<String>> {
        let mut sums: BTreeMap<&str, Traffic> = BTreeMap::new();
        for (service, traffic) in self.window.iter().flat_map(|(_, step)| step) {
            let sum = sums.entry(service).or_default();
            *sum = sum.combine(*traffic, u64::saturating_add);
        }
        let (least, most) = (limits.hit_ratio_min_percent, limits.errors_max_percent);
        let mut ratios = BTreeMap::new();
        for (service, Traffic { requests, errors, lookups, passes, fetches }) in sums {
            if lookups >= limits.requests_min {
                // A request is a hit if it cost the origin nothing, whichever node had the object.
                let percent = 100 * lookups.saturating_sub(fetches.saturating_sub(passes)) / lookups;
                let summary = format!(
                    "The hit ratio of the service {service} is {percent} % of {lookups} requests, below {least} %."
                );
                ratios.insert(
                    labels(HIT_RATIO_LOW, &[("service", service)]),
                    (percent < least).then_some(summary),
                );
            }
            if requests >= limits.requests_min {
                let is_high = 100 * errors.min(requests) > most * requests;
                let summary =
                    format!("The service {service} answered {errors} of {requests} requests with a 5xx.");
                ratios.insert(labels(ERROR_RATE_HIGH, &[("service", service)]), is_high.then_some(summary));
            }
        }
        ratios
    }
}

impl Traffic {
    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: by(self.requests, other.requests),
            errors: by(self.errors, other.errors),
            lookups: by(self.lookups, other.lookups),
            passes: by(self.passes, other.passes),
            fetches: by(self.fetches, other.fetches),
        }
    }
}

fn labels(name: &str, subject: &[(&str, &str)]) -> Labels {
    let all = subject.iter().copied().chain([("alertname", name)]);
    all.map(|(label, value)| (label.to_owned(), value.to_owned())).collect()
}

fn some_of(nodes: BTreeSet<&str>) -> String {
    const NAMED_MAX: usize = 5;
    let named = nodes.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
    match nodes.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
