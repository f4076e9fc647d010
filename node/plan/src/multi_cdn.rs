//! The downtime with one CDN and with several.

use starling_api::plan::questions;

use crate::{
    Calculator, Observed, Plan, PlanError,
    Unit::{Count, Percent, Seconds},
    calculator::{MONTH_S, Values},
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    question: questions::MULTI_CDN,
    compute,
    curves: &[("dns_ttl", &["downtime_one", "downtime_several"])],
};

fn compute(values: &Values, _: &Observed) -> Result<Plan, PlanError> {
    let mut plan = Plan::default();
    plan.notes.push(
        "The CDNs are taken to fail independently. A shared origin or DNS adds its own downtime.".into(),
    );
    let one = (1.0 - values.share("availability")) * MONTH_S;
    plan.add("downtime_one", Seconds, one, "(1 − availability) × 30 d");
    let outage = plan.add("outage_one", Seconds, one / values["incidents"], "downtime_one / incidents");
    let all_fail = (1.0 - values.share("other_availability")).powf(values["other_cdns"]);
    let together = one * all_fail;
    plan.add("all_down", Seconds, together, "downtime_one × (1 − other_availability) ^ other_cdns");
    let switch = values["failed_checks"] * values["check_interval"] + values["dns_ttl"];
    plan.add("switch", Seconds, switch, "failed_checks × check_interval + dns_ttl");
    let longest = plan.add("longest_outage", Seconds, switch.min(outage), "min(switch, outage_one)");
    let several = (together + values["incidents"] * longest).min(one);
    plan.add(
        "downtime_several",
        Seconds,
        several,
        "all_down + incidents × longest_outage, at most downtime_one",
    );
    plan.add(
        "availability_several",
        Percent,
        100.0 * (1.0 - several / MONTH_S),
        "1 − downtime_several / 30 d",
    );
    plan.add(
        "failures_avoided",
        Count,
        values["rate"] * (one - several),
        "rate × (downtime_one − downtime_several)",
    );
    Ok(plan)
}
