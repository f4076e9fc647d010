//! The hit ratio of a cache. A log is replayed; without one, requests are taken to be random and to follow Zipf's law.

use starling_api::plan::{questions, report::rounded};
use starling_outcomes::advice::Advice;

use crate::{
    Calculator, Observed, Plan, PlanError, Table,
    Unit::{Count, Percent, Seconds, Text},
    calculator::{DAY_S, Values},
    replay,
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    question: questions::HIT_RATIO,
    compute,
    curves: &[("memory", &["hit_ratio"]), ("disk", &["hit_ratio"]), ("lifetime", &["hit_ratio"])],
};

/// Groups of objects of about equal rank: their number, and the requests a second for each.
pub(crate) struct Popularity(Vec<(f64, f64)>);

impl Popularity {
    pub fn new(objects: f64, skew: f64, rate: f64) -> Self {
        let (mut groups, mut rank) = (Vec::new(), 0.0_f64);
        while rank < objects {
            let count = (rank / 20.0).ceil().max(1.0).min(objects - rank);
            groups.push((count, (rank + (count + 1.0) / 2.0).max(1.0).powf(-skew)));
            rank += count;
        }
        let total: f64 = groups.iter().map(|(count, weight)| count * weight).sum();
        Self(groups.into_iter().map(|(count, weight)| (count, rate * weight / total)).collect())
    }

    /// Sums a function of an object's rate over all objects.
    pub fn sum(&self, of: impl Fn(f64) -> f64) -> f64 {
        self.0.iter().map(|(count, rate)| count * of(*rate)).sum()
    }

    /// How long an object stays without a request in a cache of this many (Che, Tung and Wang, 2002).
    fn residence_s(&self, room: f64) -> f64 {
        let (mut low, mut high) = (1e-9_f64, 1e18_f64);
        for _ in 0..40 {
            let middle = (low * high).sqrt();
            let is_full = self.sum(|rate| -(-rate * middle).exp_m1()) > room;
            *(if is_full { &mut high } else { &mut low }) = middle;
        }
        low
    }
}

fn compute(values: &Values, observed: &Observed) -> Result<Plan, PlanError> {
    if let Some(log) = &observed.log {
        return replay::plan(log, values);
    }
    let mut plan = Plan::default();
    let (objects, rate, lifetime) = (values["objects"], values["rate"], values["lifetime"]);
    let popularity = Popularity::new(objects, values["skew"], rate);
    let room = values["memory"].max(values["disk"]) / (values["object_size"] + values["head_size"]);
    plan.add(
        "cached_objects",
        Count,
        room.min(objects).floor(),
        "max(memory, disk) / (object_size + head_size)",
    );
    let (residence, change_rate) = (popularity.residence_s(room), values["changes"] / objects / DAY_S);
    let hits =
        popularity.sum(|r| r * -(-r * residence).exp_m1() * r / (r + 1.0 / lifetime + change_rate)) / rate;
    let formula = "Σ r × (1 − e^(−r × t)) × r / (r + 1 / lifetime + c) / rate, where r is an object's rate, c its rate of \
                   change, and t solves Σ (1 − e^(−r × t)) = cached_objects";
    plan.add("hit_ratio", Percent, 100.0 * hits, formula);
    plan.add("origin_rate", Count, rate * (1.0 - hits), "rate × (1 − hit_ratio)");
    plan.add("origin_relief", Count, 1.0 / (1.0 - hits), "1 / (1 − hit_ratio)");
    plan.add("mean_age", Seconds, lifetime / 2.0, "lifetime / 2, for a popular object");
    let per_lifetime = change_rate * lifetime;
    let outdated = if per_lifetime > 0.0 { 1.0 + (-per_lifetime).exp_m1() / per_lifetime } else { 0.0 };
    let formula =
        "1 − (1 − e^(−c × lifetime)) / (c × lifetime): its hits that are outdated if nothing purges";
    plan.add("outdated", Percent, 100.0 * outdated, formula);
    let (advice, rule) = match outdated {
        0.0 => ("none: give versioned URLs a long lifetime", "changes = 0"),
        ..0.01 => ("let objects expire", "outdated < 1 %"),
        _ => ("purge by tag or URL at each change", "outdated ≥ 1 %"),
    };
    plan.add_text("invalidation", advice, rule);
    if let Some(measured) = observed.inputs.get("hit_ratio").and_then(|value| value.as_f64()) {
        plan.add("measured_hit_ratio", Percent, measured, "hits / requests, in the analytics");
        plan.tables.push(misses(observed.miss_reasons.iter().map(|(reason, share)| (&**reason, *share))));
        plan.notes.push(
            "Analytics do not count objects. With an access log, the plan replays the requests.".into(),
        );
    }
    Ok(plan)
}

/// The table of reasons for misses, from their shares of all requests.
pub(crate) fn misses<'a>(reasons: impl Iterator<Item = (&'a str, f64)>) -> Table {
    let mut reasons: Vec<_> = reasons.filter(|(_, share)| *share >= 0.0005).collect();
    reasons.sort_by(|one, other| other.1.total_cmp(&one.1));
    let row = |(reason, share): (&str, f64)| {
        vec![
            reason.into(),
            rounded(100.0 * share),
            Advice::of_label(reason).map(|advice| advice.remedy).into(),
        ]
    };
    Table::new(
        "misses by reason",
        "misses / requests, which is the most that a remedy can gain",
        &[("reason", Text), ("share", Percent), ("remedy", Text)],
        reasons.into_iter().map(row).collect(),
    )
}
