//! The hit ratio of a log, as it is and under each change.

mod causes;
mod evidence;
mod log;
mod scenario;
mod section;
mod spool;
mod tiers;

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
    io, thread,
};

use starling_api::plan::report::rounded;

pub use self::log::{Log, LogReader};
use self::{
    evidence::Evidence,
    log::Class,
    scenario::{Fix, Scenario},
    tiers::Sizes,
};
use crate::{
    Change, Curve, Plan, PlanError, Table,
    Unit::{Bytes, Count, Percent, Seconds},
    calculator::Values,
    hit_ratio,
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
    // A trace does not say whether a number with another size is the same object.
    if tables.span_ms == 0 && tables.object_bytes > 0.0 && tables.logged_hit_ratio().is_none() {
        let apart = Scenario { fixes: &[&Fix::SplitBySize], ..now }.hit_percent("each size apart")?;
        if ratio - apart >= GAIN_POINTS_MIN {
            let formula = "the same replay, if a number with another size is another URL";
            plan.add("hit_ratio_sizes_apart", Percent, apart, formula);
        }
    }

    let candidates = causes::candidates(tables, &evidence, values["lifetime"].ceil() as u64, &mut plan.notes);
    let fixes;
    (fixes, plan.changes) = worthwhile(now, ratio, &candidates)?.into_iter().unzip::<_, _, Vec<_>, _>();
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
            "the same replay with all changes; their gains need not add up",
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
    let steps: Vec<_> =
        (0..SIZE_STEPS).rev().map(|step| largest >> step).filter(|bytes| *bytes >= 1 << 20).collect();
    let rows = two_at_once(&steps, |&bytes| {
        Ok(vec![bytes.into(), rounded(Scenario { sizes: resized(bytes), ..now }.hit_percent("a size")?)])
    })?;
    let columns = [(tier, Bytes), ("hit_ratio", Percent)];
    let table = Table::new(&format!("hit_ratio by {tier}"), "a replay for each size", &columns, rows);
    plan.curves.push(Curve { table, is_logarithmic: true });
    let within = LIFETIMES_S.partition_point(|seconds| 1000 * seconds <= tables.span_ms);
    let steps = if tables.span_ms > 0 { LIFETIMES_S.len().min(within + 1) } else { 0 };
    let rows = two_at_once(&LIFETIMES_S[..steps], |&seconds| {
        let scenario = Scenario { lifetime_ms: 1000 * seconds, overrides_lifetimes: true, ..now };
        Ok(vec![seconds.into(), rounded(scenario.hit_percent("a lifetime")?)])
    })?;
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

/// The changes that gain enough. Where one request has two causes, neither change gains anything without the other.
fn worthwhile<'a>(
    now: Scenario<'_>,
    ratio: f64,
    candidates: &'a [(Fix, Change)],
) -> Result<Vec<(&'a Fix, Change)>, PlanError> {
    let all: Vec<_> = candidates.iter().map(|(fix, _)| fix).collect();
    let (mut found, mut with_all) = (Vec::new(), None);
    let alone = two_at_once(candidates, |(fix, change)| {
        Scenario { fixes: &[fix], ..now }.hit_percent(&change.cause)
    })?;
    for (at, (fix, change)) in candidates.iter().enumerate() {
        let replay = |fixes: &[&Fix]| Scenario { fixes, ..now }.hit_percent(&change.cause);
        let mut change = Change { gain_points: alone[at] - ratio, ..change.clone() };
        if change.gain_points < GAIN_POINTS_MIN && all.len() > 1 {
            let best = *with_all.insert(with_all.map_or_else(|| replay(&all), Ok)?);
            change.gain_points = best - replay(&[&all[..at], &all[at + 1..]].concat())?;
            change.finding += " The gain needs the other changes too.";
        }
        if change.gain_points >= GAIN_POINTS_MIN {
            found.push((fix, change));
        }
    }
    Ok(found)
}

/// Each replay has caches of its own, so more threads would take more memory.
fn two_at_once<T: Sync, R: Send>(
    items: &[T],
    replay: impl Fn(&T) -> io::Result<R> + Sync,
) -> io::Result<Vec<R>> {
    let (first, second) = items.split_at(items.len() / 2);
    let all = |items: &[T]| items.iter().map(&replay).collect::<Vec<_>>();
    thread::scope(|scope| {
        let other = scope.spawn(|| all(second));
        all(first).into_iter().chain(other.join().expect("a replay does not panic")).collect()
    })
}
