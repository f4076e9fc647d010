//! Inflicts and repairs the faults of a plan, and runs its commands.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::OptionFuture;
use rand::RngExt;
use starling_cluster::roster::RegionState;
use starling_proto::{members::Status, purge::kinds};
use starling_testbed::{
    chaos::history::{Event, Fact},
    faults::{Action, DiskState, Fault, Impairment, Nodes},
};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    chance::{Purpose, generator},
    cpu::{self, STALL_MIN},
    disk::Condition,
    node::Node,
    plan::{Command, Departure, Incident, Loss, Step, What, one_of},
    process::Process,
    rush::Rush,
    world::{World, new_key},
};

const RESTART_TIME: Duration = Duration::from_millis(300);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest time between the two processes of a hand-over.
const HAND_OVER_MS_MAX: u64 = 700;

/// Lets an incident happen, in the round that `began` then.
pub async fn happen(world: &'static World, incident: &Incident, began: Instant) {
    sleep_until(began + Duration::from_millis(incident.from_ms)).await;
    info!("== #{}: {}", incident.number, world.plan.describe(incident));
    let over = async {
        sleep_until(began + Duration::from_millis(incident.until_ms)).await;
        info!("== #{} is over", incident.number);
    };
    let (number, machine) = (incident.node, &world.machines[incident.node]);
    let this = &[number];
    match incident.what {
        What::Kill
        | What::Stop(_)
        | What::HandOver(_)
        | What::PowerCut
        | What::Blackout
        | What::LoseData(_) => take_down(world, incident, over).await,
        What::Pause => {
            let Some(process) = world.process(number) else { return };
            record(world, this, Fault::Pause);
            process.pause();
            over.await;
            process.resume();
            record_if_running_freely(world, number);
        }
        What::Starve { sharers } => {
            // To the checker, it is paused now and then. If its handshakes can time out, its links are bad too.
            record(world, this, Fault::Pause);
            let has_bad_links = cpu::HANDSHAKE * sharers >= STALL_MIN;
            if has_bad_links {
                let (from, to) = (world.plan.sites[number].pop.clone(), "all".to_owned());
                record(world, &[], |_| Fault::Link { from, to, impairment: Impairment::default() });
            }
            machine.core_sharers.store(sharers, Relaxed);
            over.await;
            machine.core_sharers.store(world.plan.geography.core_sharers(), Relaxed);
            record_if_running_freely(world, number);
            if has_bad_links {
                record(world, &[], |_| Fault::Heal);
            }
        }
        What::Disk(condition) => {
            // A slow disk hangs for a while at each sync.
            let state = if condition == Condition::Full { DiskState::Full } else { DiskState::Hanging };
            record(world, this, |nodes| Fault::Disk(nodes, state));
            machine.disk.condition.send_replace(condition);
            over.await;
            record(world, this, |nodes| Fault::Disk(nodes, DiskState::Healthy));
            machine.disk.condition.send_replace(Condition::Healthy);
        }
        What::Clock { off_ms } => {
            record(world, this, |nodes| Fault::Clock(nodes, off_ms));
            machine.clock_off_ms.store(off_ms, Relaxed);
            over.await;
            record(world, this, |nodes| Fault::Clock(nodes, 0));
            machine.clock_off_ms.store(0, Relaxed);
        }
        What::WrongStart { off_ms } => {
            restart_with_clock(world, number, off_ms).await;
            over.await;
            restart_with_clock(world, number, 0).await;
        }
        What::Firewall | What::Cut { .. } | What::Link { .. } => {
            let (fault, nodes) = impair(world, incident, 1);
            record(world, &nodes, |_| fault);
            over.await;
            record(world, &[], |_| Fault::Heal);
            impair(world, incident, -1);
        }
        What::Command(command) => {
            let Some(node) = world.node(number) else { return };
            if let Some(Err(error)) = node.process.run(operate(node, command)).await {
                info!("== #{} has failed: {error}", incident.number);
            }
        }
    }
}

/// The checker knows a pause and a starvation as one fault, which ends with the last of them.
fn record_if_running_freely(world: &World, number: usize) {
    if !world.is_starved(number) && world.process(number).is_none_or(Process::is_running) {
        record(world, &[number], Fault::Resume);
    }
}

async fn restart_with_clock(world: &'static World, number: usize, off_ms: i64) {
    record(world, &[number], Fault::Kill);
    if let Some(process) = world.process(number) {
        process.kill();
    }
    record(world, &[number], |nodes| Fault::Clock(nodes, off_ms));
    world.machines[number].clock_off_ms.store(off_ms, Relaxed);
    sleep(RESTART_TIME).await;
    record(world, &[number], Fault::Start);
    Process::start(world, number);
}

/// Adds a fault to the paths, or with a `sign` of -1 takes it away. Returns it as the history has it.
pub fn impair(world: &World, incident: &Incident, sign: i64) -> (Fault, Vec<usize>) {
    let (network, site) = (&world.network, &world.plan.sites[incident.node]);
    match &incident.what {
        What::Cut { from, to, one_way } => {
            network.change(from, to, |path| path.cuts += sign);
            network.change(to, from, |path| path.cuts += if *one_way { 0 } else { sign });
            (
                Fault::Cut { from: selector(world, from), to: selector(world, to), one_way: *one_way },
                [&from[..], to].concat(),
            )
        }
        &What::Link { delay_ms, loss_percent } => {
            let [inside, outside] =
                [true, false].map(|is_inside| world.plan.nodes(|other| (other.pop == site.pop) == is_inside));
            for (from, to) in [(&inside, &outside), (&outside, &inside)] {
                network.change(from, to, |path| {
                    path.delay_ms += sign * delay_ms.cast_signed();
                    path.loss_percent += sign * i64::from(loss_percent);
                });
            }
            let impairment = Impairment {
                delay: Some(Duration::from_millis(delay_ms)),
                loss_percent: Some(loss_percent.into()),
                ..Impairment::default()
            };
            (Fault::Link { from: site.pop.clone(), to: "all".to_owned(), impairment }, Vec::new())
        }
        _ => {
            network.change(&world.plan.nodes(|_| true), &[incident.node], |path| path.firewalls += sign);
            (Fault::Fleet(Action::Firewall, Nodes(site.name.clone())), vec![incident.node])
        }
    }
}

/// Ends a node's process and starts another, while clients are busy with both.
async fn take_down(world: &'static World, incident: &Incident, over: impl Future) {
    let departure = match &incident.what {
        What::Stop(departure) | What::HandOver(departure) => Some(departure),
        _ => None,
    };
    let mut rng = generator(world.plan.seed, Purpose::Rushes, incident.number as u64);
    let rush_step = departure.map(|Departure(steps)| one_of(&mut rng, steps).0);
    let at_departure =
        OptionFuture::from(rush_step.map(|_| Rush::prepare(world, incident.node, &mut rng))).await;
    let mut at_arrival = Rush::prepare(world, incident.node, &mut rng).await;

    let [leaves, has_ended, has_started] = [(); 3].map(|()| CancellationToken::new());
    let machine = async {
        let spared = end_processes(world, incident, departure, |step| {
            if Some(step) == rush_step {
                leaves.cancel();
            }
        })
        .await;
        leaves.cancel();
        has_ended.cancel();
        if matches!(incident.what, What::HandOver(_)) {
            sleep(Duration::from_millis(rng.random_range(0..HAND_OVER_MS_MAX))).await;
        } else {
            over.await;
        }
        if let (What::LoseData(loss), Some(node)) = (&incident.what, spared) {
            lose_data(node, *loss).await;
        }
        let numbers = machines_of(world, incident);
        record(world, &numbers, Fault::Start);
        numbers.into_iter().for_each(|number| Process::start(world, number));
        has_started.cancel();
    };
    let departure_clients = async {
        leaves.cancelled().await;
        OptionFuture::from(at_departure.map(Rush::around_departure)).await;
    };
    let arrival_clients = async {
        has_ended.cancelled().await;
        at_arrival.revoke().await;
        has_started.cancelled().await;
        at_arrival.around_arrival().await;
    };
    tokio::join!(machine, departure_clients, arrival_clients);
}

fn machines_of(world: &World, incident: &Incident) -> Vec<usize> {
    let region = world.plan.sites[incident.node].region;
    match incident.what {
        What::Blackout => world.plan.nodes(|site| site.region == region),
        _ => vec![incident.node],
    }
}

/// Returns the node if another has all of its entries, since nothing is promised for what only a lost disk had.
pub async fn end_processes(
    world: &'static World,
    incident: &Incident,
    departure: Option<&Departure>,
    before_step: impl Fn(Step),
) -> Option<&'static Node> {
    let (node, numbers) = (world.node(incident.node), machines_of(world, incident));
    let loses_power = matches!(incident.what, What::PowerCut | What::Blackout);
    let fault = match departure {
        Some(_) => Fault::Stop,
        None if loses_power => Fault::PowerCut,
        None => Fault::Kill,
    };
    record(world, &numbers, fault);
    let processes = Vec::from_iter(numbers.iter().filter_map(|number| world.process(*number)));
    if let Some((Departure(steps), node)) = departure.zip(node) {
        for &(step, pause_ms) in steps {
            info!("== {} takes the step {step:?}", node.name());
            before_step(step);
            node.process.run(node.take_step(step)).await;
            sleep(Duration::from_millis(pause_ms)).await;
        }
        if steps.last().is_some_and(|(step, _)| *step != Step::StopRaft) {
            record(world, &numbers, Fault::Kill);
        }
    }
    for process in processes {
        process.kill();
        if loses_power {
            process.machine().disk.content.lock().raft.lose_power();
        }
    }
    node.filter(|node| world.nodes().any(|other| other.logs.stamp().covers(&node.logs.stamp())))
}

pub async fn lose_data(node: &Node, loss: Loss) {
    let (world, machine) = (node.process.world, node.process.machine());
    if loss == Loss::Revoke
        && let Some(other) = world.nodes().next()
        && let Some(Err(error)) = other.process.run(other.roster.revoke(&node.id.to_string())).await
    {
        info!("== the key is not revoked: {error}");
    }
    world.may_have_lost_entries.store(true, Relaxed);
    *machine.disk.content.lock() =
        if loss == Loss::OldDisk { machine.disk.copy.lock().clone() } else { Default::default() };
    let fault = match loss {
        Loss::OldDisk => Fault::OldDisk,
        Loss::Wipe => Fault::Wipe,
        Loss::Replace | Loss::Revoke => {
            *machine.key.lock() = new_key();
            Fault::Replace
        }
    };
    record(world, &[node.process.number], fault);
}

/// The operator goes by what the node shows, and does not know that the dead will return.
async fn operate(node: &Node, command: Command) -> anyhow::Result<()> {
    let (world, site, view) = (node.process.world, node.process.site(), node.view());
    let mut unavailable = node.roster.regions();
    unavailable.retain(|report| report.state == RegionState::Unavailable);
    match command {
        Command::Recover => {
            anyhow::ensure!(
                site.is_durable && unavailable.iter().any(|report| report.region == site.region),
                "nothing suggests it here"
            );
            world.observe(site, Fact::GivesUpRegion);
            node.roster.recover(COMMAND_TIMEOUT).await?;
        }
        Command::Retire => {
            if let Some(dead) = unavailable.iter().find(|report| report.alive == 0) {
                world.observe(site, Fact::GivesUpRegion);
                node.roster.retire(&dead.region).await?;
            }
        }
        Command::Remove => {
            if let Some(dead) = view.members.values().find(|member| member.status == Status::Dead) {
                node.roster.remove(dead.profile.name(), COMMAND_TIMEOUT).await?;
            }
        }
        Command::Restore => {
            let backup =
                Vec::from_iter(node.process.machine().disk.copy.lock().index.state.catalog.encoded());
            for saved in backup.into_iter().filter(|saved| kinds::is_portable(&saved.name)) {
                node.records.restore(saved).await?;
            }
        }
        Command::Order => drop(node.roster.choose_order(Some(site.region.to_owned())).await?),
    }
    Ok(())
}

pub fn record(world: &World, nodes: &[usize], fault: impl FnOnce(Nodes) -> Fault) {
    let (fault, nodes) = (fault(selector(world, nodes)), world.plan.names(nodes));
    world.record(Event::Fault { at_us: world.now_us(), done_us: world.now_us(), fault, nodes, error: None });
}

fn selector(world: &World, nodes: &[usize]) -> Nodes {
    Nodes(world.plan.names(nodes).join("+"))
}
