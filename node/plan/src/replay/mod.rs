//! The hit ratio of a log, as it is and under each change.

mod causes;
mod line;
mod log;
mod scenario;
mod spool;
mod tiers;

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

pub use self::log::{Log, LogReader};
use self::{
    causes::Evidence,
    log::Class,
    scenario::{Fix, Scenario},
    tiers::Sizes,
};
use crate::{
    Change, Curve, Plan, PlanError, Table,
    Unit::{Bytes, Count, Percent, Seconds},
    calculator::Values,
    hit_ratio,
    report::rounded,
};

/// A smaller gain is within the noise of eviction.
const GAIN_POINTS_MIN: f64 = 0.5;
const SIZE_STEPS: u32 = 7;
const LIFETIMES_S: [u64; 6] = [10, 60, 600, 3600, 21_600, 86_400];

/// A map whose keys are hashes already.
type Map<T> = HashMap<u64, T, BuildHasherDefault<Prehashed>>;

#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| spool::mix(hash, (*byte).into()));
    }

    // Samples hold only keys with equal high or low bits, which a table must not index by.
    fn write_u64(&mut self, key: u64) {
        self.0 = spool::mix(key, 0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

pub(crate) fn plan(log: &Log, values: &Values) -> Result<Plan, PlanError> {
    let (tables, mut plan) = (&log.tables, Plan::default());
    let sizes = Sizes {
        memory: values["memory"] as u64,
        disk: values["disk"] as u64,
        head: values["head_size"] as u64,
    };
    (log.progress)("looking for causes");
    let evidence = Evidence::gather(log)?;
    let now = Scenario {
        log,
        evidence: &evidence,
        sizes,
        lifetime_ms: (1000.0 * values["lifetime"]) as u64,
        default_bytes: values["object_size"] as u64,
        overrides_lifetimes: false,
        fixes: &[],
    };
    plan.add("requests", Count, tables.requests as f64, "the lines of clients");
    let catalogue = tables.object_bytes + tables.sizeless * values["object_size"];
    plan.add("working_set", Bytes, catalogue, "the sizes of the distinct objects that may be stored");
    if let Some(ratio) = tables.logged_hit_ratio() {
        plan.add("logged_hit_ratio", Percent, 100.0 * ratio, "the lines with `hit` or `stale` / requests");
    }
    let ratio = now.hit_percent("the log as it is")?;
    plan.add(
        "hit_ratio",
        Percent,
        ratio,
        "hits / requests, in a replay through memory and disk that begin empty",
    );
    plan.add("origin_relief", Count, 100.0 / (100.0 - ratio), "1 / (1 − hit_ratio)");

    let mut fixes = Vec::<Fix>::new();
    for (fix, change) in causes::candidates(tables, &evidence, values["lifetime"].ceil() as u64) {
        let gain = Scenario { fixes: std::slice::from_ref(&fix), ..now }.hit_percent(&change.cause)? - ratio;
        if gain >= GAIN_POINTS_MIN {
            fixes.push(fix);
            plan.changes.push(Change { gain_points: gain, ..change });
        }
    }
    let (tier, size) = if sizes.disk > 0 { ("disk", sizes.disk) } else { ("memory", sizes.memory) };
    let resized = |bytes| {
        if sizes.disk > 0 { Sizes { disk: bytes, ..sizes } } else { Sizes { memory: bytes, ..sizes } }
    };
    let (larger, mut best) = (size.saturating_mul(2), sizes);
    let gain = Scenario { sizes: resized(larger), ..now }.hit_percent("twice the size")? - ratio;
    if gain >= GAIN_POINTS_MIN {
        best = resized(larger);
        plan.changes.push(Change {
            cause: "size".into(),
            service: None,
            gain_points: gain,
            finding: format!("Objects are evicted before their next request. This doubles the {tier} tier."),
            check: "The machine has the room.".into(),
            place: "node".into(),
            paste: format!("[store]\n{tier}_bytes_max = \"{}MiB\"\n", larger.div_ceil(1 << 20)),
        });
    }
    plan.changes.sort_by(|one, other| other.gain_points.total_cmp(&one.gain_points));
    if !plan.changes.is_empty() {
        let all = Scenario { fixes: &fixes, sizes: best, ..now }.hit_percent("all changes")?;
        plan.add(
            "hit_ratio_after",
            Percent,
            all,
            "the same replay with all changes; each gain is that of one alone",
        );
    }
    if tables.logged_hit_ratio().is_some() {
        let missed = tables.reasons.items.iter().filter(|reason| reason.class != Class::Hit);
        let mut shares = std::collections::BTreeMap::<&str, f64>::new();
        missed.for_each(|one| {
            *shares.entry(&one.label).or_default() += one.requests as f64 / tables.requests as f64
        });
        plan.tables.push(hit_ratio::misses(shares.into_iter()));
    } else {
        plan.notes
            .push("The log has no cache results, so it cannot show cookies, `Vary` or `no-store`.".into());
    }

    let largest = ((catalogue + tables.objects * 1024.0) as u64).clamp(1 << 20, 1 << 60).next_power_of_two();
    let mut rows = Vec::new();
    for bytes in (0..SIZE_STEPS).rev().map(|step| largest >> step).filter(|bytes| *bytes >= 1 << 20) {
        rows.push(vec![
            bytes.into(),
            rounded(Scenario { sizes: resized(bytes), ..now }.hit_percent("a size")?),
        ]);
    }
    let columns = [(tier, Bytes), ("hit_ratio", Percent)];
    let table = Table::new(&format!("hit_ratio by {tier}"), "a replay for each size", &columns, rows);
    plan.curves.push(Curve { table, is_logarithmic: true });
    let mut rows = Vec::new();
    for seconds in LIFETIMES_S.into_iter().filter(|_| tables.span_ms > 0) {
        let scenario = Scenario { lifetime_ms: 1000 * seconds, overrides_lifetimes: true, ..now };
        rows.push(vec![seconds.into(), rounded(scenario.hit_percent("a lifetime")?)]);
        if 1000 * seconds > tables.span_ms {
            break;
        }
    }
    if rows.is_empty() {
        plan.notes.push("The log has no times, so nothing expires.".into());
    } else {
        let (columns, formula) =
            ([("lifetime", Seconds), ("hit_ratio", Percent)], "a replay in which all objects have it");
        plan.curves.push(Curve {
            table: Table::new("hit_ratio by lifetime", formula, &columns, rows),
            is_logarithmic: true,
        });
    }
    if now.share() < 1.0 {
        plan.notes.push(format!("The replays use a sample of {:.1} % of the objects.", 100.0 * now.share()));
    }
    Ok(plan)
}
