//! Written schedules: their lines, and the mesh that they describe.

use std::path::Path;

use anyhow::Context;
use clap::{Parser, ValueEnum};

use crate::{
    geography::Geography,
    plan::{Limits, Plan, REGIONS, Site},
};

/// Each line of a schedule is one of these. NODES are names, `all`, or what `let` has defined, joined by `+`.
#[derive(Clone, Debug, Parser)]
#[command(
    multicall = true,
    name = "schedule",
    subcommand_value_name = "LINE",
    subcommand_help_heading = "Lines"
)]
pub enum Line {
    /// Declare a PoP, whose nodes are named POP-1, POP-2 and so on. All nodes have the first two as their peers.
    Pop {
        #[arg(value_parser = REGIONS)]
        region: String,
        pop: String,
        #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
        nodes: u16,
        /// The round trip to a common centre, through which all packets between PoPs travel.
        #[arg(long)]
        remoteness_ms: Option<u64>,
        /// Its nodes keep no log.
        #[arg(long)]
        pure_caches: bool,
    },
    /// Declare what holds throughout the run.
    Mesh {
        /// Each node knows the size of its region.
        #[arg(long)]
        region_expect: bool,
        #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=50))]
        loss_percent: u32,
        #[arg(long, default_value_t = 0)]
        sync_ms: u64,
    },
    /// Start the nodes that do not run.
    Start {
        nodes: String,
    },
    /// Stop nodes gracefully, all at once.
    Stop {
        nodes: String,
    },
    Kill {
        nodes: String,
    },
    /// Give a node that does not run the disk that it had when the mesh last settled.
    OldDisk {
        node: String,
    },
    /// Let no packet pass between two sets of nodes.
    Cut {
        from: String,
        to: String,
        #[arg(long)]
        one_way: bool,
    },
    /// Let a node take no connections.
    Firewall {
        node: String,
    },
    /// End all cuts and firewalls.
    Heal,
    Wait {
        seconds: u64,
    },
    /// Name those nodes that have a role now, as the leader of the first of NODES sees it.
    Let {
        name: String,
        role: Role,
        nodes: String,
        /// Name only the first so many.
        #[arg(long)]
        first: Option<usize>,
    },
    /// Start all nodes, and expect the mesh to become whole.
    Settle,
    /// Expect these nodes to get a running leader, and so many voters.
    Voters {
        nodes: String,
        count: usize,
        /// All voters must be among these nodes.
        #[arg(long, value_name = "NODES")]
        among: Option<String>,
    },
    /// Expect purges at each of these nodes to be applied by all running nodes.
    Purge {
        nodes: String,
        #[arg(long, default_value_t = 1)]
        times: usize,
        /// Expect only a commit.
        #[arg(long, conflicts_with = "fails")]
        committed: bool,
        /// Expect no commit.
        #[arg(long)]
        fails: bool,
    },
    /// Expect a node to report a problem with these words.
    Problem {
        node: String,
        #[arg(required = true)]
        words: Vec<String>,
    },
    /// Remember the term and the epoch at a node.
    Mark {
        node: String,
    },
    /// Expect these nodes to have what was remembered. A term has one leader.
    Same {
        what: Marked,
        nodes: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Role {
    Leader,
    Voters,
    /// The voters other than the leader.
    Followers,
    Learners,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Marked {
    Term,
    Epoch,
}

/// Each line with its place and its text.
pub struct Schedule(pub Vec<(String, Line)>);

impl Schedule {
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let text =
            std::fs::read_to_string(file).with_context(|| format!("{} cannot be read", file.display()))?;
        let lines = (1..)
            .zip(text.lines())
            .map(|(number, line)| (number, line.split('#').next().unwrap_or_default().trim()));
        let parse = |(number, line): (usize, &str)| {
            let place = format!("{}:{number}: `{line}`", file.display());
            Ok((place.clone(), Line::try_parse_from(line.split_whitespace()).context(place)?))
        };
        let schedule =
            Self(lines.filter(|(_, line)| !line.is_empty()).map(parse).collect::<anyhow::Result<_>>()?);
        let nodes = schedule.plan(0).sites.len();
        anyhow::ensure!(
            (2..=1_000).contains(&nodes),
            "{} must declare 2 to 1000 nodes by `pop`",
            file.display()
        );
        Ok(schedule)
    }

    /// The seed still draws the keys, the delays and all other chance.
    pub fn plan(&self, seed: u64) -> Plan {
        let (mut sites, mut geography, mut limits) = (Vec::new(), Geography::default(), Limits::default());
        for (_, line) in &self.0 {
            match line {
                Line::Pop { region, pop, nodes, remoteness_ms, pure_caches } => {
                    let region =
                        REGIONS.into_iter().find(|known| known == region).expect("the parser has checked it");
                    let site = |number| Site {
                        name: format!("{pop}-{number}"),
                        region,
                        pop: pop.clone(),
                        is_durable: !pure_caches,
                    };
                    sites.extend((1..=*nodes).map(site));
                    geography.remoteness_ms.extend(remoteness_ms.map(|ms| (pop.clone(), ms)));
                }
                &Line::Mesh { region_expect, loss_percent, sync_ms } => {
                    (limits.has_region_expect, geography.loss_percent, geography.sync_ms) =
                        (region_expect, loss_percent, sync_ms);
                }
                _ => {}
            }
        }
        Plan { seed, sites, geography, limits, replayed: Vec::new(), rounds: Vec::new() }
    }
}
