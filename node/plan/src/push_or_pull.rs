//! Whether to copy content to every PoP in advance, or to fetch it on demand.

use starling_api::plan::questions;

use crate::{
    Calculator, Observed, Plan, PlanError,
    Unit::{Bytes, Count},
    calculator::{DAY_S, Values},
    hit_ratio::Popularity,
};

pub(crate) const CALCULATOR: Calculator = Calculator {
    question: questions::PUSH_OR_PULL,
    compute,
    curves: &[
        ("lifetime", &["push_storage", "pull_storage"]),
        ("lifetime", &["push_transfer", "pull_transfer"]),
    ],
};

fn compute(values: &Values, _: &Observed) -> Result<Plan, PlanError> {
    let mut plan = Plan::default();
    let (objects, size, pops) = (values["objects"], values["object_size"], values["pop_count"]);
    let (lifetime, changes) = (values["lifetime"], values["changes"]);
    let at_pop = Popularity::new(objects, values["skew"], values["rate"] / pops);
    let pushed = plan.add("push_storage", Bytes, objects * size * pops, "objects × object_size × pop_count");
    let held = at_pop.sum(|rate| -(-rate * lifetime).exp_m1()) * size * pops;
    let formula = "Σ (1 − e^(−r × lifetime)) × object_size × pop_count, where r is an object's rate at a PoP";
    plan.add("pull_storage", Bytes, held, formula);
    let sent =
        plan.add("push_transfer", Bytes, changes * size * pops, "changes × object_size × pop_count, a day");
    let fetches = at_pop.sum(|rate| rate / (1.0 + rate * lifetime)) * DAY_S * pops;
    plan.add("pull_fetches", Count, fetches, "Σ r / (1 + r × lifetime) × pop_count, a day");
    let fetched = plan.add("pull_transfer", Bytes, fetches * size, "pull_fetches × object_size, a day");
    let shielded = at_pop.sum(|rate| rate * pops / (1.0 + rate * pops * lifetime)) * DAY_S;
    plan.add(
        "shielded_fetches",
        Count,
        shielded,
        "the same for one shield, which has the requests of all PoPs",
    );
    let (advice, rule) = if changes >= objects {
        (
            "pull with short lifetimes, or with tags for instant updates",
            "changes ≥ objects: content changes daily",
        )
    } else if held < pushed / 2.0 {
        ("pull, and purge by tag", "pull_storage < push_storage / 2: most objects are cold")
    } else if sent > fetched {
        ("pull, and purge by tag", "push_transfer > pull_transfer")
    } else {
        ("push", "pull would hold half of the objects anyway, and transfer more")
    };
    plan.add_text("recommendation", advice, rule);
    Ok(plan)
}
