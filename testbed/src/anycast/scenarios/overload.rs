//! A PoP receives three times its capacity. It sheds the excess to its neighbours, and all routes settle.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{Options, hold};
use crate::anycast::{
    Fixture, Report,
    failover::Sample,
    plot::{self, Change, Loads},
};

/// The offered load, as a multiple of one PoP's capacity.
const TIMES: u32 = 3;
/// The time before the load grows.
const BEFORE: Duration = Duration::from_secs(6);
/// Routes have settled after this long without a change. It spans several decision intervals.
const QUIET: Duration = Duration::from_secs(25);
const SETTLED_WITHIN: Duration = Duration::from_secs(150);
/// Loads are evaluated over this last part of the quiet time.
const JUDGED: Duration = Duration::from_secs(15);
const STEP: Duration = Duration::from_millis(250);
/// A PoP may exceed its capacity by this factor, because arrivals are uneven.
const ABOVE: f64 = 1.05;
/// A PoP that keeps less than this share has shed too much.
const BELOW: f64 = 0.3;
/// The requests per second of the other providers' clients.
const OTHERS: u32 = 50;

/// The relevant part of `GET /v1/routes`.
#[derive(Deserialize)]
struct Routes {
    adverts: Vec<Advert>,
}

#[derive(Deserialize)]
struct Advert {
    prefix: String,
    attributes: Option<Attributes>,
}

#[derive(Deserialize)]
struct Attributes {
    communities: serde_json::Value,
}

struct Capacity {
    per_s: u32,
    bytes: u64,
}

pub async fn play(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    fs::create_dir_all(&options.out).with_context(|| format!("cannot make {}", options.out.display()))?;
    let capacity = capacity(fixture)?;
    let pop_of = fixture.pops();
    let mut capacities: BTreeMap<String, f64> = BTreeMap::new();
    for pop in pop_of.values() {
        *capacities.entry(pop.clone()).or_default() += f64::from(capacity.per_s);
    }
    let (number, provider) = fixture.providers().next().context("a provider")?;
    let pop = provider.prefers.first().context("a PoP")?.clone();
    let all: f64 = capacities.values().sum();
    let asked = capacities[&pop] * f64::from(TIMES);
    // Neighbours are filled up to 90 %.
    ensure!(
        asked + f64::from(OTHERS) < 0.85 * all,
        "{asked:.0} requests a second are too many for all PoPs together"
    );
    // Headers count towards bandwidth too.
    let target = format!("/o/7/2?bytes={}", capacity.bytes.saturating_sub(400));
    fixture.warm(&target).await?;
    for (other, _) in fixture.providers() {
        fixture.clients(other).ask(|workload| {
            workload.target.clone_from(&target);
            workload.kept = 0;
            workload.per_s = if other == number { (capacities[&pop] / 2.0) as u32 } else { OTHERS };
        });
    }
    let mut held = hold(fixture, options, &[number]).await?;
    let before = fixture.now_us();
    fixture.take()?;
    let mut watched = Watched::new(fixture).await?;
    watched.for_(BEFORE).await?;
    let grown = fixture.now_us();
    fixture.clients(number).ask(|workload| workload.per_s = asked as u32);
    let settled = held.during(watched.until_quiet()).await?;
    let over = fixture.now_us();
    for (other, _) in fixture.providers() {
        fixture.clients(other).ask(|workload| workload.per_s = OTHERS);
    }
    let Watched { changes, seen, .. } = watched;
    report.unbroken(&format!("{pop} sheds"), &held.tally().await?);

    let loads = Loads::new(&seen, &pop_of, &capacities, (before, over));
    let file = options.out.join("pop-overload.svg");
    let heading = format!("{pop} receives {TIMES} times its capacity from clients of {}", provider.name);
    fs::write(&file, plot::loads(&loads, &changes, grown, &heading))
        .with_context(|| format!("cannot write {}", file.display()))?;

    let last = |at_us: u64| at_us.saturating_sub(grown) as f64 / 1e6;
    let judged_us = over.saturating_sub(u64::try_from(JUDGED.as_micros()).unwrap_or(u64::MAX));
    for (pop, capacities) in &capacities {
        let share = loads.mean(pop, judged_us, over) / capacities;
        report.lines.push(format!(
            "{pop}: {:.0} % of {capacities:.0} requests/s in the last {JUDGED:?}; {:.0} % in the first seconds of the load",
            share * 100.0,
            loads.mean(pop, grown, grown + 2_000_000) / capacities * 100.0
        ));
        if share > ABOVE {
            report.problems.push(format!("{pop} settles at {:.0} % of its capacity", share * 100.0));
        }
    }
    let share = loads.mean(&pop, judged_us, over) / capacities[&pop];
    if share < BELOW {
        report.problems.push(format!("{pop} sheds too much: {:.0} % are left", share * 100.0));
    }
    let after: Vec<&Change> = changes.iter().filter(|change| change.at_us >= grown).collect();
    let by_pop = |pop: &String| after.iter().filter(|change| change.pop == *pop).count();
    let counts: Vec<String> = capacities.keys().map(|pop| format!("{} by {pop}", by_pop(pop))).collect();
    report.lines.push(format!(
        "routes changed {} times ({}), first after {:.1} s and last after {:.1} s",
        after.len(),
        counts.join(", "),
        after.first().map_or(0.0, |change| last(change.at_us)),
        after.last().map_or(0.0, |change| last(change.at_us))
    ));
    if by_pop(&pop) == 0 {
        report.problems.push(format!("{pop} did not shed"));
    }
    if !settled {
        report.problems.push(format!("routes still change after {SETTLED_WITHIN:?}"));
    }
    // Each prefix may be shed once and corrected once.
    let parts = fixture.net().anycast()?.prefixes.len() * 2;
    for pop in capacities.keys().filter(|pop| by_pop(pop) > parts) {
        report.problems.push(format!("{pop} oscillates: it changed routes {} times", by_pop(pop)));
    }
    let lost = seen.iter().filter(|seen| seen.outcome.node().is_none()).count();
    report.lines.push(format!("lost {lost} of {} requests; plot: {}", seen.len(), file.display()));
    Ok(())
}

/// Reads a node's capacity from the topology.
fn capacity(fixture: &Fixture) -> Result<Capacity> {
    let node = fixture.cluster().state().topology.node;
    let of = |key: &str| {
        let value = node.get("anycast").and_then(|table| table.get(key)).and_then(toml::Value::as_integer);
        let value = value.and_then(|value| u32::try_from(value).ok()).filter(|value| *value > 0);
        value.with_context(|| format!("the topology's `node.anycast.{key}` is not a whole number above 0"))
    };
    let (per_s, bytes) = (of("capacity")?, of("bandwidth_bytes")?);
    Ok(Capacity { per_s, bytes: u64::from(bytes / per_s) })
}

/// The routes of all PoPs and what clients see, over time.
struct Watched<'a> {
    fixture: &'a Fixture,
    /// One node per PoP, because all nodes of a PoP announce the same routes.
    nodes: BTreeMap<String, String>,
    /// By PoP and prefix: the communities.
    routes: BTreeMap<(String, String), String>,
    changes: Vec<Change>,
    seen: Vec<Sample>,
}

impl<'a> Watched<'a> {
    async fn new(fixture: &'a Fixture) -> Result<Self> {
        let nodes = fixture.cluster().state().nodes.into_iter().map(|node| (node.pop, node.name)).collect();
        let mut watched =
            Self { fixture, nodes, routes: BTreeMap::new(), changes: Vec::new(), seen: Vec::new() };
        watched.look().await?;
        // The initial routes are not changes.
        watched.changes.clear();
        Ok(watched)
    }

    async fn for_(&mut self, lasts: Duration) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < lasts {
            sleep(STEP).await;
            self.look().await?;
        }
        Ok(())
    }

    /// Returns whether the routes settled in time.
    async fn until_quiet(&mut self) -> Result<bool> {
        let (began, mut changed) = (Instant::now(), Instant::now());
        while changed.elapsed() < QUIET {
            if began.elapsed() > SETTLED_WITHIN + QUIET {
                return Ok(false);
            }
            sleep(STEP).await;
            if self.look().await? {
                changed = Instant::now();
            }
        }
        Ok(true)
    }

    /// Polls the routes, and returns whether any changed.
    async fn look(&mut self) -> Result<bool> {
        self.seen.extend(self.fixture.take()?);
        let before = self.changes.len();
        for (pop, node) in &self.nodes {
            let routes: Routes = self.fixture.cluster().admin(node)?.get("/v1/routes").await?;
            for advert in routes.adverts {
                let said = match &advert.attributes {
                    Some(attributes) => attributes.communities.to_string(),
                    None => "withdrawn".to_owned(),
                };
                let place = (pop.clone(), advert.prefix.clone());
                if self.routes.get(&place) != Some(&said) {
                    let what = format!("{} {said}", advert.prefix);
                    self.changes.push(Change { at_us: self.fixture.now_us(), pop: pop.clone(), what });
                    self.routes.insert(place, said);
                }
            }
        }
        Ok(self.changes.len() > before)
    }
}
