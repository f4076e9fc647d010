//! One run: the mesh forms, goes through its rounds, rests, and the checker of `testbed/chaos` judges its history.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{FutureExt, future::join_all};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use starling_base::{simulation::InjectedBug, tasks::Tasks};
use starling_cluster::region::LEARNERS_MAX;
use starling_testbed::chaos::{
    checker::judge,
    history::{Event, Fact, Run},
};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use crate::{
    chance::{self, Purpose},
    clients,
    incidents::happen,
    lifetimes, measure,
    network::Traffic,
    node::Node,
    plan::{Plan, Round},
    process::Process,
    revocations::revoke_and_use,
    schedule::Schedule,
    script,
    settle::settle,
    story,
    team::Team,
    world::World,
    writes,
};

const VISIT_EVERY_MS: u64 = 1_500;
const CHANGE_UNPURGED_EVERY_MS: u64 = 8_000;
const WRITE_EVERY_MS: u64 = 12_000;
const REVOKE_EVERY_MS: u64 = 30_000;
/// The longest command has two commits in another region, and a sync may take 100 ms.
const USUAL_COMMAND_MS: u64 = 2_000;
/// Each of these commits goes to a leader, to its majority and to all nodes.
const COMMAND_STEPS: u64 = 6;
const WRITE_SEEN_MS: u64 = 1_000;
/// A notice may need a connection, and a relay or a detour.
const WRITE_STEPS: u64 = 3;
/// A leader checks twice whether it can be called. Its successor is then elected, and commits a first entry.
const FAILOVER_STEPS: u64 = 4;
/// A large mesh starts within about this time.
const START_MS: u64 = 10_000;
const IDLE_S: u64 = 6;

#[derive(Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The first violation of each rule, in the order of time.
    pub violations: Vec<Violation>,
    pub simulated_ms: u64,
    pub trace: u64,
    pub reached: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Violation {
    pub rule: String,
    pub what: String,
}

/// A process can do this only once.
pub fn run(plan: Plan, schedule: Option<Schedule>, bug: Option<InjectedBug>, tells_story: bool) -> Verdict {
    in_world(plan, bug, tells_story, async move |world| {
        let team: &Team = Box::leak(Box::default());
        begin_history(world);
        let failure = match &schedule {
            Some(schedule) => script::play(world, team, schedule).await.err(),
            None => live(world, team).map(|()| None).await,
        };
        let mut verdict = verdict(world);
        verdict
            .violations
            .extend(failure.map(|why| Violation { rule: "schedule".to_owned(), what: format!("{why:#}") }));
        verdict
    })
}

/// Returns the aims that the mesh has missed.
pub fn measure(plan: Plan) -> Vec<String> {
    in_world(plan, None, false, async |world| {
        start_all(world).await;
        if settle(world).await {
            measure::measure(world).await
        } else {
            verdict(world).violations.into_iter().map(|found| found.what).collect()
        }
    })
}

fn in_world<T: Send + 'static>(
    plan: Plan,
    bug: Option<InjectedBug>,
    tells_story: bool,
    work: impl AsyncFnOnce(&'static World) -> T + Send + 'static,
) -> T {
    chance::seed_libraries(plan.seed);
    let simulate = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        Box::leak(Box::new(runtime.expect("a runtime without I/O starts"))).block_on(async {
            let world = World::new(plan, bug);
            story::begin(world.started, tells_story);
            work(world).await
        })
    };
    std::thread::spawn(simulate).join().expect("a panic ends the process")
}

fn begin_history(world: &World) {
    let plan = &world.plan;
    let members = plan.sites.iter().filter(|site| site.is_durable);
    world.record(Event::Run(Run {
        seed: plan.seed,
        topology: "simulated".to_owned(),
        netns: false,
        nodes: members.map(|site| (site.name.clone(), site.region.to_owned())).collect(),
        seconds: plan.rounds.iter().map(|round| round.lasts_ms).sum::<u64>() / 1_000,
        again: format!("testbed/simulate --seed {}", plan.seed),
        fence_ms: starling_cluster::region::Settings::default().fence.as_millis() as u64,
    }));
    let step_ms = plan.geography.step_ms();
    world.observe(&plan.sites[0], Fact::UsualCommandMs(USUAL_COMMAND_MS + COMMAND_STEPS * step_ms));
    world.observe(&plan.sites[0], Fact::WritesSeenWithinMs(WRITE_SEEN_MS + WRITE_STEPS * step_ms));
    world.observe(&plan.sites[0], Fact::FailsOverLaterByMs(FAILOVER_STEPS * step_ms));
}

async fn live(world: &'static World, team: &'static Team) {
    if !become_whole(world, team).await {
        return;
    }
    for (number, round) in (1..).zip(&world.plan.rounds) {
        tracing::info!("== round {number}");
        play(world, team, number, round).await;
        if !become_whole(world, team).await {
            return;
        }
    }
    rest(world).await;
}

async fn play(world: &'static World, team: &'static Team, number: u64, round: &'static Round) {
    let (tasks, began) = (TaskTracker::new(), Instant::now());
    for incident in &round.incidents {
        tasks.start(happen(world, incident, began));
    }
    // Each arrival has its time, and a generator for what it does.
    let arrivals = |purpose, every_ms: u64| {
        let mut rng = chance::generator(world.plan.seed, purpose, number);
        (0..round.lasts_ms / every_ms).map(move |_| {
            (
                sleep(Duration::from_millis(rng.random_range(0..round.lasts_ms))),
                ChaCha8Rng::from_rng(&mut rng),
            )
        })
    };
    for (time, rng) in arrivals(Purpose::Reads, VISIT_EVERY_MS) {
        tasks.start(time.then(move |()| clients::visit(world, rng)));
    }
    for (time, rng) in arrivals(Purpose::Purges, round.pace_ms) {
        tasks.start(time.then(move |()| clients::publish(world, rng)));
    }
    for (time, rng) in arrivals(Purpose::Records, 2 * round.pace_ms) {
        tasks.start(time.then(move |()| team.act(world, rng)));
    }
    for (time, rng) in arrivals(Purpose::Revocations, REVOKE_EVERY_MS) {
        tasks.start(time.then(move |()| revoke_and_use(world, rng)));
    }
    for (time, rng) in arrivals(Purpose::Lifetimes, CHANGE_UNPURGED_EVERY_MS) {
        tasks.start(time.then(move |()| lifetimes::read_and_change(world, rng)));
    }
    for (time, rng) in arrivals(Purpose::Writes, WRITE_EVERY_MS) {
        tasks.start(time.then(move |()| writes::read_write_and_read(world, rng)));
    }
    tasks.close();
    tasks.wait().await;
}

/// Starts the nodes that do not run, one after another.
async fn start_all(world: &'static World) {
    let pause_ms_max = (2 * START_MS / world.machines.len() as u64).min(500);
    for number in 0..world.machines.len() {
        if world.process(number).is_none() {
            sleep(Duration::from_millis(rand::random_range(0..pause_ms_max))).await;
            Process::start(world, number);
        }
    }
}

/// Starts all nodes, lets the mesh settle, and asks every node for everything.
pub async fn become_whole(world: &'static World, team: &Team) -> bool {
    start_all(world).await;
    if !settle(world).await {
        return false;
    }
    for node in world.nodes() {
        clients::look_at(node);
        team.list(node);
        join_all((0..clients::OBJECTS).map(|number| clients::read(node, clients::object(number), true)))
            .await;
        let disk = &node.process.machine().disk;
        *disk.copy.lock() = disk.content.lock().clone();
    }
    true
}

async fn rest(world: &World) {
    // A leader adds one learner in a second, and sends it the log.
    for _ in 0..LEARNERS_MAX {
        if world.nodes().any(leads_a_growing_group) {
            sleep(Duration::from_secs(2)).await;
        }
    }
    world.network.traffic.lock().fill(Traffic::default());
    sleep(Duration::from_secs(IDLE_S)).await;
    for (site, Traffic { calls, bytes, .. }) in
        world.plan.sites.iter().zip(world.network.traffic.lock().iter())
    {
        world.observe(
            site,
            Fact::Idle { nodes: world.machines.len() as u64, calls: calls / IDLE_S, bytes: bytes / IDLE_S },
        );
    }
}

fn leads_a_growing_group(node: &Node) -> bool {
    let (group, region) = (node.replication.group.status().borrow().clone(), node.process.site().region);
    let durable = node.process.world.plan.nodes(|site| site.region == region && site.is_durable).len();
    group.role == "leader"
        && group.learners.len() < LEARNERS_MAX.min(durable.saturating_sub(group.voters.len()))
}

fn verdict(world: &World) -> Verdict {
    let mut rules = BTreeSet::new();
    let first =
        judge(&world.history.lock()).violations.into_iter().filter(|found| rules.insert(found.rule.clone()));
    Verdict {
        violations: first
            .map(|found| Violation {
                rule: found.rule,
                what: format!("at {:.3} s: {}", found.at_us as f64 / 1e6, found.what),
            })
            .chain(
                world.false_loss.lock().clone().map(|what| Violation { rule: "false loss".to_owned(), what }),
            )
            .collect(),
        simulated_ms: world.now_us() / 1_000,
        trace: world.network.trace(),
        reached: world.reached.lock().iter().map(|branch| format!("{branch:?}")).collect(),
    }
}
