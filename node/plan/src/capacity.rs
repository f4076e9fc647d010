//! Bandwidth, storage and nodes for a given traffic.

use starling_api::plan::questions;

use crate::{
    Calculator, Observed, Plan, PlanError,
    Unit::{BitsPerSecond, Bytes, Count, Gigabytes},
    calculator::{DAY_S, MONTH_S, Values},
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    question: questions::CAPACITY,
    compute,
    curves: &[("peak_factor", &["nodes"]), ("byte_hit_ratio", &["origin_bandwidth", "origin_saved"])],
};

fn compute(values: &Values, _: &Observed) -> Result<Plan, PlanError> {
    let mut plan = Plan::default();
    let rate = match values["users"] {
        0.0 => values["rate"],
        users => {
            plan.add("rate", Count, users * values["user_requests"] / DAY_S, "users × user_requests / 1 d")
        }
    };
    let (size, factor, pops) = (values["response_size"], values["peak_factor"], values["pop_count"]);
    let mean = plan.add("mean_bandwidth", BitsPerSecond, 8.0 * rate * size, "8 × rate × response_size");
    let peak = plan.add("peak_bandwidth", BitsPerSecond, mean * factor, "mean_bandwidth × peak_factor");
    plan.add("monthly_egress", Gigabytes, rate * size * MONTH_S / 1e9, "rate × response_size × 30 d");
    let saved = mean * values.share("byte_hit_ratio");
    plan.add("origin_saved", BitsPerSecond, saved, "mean_bandwidth × byte_hit_ratio");
    plan.add("origin_bandwidth", BitsPerSecond, mean - saved, "mean_bandwidth − origin_saved");
    let held = values["catalogue"] * values.share("hot_share");
    plan.add("pop_storage", Bytes, held, "catalogue × hot_share");
    plan.add("edge_storage", Bytes, held * pops, "pop_storage × pop_count");
    let hits = values.share("hit_ratio");
    let cores = rate * factor * (hits * values["hit_cpu"] + (1.0 - hits) * values["miss_cpu"]) / 1000.0;
    plan.add(
        "peak_cores",
        Count,
        cores,
        "rate × peak_factor × (hit_ratio × hit_cpu + (1 − hit_ratio) × miss_cpu)",
    );
    let busy = (cores / values["node_cores"]).max(peak / 1e9 / values["node_gbits"]);
    let formula =
        "⌈max(peak_cores / node_cores, peak_bandwidth / node_gbits) / utilisation / pop_count⌉ + 1 to lose";
    let each =
        plan.add("pop_nodes", Count, (busy / values.share("utilisation") / pops).ceil() + 1.0, formula);
    plan.add("nodes", Count, each * pops, "pop_nodes × pop_count");
    Ok(plan)
}
