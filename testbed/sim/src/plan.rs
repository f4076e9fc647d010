//! What a seed draws: the shape of the mesh, its limits, and rounds of faults and commands.

use std::fmt;

use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use crate::{
    chance::{Purpose, generator},
    disk::Condition,
    geography::Geography,
};

/// A seed draws up to three of them.
pub const REGIONS: [&str; 13] =
    ["ap", "eu", "us", "af", "br", "ca", "cn", "in", "jp", "me", "mx", "oc", "uk"];
/// Sizes with their weights. Small meshes are cheap, and have the least to spare.
const SIZES: [(usize, u32); 7] = [(2, 36), (3, 40), (4, 12), (5, 5), (6, 3), (7, 2), (8, 2)];
/// Rounds are added until they last this long, without the time to settle.
const ROUNDS_MS: u64 = 135_000;
/// The commands of a round go on for this long after its last repair.
const AFTERMATH_MS: u64 = 4_000;

pub struct Plan {
    pub seed: u64,
    pub sites: Vec<Site>,
    pub geography: Geography,
    pub limits: Limits,
    /// The size of each PoP that runs no code.
    pub replayed: Vec<usize>,
    pub rounds: Vec<Round>,
}

/// Where a node stands. Its place in the plan is its number.
pub struct Site {
    pub name: String,
    pub region: &'static str,
    pub pop: String,
    pub is_durable: bool,
}

#[derive(Debug)]
pub struct Limits {
    pub connections_target: usize,
    pub voters_max: usize,
    pub has_region_expect: bool,
    pub snapshot_every: u64,
    pub log_entries_max: u64,
    pub selectors_max: usize,
}

impl Default for Limits {
    /// Those of a node without settings.
    fn default() -> Self {
        Self {
            connections_target: 24,
            voters_max: 5,
            has_region_expect: false,
            snapshot_every: 4_000,
            log_entries_max: 200_000,
            selectors_max: 2_000_000,
        }
    }
}

/// It begins with a whole mesh, and afterwards the mesh must become whole again.
pub struct Round {
    pub incidents: Vec<Incident>,
    pub lasts_ms: u64,
    /// The mean pause between two purges.
    pub pace_ms: u64,
}

pub struct Incident {
    /// Its number in the whole plan.
    pub number: usize,
    pub from_ms: u64,
    pub until_ms: u64,
    pub node: usize,
    pub what: What,
}

/// What happens to a node, or what an operator does there.
#[derive(Clone, Debug)]
pub enum What {
    Kill,
    Stop(Departure),
    /// A new process starts as soon as the old one has taken its steps.
    HandOver(Departure),
    PowerCut,
    /// All nodes of its region lose power.
    Blackout,
    Pause,
    /// It gets one core, divided by this.
    Starve {
        sharers: u32,
    },
    Disk(Condition),
    Clock {
        off_ms: i64,
    },
    /// It restarts with a wrong clock, and later with the right one.
    WrongStart {
        off_ms: i64,
    },
    /// It takes no connections, but can open them.
    Firewall,
    Cut {
        from: Vec<usize>,
        to: Vec<usize>,
        one_way: bool,
    },
    /// All paths of its PoP to others get worse.
    Link {
        delay_ms: u64,
        loss_percent: u32,
    },
    LoseData(Loss),
    Command(Command),
}

/// The steps that a process takes before it ends, each with the milliseconds until the next. It crashes if some are missing.
#[derive(Clone, Debug)]
pub struct Departure(pub Vec<(Step, u64)>);

/// The steps of `Running::stop` and `Running::hand_over` that concern the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Resign,
    HandOverLead,
    Depart,
    StopRaft,
}

impl Departure {
    fn draw(rng: &mut ChaCha8Rng) -> Self {
        let all = [Step::Resign, Step::HandOverLead, Step::Depart, Step::StopRaft];
        let taken = if rng.random_ratio(1, 5) { rng.random_range(1..all.len()) } else { all.len() };
        Self(all[..taken].iter().map(|step| (*step, one_of(rng, &[0, 0, 20, 300, 1_000]))).collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    OldDisk,
    Wipe,
    /// A machine with a new key takes its name.
    Replace,
    /// The same after its key was revoked.
    Revoke,
}

#[derive(Clone, Copy, Debug)]
pub enum Command {
    Recover,
    Retire,
    Remove,
    Restore,
    Order,
}

/// Overrides of the shape.
#[derive(Clone, Copy, clap::Args)]
pub struct Shape {
    /// The number of nodes, instead of the 2 to 8 that the seed draws.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(2..=1000))]
    pub nodes: Option<u16>,
    /// The number of nodes in each PoP.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub pop_size: Option<u16>,
    /// The number of regions, instead of the 1 to 3 that the seed draws.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=13))]
    pub regions: Option<u8>,
    /// So many nodes share each core throughout the run.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub nodes_per_core: Option<u32>,
}

impl Plan {
    pub fn draw(seed: u64, shape: Shape) -> Self {
        let rng = &mut generator(seed, Purpose::Plan, 0);
        let sites = draw_sites(rng, shape);
        let limits = Limits {
            connections_target: one_of(rng, &[1, 1, 2, 3, 24]),
            voters_max: one_of(rng, &[3, 5]),
            has_region_expect: rng.random(),
            snapshot_every: one_of(rng, &[4, 50, 4_000]),
            log_entries_max: one_of(rng, &[4, 50, 200_000]),
            selectors_max: one_of(rng, &[6, 2_000_000, 2_000_000]),
        };
        let geography = Geography::draw(&mut generator(seed, Purpose::Geography, 0), &sites);
        let geography = Geography { nodes_per_core: shape.nodes_per_core, ..geography };
        let mut plan = Self { seed, sites, geography, limits, replayed: Vec::new(), rounds: Vec::new() };
        while plan.rounds.iter().map(|round| round.lasts_ms).sum::<u64>() < ROUNDS_MS {
            plan.rounds.push(plan.draw_round(rng));
        }
        plan
    }

    /// The same mesh with the default geography and limits, only durable nodes, and no faults.
    pub fn for_measuring(mut self, shape: Shape, replayed_pops: usize) -> Self {
        let pop_size = shape.pop_size.map_or(1, usize::from);
        for (number, site) in self.sites.iter_mut().enumerate() {
            site.is_durable = true;
            if let Some(further) = number.checked_sub(pop_size).filter(|_| replayed_pops > 0) {
                site.region = REGIONS[(further + 1) % REGIONS.len()];
                site.pop = format!("{}{}", site.region, further + 2);
                site.name = format!("{}-1", site.pop);
            }
        }
        let geography = Geography { nodes_per_core: shape.nodes_per_core, ..Geography::default() };
        let replayed = vec![pop_size; replayed_pops];
        Self { geography, limits: Limits::default(), replayed, rounds: Vec::new(), ..self }
    }

    pub fn incidents(&self) -> impl Iterator<Item = &Incident> {
        self.rounds.iter().flat_map(|round| &round.incidents)
    }

    pub fn drop_incidents(&mut self, numbers: &[usize]) {
        for round in &mut self.rounds {
            round.incidents.retain(|incident| !numbers.contains(&incident.number));
        }
    }

    /// The numbers of the nodes whose sites match.
    pub fn nodes(&self, matches: impl Fn(&Site) -> bool) -> Vec<usize> {
        (0..self.sites.len()).filter(|node| matches(&self.sites[*node])).collect()
    }

    pub fn names(&self, nodes: &[usize]) -> Vec<String> {
        nodes.iter().map(|node| self.sites[*node].name.clone()).collect()
    }

    fn draw_round(&self, rng: &mut ChaCha8Rng) -> Round {
        let (faults, first) = (one_of(rng, &[1, 1, 2, 3]), self.incidents().count());
        let commands = one_of(rng, &[0, 0, 1, 2]);
        let mut incidents = Vec::new();
        for at in 0..faults + commands {
            let node = rng.random_range(0..self.sites.len());
            let (what, from_ms, lasts_ms) = if at >= faults {
                use Command::{Order, Recover, Remove, Restore, Retire};
                (
                    What::Command(one_of(rng, &[Recover, Recover, Retire, Remove, Restore, Order])),
                    rng.random_range(10_000..40_000),
                    0,
                )
            } else {
                // Data outlives the loss of one disk at a time.
                let what = if faults == 1 && rng.random_ratio(1, 4) {
                    What::LoseData(one_of(
                        rng,
                        &[Loss::OldDisk, Loss::OldDisk, Loss::Wipe, Loss::Replace, Loss::Revoke],
                    ))
                } else {
                    self.draw_fault(rng, node)
                };
                let longest_ms = one_of(rng, &[2_000, 15_000, 60_000, 60_000]);
                (what, rng.random_range(1_000..15_000), rng.random_range(longest_ms / 3..longest_ms))
            };
            incidents.push(Incident {
                number: first + at,
                from_ms,
                until_ms: from_ms + lasts_ms,
                node,
                what,
            });
        }
        incidents.sort_by_key(|incident| incident.from_ms);
        let last_ms = incidents.iter().map(|incident| incident.until_ms).max().unwrap_or_default();
        // The checker needs many commands to see that a lone fault slows the others.
        let is_lone =
            faults == 1 && self.sites.len() > 2 && incidents[0].until_ms > incidents[0].from_ms + 20_000;
        let pace_ms = if is_lone { 1_500 } else { one_of(rng, &[2_000, 4_000, 8_000]) };
        Round { incidents, lasts_ms: last_ms + AFTERMATH_MS, pace_ms }
    }

    fn draw_fault(&self, rng: &mut ChaCha8Rng, node: usize) -> What {
        match rng.random_range(0..23) {
            0 | 1 => What::Kill,
            2 | 17 => What::Stop(Departure::draw(rng)),
            18 | 19 => What::HandOver(Departure::draw(rng)),
            3 => What::PowerCut,
            4 => What::Blackout,
            5 => What::Pause,
            21 | 22 => What::Starve { sharers: one_of(rng, &[10, 300, 1_000]) },
            6 => What::Disk(Condition::Full),
            7 => What::Disk(Condition::Hanging),
            8 | 9 => What::Disk(Condition::Slow { sync_ms: one_of(rng, &[100, 4_000, 4_000]) }),
            10 => What::Clock { off_ms: one_of(rng, &[-3_600_000, -20_000, 20_000, 3_600_000]) },
            20 => What::WrongStart { off_ms: one_of(rng, &[-3_600_000, 3_600_000, 86_400_000]) },
            11 => What::Firewall,
            12 => What::Link { delay_ms: one_of(rng, &[0, 50]), loss_percent: one_of(rng, &[1, 5]) },
            _ => self.draw_cut(rng, node),
        }
    }

    fn draw_cut(&self, rng: &mut ChaCha8Rng, node: usize) -> What {
        let (site, count) = (&self.sites[node], self.sites.len());
        let side = match rng.random_range(0..4) {
            0 => self.nodes(|other| other.region == site.region),
            1 => self.nodes(|other| other.pop == site.pop),
            2 => (0..count).filter(|other| *other == node || rng.random()).collect(),
            _ => vec![node],
        };
        let from = if side.len() < count { side } else { vec![node] };
        let mut to = Vec::from_iter((0..count).filter(|other| !from.contains(other)));
        if rng.random_ratio(1, 4) {
            to = vec![one_of(rng, &to)];
        }
        What::Cut { from, to, one_way: rng.random_ratio(1, 4) }
    }

    pub fn describe(&self, incident: &Incident) -> String {
        let Site { name, region, pop, .. } = &self.sites[incident.node];
        match &incident.what {
            What::Kill => format!("{name} is killed"),
            What::Stop(Departure(steps)) => format!("{name} is stopped, by {steps:?}"),
            What::HandOver(Departure(steps)) => format!("{name} hands over to a new process, by {steps:?}"),
            What::PowerCut => format!("{name} loses power"),
            What::Blackout => format!("all nodes of {region} lose power"),
            What::Pause => format!("{name} is paused"),
            What::Starve { sharers } => format!("{name} gets 1/{sharers} of a core"),
            What::Disk(condition) => format!("the disk of {name} {condition}"),
            What::Clock { off_ms } => format!("the clock of {name} is off by {} s", off_ms / 1_000),
            What::WrongStart { off_ms } => {
                format!(
                    "{name} restarts with a clock that is off by {} s, and then with the right one",
                    off_ms / 1_000
                )
            }
            What::Firewall => format!("{name} takes no connections"),
            What::Cut { from, to, one_way } => {
                let [from, to] = [from, to].map(|side| self.names(side).join("+"));
                format!("no packet gets from {from} to {to}{}", if *one_way { "" } else { ", or back" })
            }
            What::Link { delay_ms, loss_percent } => {
                format!("the links of {pop} take {delay_ms} ms more, and lose {loss_percent} %")
            }
            What::LoseData(Loss::OldDisk) => format!("{name} is away, and returns with an old disk"),
            What::LoseData(Loss::Wipe) => format!("{name} is away, and returns with an empty disk"),
            What::LoseData(Loss::Replace) => format!("{name} is away, and a new machine replaces it"),
            What::LoseData(Loss::Revoke) => {
                format!("{name} is away, is revoked, and a new machine replaces it")
            }
            What::Command(Command::Recover) => format!("an operator at {name} tries to recover {region}"),
            What::Command(Command::Retire) => {
                format!("an operator at {name} retires a region, if one is dead")
            }
            What::Command(Command::Remove) => format!("an operator at {name} removes a node, if one is dead"),
            What::Command(Command::Restore) => format!("an operator at {name} restores a backup"),
            What::Command(Command::Order) => format!("an operator at {name} lets {region} order changes"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sites = self
            .sites
            .iter()
            .map(|site| site.name.clone() + if site.is_durable { "" } else { " (a pure cache)" });
        writeln!(
            out,
            "  nodes: {}\n  {}\n  {:?}",
            Vec::from_iter(sites).join(", "),
            self.geography,
            self.limits
        )?;
        for (round, Round { incidents, .. }) in (1..).zip(&self.rounds) {
            for incident @ Incident { number, from_ms, until_ms, .. } in incidents {
                let [from, until] = [from_ms, until_ms].map(|ms| *ms as f64 / 1e3);
                writeln!(
                    out,
                    "  #{number}, round {round}, {from:.1} to {until:.1} s: {}",
                    self.describe(incident)
                )?;
            }
        }
        Ok(())
    }
}

fn draw_sites(rng: &mut ChaCha8Rng, shape: Shape) -> Vec<Site> {
    let drawn = SIZES.choose_weighted(rng, |(_, weight)| *weight).expect("there are weights").0;
    let count = shape.nodes.map_or(drawn, usize::from);
    let pop_size = shape.pop_size.map_or(one_of(rng, &[1, 1, 1, 2, 3, 8]), usize::from);
    let regions = shape.regions.map_or(one_of(rng, &[1, 1, 2, 2, 3]), usize::from);
    let site = |node: usize| {
        let region = REGIONS[node / pop_size % regions];
        let pop = format!("{region}{}", node / pop_size / regions + 1);
        Site {
            name: format!("{pop}-{}", node % pop_size + 1),
            region,
            pop,
            is_durable: node < 2 || rng.random_ratio(4, 5),
        }
    };
    (0..count).map(site).collect()
}

pub fn one_of<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    *choices.choose(rng).expect("there is a choice")
}
