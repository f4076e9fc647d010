//! Runs a simulated cluster through a series of fault phases, and prints a table row for each.

use std::time::Instant;

use starling_proto::{
    members::Status,
    sim::{
        Distribution, Micros, Node,
        membership::{ClusterSettings, Errors, SECOND, SimCluster, spread_ms},
    },
};

#[derive(Clone, Debug)]
pub struct Plan {
    pub cluster: ClusterSettings,
    pub seed: u64,
    /// How long each phase without deaths lasts, in simulated seconds.
    pub seconds: u64,
    /// The phases, by name; all of them if none are named.
    pub phases: Vec<String>,
}

/// Names of the phases, in the order they come.
pub const PHASES: [&str; 10] =
    ["quiet", "kill", "power-off", "stop", "join", "loss", "lossy-node", "cut", "restart", "part"];

/// Time for news of a death to finish spreading.
const DEATH_SECONDS: u64 = 9;

/// Runs one phase of the simulation.
type Phase = fn(&mut SimCluster, &Plan);

/// Runs the plan and prints the results as Markdown.
pub fn run(plan: &Plan) {
    let began = Instant::now();
    let ClusterSettings { nodes, pop_size, regions, pops_that_listen, .. } = plan.cluster;
    let pops = nodes.div_ceil(pop_size);
    let listening = pops.min(u32::from(pops_that_listen));
    println!("# {nodes} nodes, {pops} PoPs, {regions} regions, seed {}\n", plan.seed);
    if listening < pops {
        println!(
            "What PoPs say of themselves goes to all nodes, and is kept by those of {listening} PoPs.\n"
        );
    }
    let joiner = nodes - 1;
    let mut cluster = SimCluster::settled(plan.seed, &plan.cluster, &[joiner]);
    // Each node greets all of its PoP, some dozens a second.
    cluster.run(u64::from(plan.cluster.pop_size) / 50);
    let phases: [Phase; 10] = [quiet, kill, power_off, stop, join, loss, lossy_node, cut, restart, part];
    for (name, phase) in PHASES.iter().zip(phases) {
        if plan.phases.is_empty() || plan.phases.iter().any(|wanted| wanted == name) {
            phase(&mut cluster, plan);
        }
    }
    println!(
        "\n{} simulated seconds, {} events, trace {:016x}, in {:.0} s",
        cluster.sim.now() / SECOND,
        cluster.sim.events(),
        cluster.sim.trace(),
        began.elapsed().as_secs_f64()
    );
}

fn quiet(cluster: &mut SimCluster, plan: &Plan) {
    cluster.sim.traffic_mut().clear();
    let since = cluster.sim.now();
    cluster.run(plan.seconds);
    println!("| per node and second | mean | p50 | p99 | max |\n| --- | --- | --- | --- | --- |");
    let traffic = cluster.sim.traffic();
    let line = |what: &str, Distribution { mean, p50, p99, max, .. }: Distribution| {
        println!("| {what} | {mean:.0} | {p50} | {p99} | {max} |");
    };
    line("messages in", traffic.spread(|of| of.messages_in));
    line("messages out", traffic.spread(|of| of.messages_out));
    line("bytes in", traffic.spread(|of| of.bytes_in));
    line("bytes out", traffic.spread(|of| of.bytes_out));
    println!("\nGossip comes {:.1} times to each node.", traffic.copies());
    errors(cluster, "quiet", since, plan.seconds);
}

fn kill(cluster: &mut SimCluster, _: &Plan) {
    deaths(cluster, "kill -9", SimCluster::kill);
}

fn power_off(cluster: &mut SimCluster, _: &Plan) {
    deaths(cluster, "power off", SimCluster::unplug);
}

fn stop(cluster: &mut SimCluster, _: &Plan) {
    deaths(cluster, "SIGSTOP", SimCluster::pause);
}

/// One node each of many PoPs dies, and comes back.
fn deaths(cluster: &mut SimCluster, what: &str, how: fn(&mut SimCluster, Node)) {
    let victims = victims(cluster);
    let since = cluster.sim.now();
    victims.iter().for_each(|node| how(cluster, *node));
    cluster.run(DEATH_SECONDS);
    let passed: Vec<_> =
        victims.iter().flat_map(|of| cluster.times_to(Status::Suspect, *of, since)).collect();
    let last = |of: &Node| {
        let times = cluster.times_to(Status::Dead, *of, since);
        times.into_iter().collect::<Option<Vec<Micros>>>().and_then(|all| all.into_iter().max())
    };
    let dead: Vec<_> = victims.iter().map(last).collect();
    times_line(&format!("{what}: passed over, by each neighbour"), &passed);
    times_line(&format!("{what}: dead in the whole PoP"), &dead);
    for node in victims.iter().copied() {
        cluster.resume(node);
        if !cluster.sim.is_up(node) {
            cluster.start(node);
        }
    }
    let back = cluster.time_until(SECOND / 10, 20, |cluster| {
        victims.iter().all(|node| cluster.neighbours(*node).into_iter().all(|by| cluster.sees_its_pop(by)))
    });
    times_line(&format!("{what}: back in all views of the PoP"), &[back]);
}

fn join(cluster: &mut SimCluster, plan: &Plan) {
    let joiner = plan.cluster.nodes - 1;
    let since = cluster.sim.now();
    cluster.start(joiner);
    let neighbours = cluster.neighbours(joiner);
    let pop = cluster.time_until(SECOND / 100, 20, |cluster| {
        neighbours.iter().all(|by| cluster.status(*by, joiner) == Some(Status::Alive))
    });
    let listens = |node: &Node| cluster.world().sites()[*node as usize].pop < plan.cluster.pops_that_listen;
    let listeners: Vec<Node> =
        cluster.up().into_iter().filter(listens).filter(|node| *node != joiner).collect();
    let world =
        cluster.time_until(SECOND / 10, 30, |cluster| listeners.iter().all(|by| cluster.knows(*by, joiner)));
    let world = world.map(|_| cluster.sim.now() - since);
    times_line("joiner: known to its PoP", &[pop]);
    times_line("joiner: known to the world", &[world]);
}

fn loss(cluster: &mut SimCluster, plan: &Plan) {
    for (name, loss_ppm) in [("1 % loss", 10_000), ("5 % loss", 50_000)] {
        cluster.network().lose(loss_ppm);
        phase(cluster, name, plan.seconds);
    }
    cluster.network().lose(0);
}

fn lossy_node(cluster: &mut SimCluster, plan: &Plan) {
    cluster.network().lose_at(2, 300_000);
    phase(cluster, "one node loses 30 %", plan.seconds);
    cluster.network().lose_at(2, 0);
}

fn cut(cluster: &mut SimCluster, plan: &Plan) {
    let two_ways = cluster.network().cut(&[0], &[1]);
    let one_way = cluster.network().cut_one_way(&[2], &[3]);
    phase(cluster, "0 and 1, and 2 to 3, cut off from each other only", plan.seconds);
    two_ways.into_iter().chain([one_way]).for_each(|cut| cluster.network().heal(cut));
    cluster.run(5);
}

fn restart(cluster: &mut SimCluster, _: &Plan) {
    let pop = cluster.world().pop(0);
    pop.iter().for_each(|node| cluster.kill(*node));
    cluster.run(1);
    pop.iter().for_each(|node| cluster.start(*node));
    let back = cluster.time_until(SECOND / 10, 30, |cluster| {
        cluster.up().into_iter().take(pop.len()).all(|node| cluster.sees_its_pop(node))
    });
    times_line("a PoP restarts at once: all see each other", &[back]);
}

fn part(cluster: &mut SimCluster, plan: &Plan) {
    let region = cluster.world().region(1);
    let since = cluster.sim.now();
    let cuts = cluster.network().part(&region);
    cluster.run(35);
    cuts.into_iter().for_each(|cut| cluster.network().heal(cut));
    errors(cluster, "a region parted for 35 s (inside PoPs)", since, 35);
    let sample: Vec<Node> = cluster.up().into_iter().step_by(1 + plan.cluster.nodes as usize / 20).collect();
    let listens = |node: &Node| cluster.world().sites()[*node as usize].pop < plan.cluster.pops_that_listen;
    let sample: Vec<Node> = sample.into_iter().filter(listens).collect();
    let healed =
        cluster.time_until(SECOND, 90, |cluster| sample.iter().all(|node| cluster.sees_the_truth(*node)));
    times_line("a region healed: all see all", &[healed]);
}

/// One node of every PoP, at most 20.
fn victims(cluster: &SimCluster) -> Vec<Node> {
    let pops = cluster.world().pops().min(20);
    (0..pops).filter_map(|pop| cluster.world().pop(pop).get(3).copied()).collect()
}

fn phase(cluster: &mut SimCluster, name: &str, seconds: u64) {
    let since = cluster.sim.now();
    cluster.run(seconds);
    errors(cluster, name, since, seconds);
}

fn errors(cluster: &SimCluster, name: &str, since: Micros, seconds: u64) {
    let Errors { dead, suspected } = cluster.errors(since);
    let node_hours = cluster.up().len() as f64 * seconds as f64 / 3_600.0;
    let rate = suspected as f64 / node_hours;
    println!(
        "- {name}: healthy nodes declared dead {dead}, suspected {suspected} ({rate:.2} per node-hour) in {seconds} s"
    );
}

fn times_line(name: &str, times: &[Option<Micros>]) {
    let (Distribution { count, p50, p99, max, .. }, missing) = spread_ms(times);
    let never = if missing > 0 { format!(", {missing} never") } else { String::new() };
    match count {
        1 => println!("- {name}: {max} ms{never}"),
        _ => println!("- {name}: p50 {p50}, p99 {p99}, max {max} ms of {count}{never}"),
    }
}
