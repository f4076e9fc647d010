//! The small meshes that most operators have. Their nodes are configured as those of `laptop`.

use super::{Pop, Topology, merge};

/// A short grace lets a run see the deletion of surplus copies.
const SETTINGS: &str = "buckets.gc_grace_ms = '20s'";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Shape {
    /// Two nodes
    Pair,
    /// Three nodes in one region
    Trio,
    /// Three nodes in three regions
    Continents,
    /// Three nodes in one PoP, with caches that come and go in groups
    Autoscaled,
}

impl Shape {
    pub fn name(self) -> &'static str {
        ["pair", "trio", "continents", "autoscaled"][self as usize]
    }

    pub fn topology(self) -> anyhow::Result<Topology> {
        // A PoP, its region, its members, and its spare machines.
        let own: &[_] = match self {
            Self::Pair => &[("lon", "eu", 1, 0), ("ams", "eu", 1, 0)],
            Self::Trio => &[("lon", "eu", 1, 0), ("ams", "eu", 1, 0), ("fra", "eu", 1, 0)],
            Self::Continents => &[("lon", "eu", 1, 0), ("nyc", "us", 1, 0), ("sin", "ap", 1, 0)],
            Self::Autoscaled => &[("lon", "eu", 3, 3), ("mil", "eu", 0, 1)],
        };
        let spare = [("par", "eu", 0, 1), ("mad", "eu", 0, 1), ("sao", "sa", 0, 1)];
        let mut topology = Topology {
            name: self.name().to_owned(),
            title: "A mesh that is made by `cluster create` and `join`".to_owned(),
            pops: Vec::new(),
            joined: true,
            ..Topology::load("laptop")?
        };
        for &(name, region, members, spares) in own.iter().chain(&spare) {
            let nodes = members + spares;
            topology.pops.push(Pop { name: name.to_owned(), region: region.to_owned(), nodes, binary: None });
            topology.spares.extend((members + 1..=nodes).map(|number| format!("{name}-{number}")));
        }
        topology.default_path.delay_ms = if self == Self::Continents { 40.0 } else { 4.0 };
        merge(&mut topology.node, SETTINGS.parse()?);
        Ok(topology)
    }
}
