//! The steps of a first request, without and with a CDN.

use starling_api::plan::{questions, report::rounded};

use crate::{
    Calculator, Observed, Plan, PlanError, Table,
    Unit::{Millis, Text},
    calculator::Values,
    places,
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    question: questions::LATENCY,
    compute,
    curves: &[("hit_ratio", &["without_cdn", "with_cdn"])],
};

fn compute(values: &Values, _: &Observed) -> Result<Plan, PlanError> {
    let mut plan = Plan::default();
    let mut round_trip = |name: &str, distance: &str| match values[distance] {
        0.0 => values[name],
        km => plan.add(name, Millis, places::rtt_ms(km), &places::RTT_FORMULA.replace("distance", distance)),
    };
    let (far, near) = (round_trip("origin_rtt", "origin_distance"), round_trip("pop_rtt", "pop_distance"));
    let steps =
        |dns: f64, rtt: f64, tls: f64, origin: f64| [dns, rtt, tls * rtt, rtt / 2.0, origin, rtt / 2.0];
    let at_pop = |origin| steps(values["cdn_dns"], near, values["cdn_tls_trips"], origin);
    let cases = [
        (
            "without_cdn",
            steps(values["dns"], far, values["tls_trips"], values["origin_time"]),
            "dns + (2 + tls_trips) × origin_rtt + origin_time",
        ),
        ("hit", at_pop(0.0), "cdn_dns + (2 + cdn_tls_trips) × pop_rtt"),
        (
            "miss",
            at_pop(far + values["origin_time"]),
            "hit + origin_rtt + origin_time, over a warm connection",
        ),
    ];
    let [without, hit, miss] =
        cases.map(|(name, steps, formula)| plan.add(name, Millis, steps.iter().sum(), formula));
    let ratio = values.share("hit_ratio");
    let with = ratio * hit + (1.0 - ratio) * miss;
    plan.add("with_cdn", Millis, with, "hit_ratio × hit + (1 − hit_ratio) × miss");
    plan.add("saved", Millis, without - with, "without_cdn − with_cdn");
    let row = |(at, name): (usize, &str)| {
        [name.into()].into_iter().chain(cases.iter().map(|(_, steps, _)| rounded(steps[at]))).collect()
    };
    plan.tables.push(Table::new(
        "steps",
        "TCP takes a round trip, and the request and the response half of one each",
        &[("step", Text), ("without_cdn", Millis), ("hit", Millis), ("miss", Millis)],
        ["DNS", "TCP", "TLS", "request", "origin", "response"].into_iter().enumerate().map(row).collect(),
    ));
    Ok(plan)
}
