//! Bandwidth, storage and nodes for a given traffic.

use crate::{
    Calculator, Observed, Plan, PlanError,
    Unit::{BitsPerSecond, Bytes, Count, Gigabytes, Millis, Percent},
    calculator::{DAY_S, MONTH_S, Values},
    input::number,
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    name: "capacity",
    about: "Size bandwidth, storage and nodes",
    inputs: &[
        number("rate", Count, "10000", (1.0, 1e7), "The mean requests a second"),
        number("users", Count, "0", (0.0, 1e8), "The daily users; above 0, they replace rate"),
        number("user_requests", Count, "100", (1.0, 1e4), "The requests of a user in a day"),
        number("response_size", Bytes, "100kB", (1e2, 1e9), "The mean size of a response"),
        number("peak_factor", Count, "3", (1.0, 100.0), "The peak rate divided by the mean"),
        number("catalogue", Bytes, "1TB", (1e6, 1e16), "The size of all objects"),
        number("hot_share", Percent, "20", (0.0, 100.0), "The share of the catalogue that a PoP holds"),
        number("hit_ratio", Percent, "95", (0.0, 100.0), "The share of hits"),
        number("byte_hit_ratio", Percent, "95", (0.0, 100.0), "The share of bytes that come from a cache"),
        number("pop_count", Count, "10", (1.0, 300.0), "The PoPs, which share the traffic equally"),
        number("node_cores", Count, "8", (1.0, 128.0), "The cores of a node"),
        number("node_gbits", Count, "10", (1.0, 400.0), "The Gbit/s of a node"),
        number("utilisation", Percent, "60", (10.0, 100.0), "The highest use of a node's cores and network"),
        // These two are over twice a hit over TLS and a stored miss in the package of 0.4.0. A slow core or build needs more.
        number("hit_cpu", Millis, "0.036", (0.005, 0.5), "The CPU time of a hit"),
        number("miss_cpu", Millis, "0.26", (0.02, 2.0), "The CPU time of a miss"),
    ],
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
