//! The PoPs, nodes and links of a testbed, from a file in `cluster-configs/topologies/`.
//!
//! ```toml
//! title = "Nine nodes in four PoPs of three regions"
//!
//! [origin]
//! pop = "fra"                   # in a network of namespaces, the origin's location
//!
//! [[pops]]
//! name = "lon"
//! region = "eu"
//! nodes = 3                     # lon-1, lon-2, lon-3
//! binary = "old/starling"       # overrides the testbed's binary
//!
//! [[paths]]                     # a link; the values apply to each direction
//! between = ["lon", "nyc"]
//! delay_ms = 35.0
//! jitter_ms = 1.0
//! loss_percent = 0.01
//! rate_mbit = 200
//!
//! [default_path]                # PoPs that no path names
//! delay_ms = 20.0
//!
//! [anycast]                     # addresses that all PoPs announce by BGP; needs `up --netns` and BIRD
//! asn = 64512
//! prefixes = ["198.18.0.0/27", "2001:db8::/48"]
//! [[anycast.providers]]
//! name = "transit-a"
//! asn = 64601
//! prefers = ["lon", "nyc"]      # where its clients go, the nearest first
//!
//! [node]                        # given to every node as its configuration file, word for word
//! region.fence_ms = "2s"
//! [[node.services]]
//! ...
//! ```

mod anycast;
mod check;
mod shapes;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};

pub use self::{
    anycast::{Anycast, Prefix, Provider},
    shapes::Shape,
};

/// Where topologies are, below the top of the repository.
const HOME: &str = "cluster-configs/topologies";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// The file name without its extension. The file must not set it.
    #[serde(default)]
    pub name: String,
    pub title: String,
    #[serde(default)]
    pub origin: OriginPlace,
    pub pops: Vec<Pop>,
    /// Whether the mesh is made by `cluster create` and `join`, which needs namespaces. Otherwise tickets are signed offline.
    #[serde(default)]
    pub joined: bool,
    /// The nodes that do not run until a fault joins them.
    #[serde(default)]
    pub spares: Vec<String>,
    #[serde(default)]
    pub paths: Vec<Link>,
    /// The quality of the links that `paths` does not list.
    #[serde(default)]
    pub default_path: Quality,
    /// Addresses that all PoPs share, with the providers by which clients reach them.
    #[serde(default)]
    pub anycast: Option<Anycast>,
    /// The configuration that all nodes share; `{ORIGIN}` in it stands for the origin's URL.
    #[serde(default)]
    pub node: toml::Table,
}

/// The origin's location in a namespace network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OriginPlace {
    /// The default is the first PoP.
    pub pop: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pop {
    /// Its name; its nodes are `NAME-1`, `NAME-2` and so on.
    pub name: String,
    pub region: String,
    pub nodes: usize,
    /// This overrides the testbed's binary, for example with another release.
    #[serde(default)]
    pub binary: Option<PathBuf>,
}

/// The link between two PoPs. Both directions have the same quality.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    pub between: [String; 2],
    #[serde(flatten)]
    pub quality: Quality,
}

/// The properties of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quality {
    pub delay_ms: f64,
    /// The standard deviation of the delay.
    pub jitter_ms: f64,
    pub loss_percent: f64,
    pub reorder_percent: f64,
    pub duplicate_percent: f64,
    /// 0 means no limit.
    pub rate_mbit: f64,
}

impl Topology {
    /// Reads and validates a file, a [`Shape`], or the topology of this name in `cluster-configs/topologies/`.
    pub fn load(name_or_path: &str) -> anyhow::Result<Self> {
        if let Ok(shape) = <Shape as clap::ValueEnum>::from_str(name_or_path, false) {
            return shape.topology();
        }
        let file = find(name_or_path)?;
        let text = crate::text::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut topology = Self::parse(&text).with_context(|| format!("{} is invalid", file.display()))?;
        topology.name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(topology)
    }

    /// Parses and validates a topology.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let topology: Self = toml::from_str(text)?;
        topology.check()?;
        Ok(topology)
    }

    /// The configuration file of a node, with the origin's URL in it, and its own part of `[anycast]` if it is in a
    /// network that has it.
    pub fn node_config(&self, origin: &str, anycast: Option<toml::Table>) -> anyhow::Result<String> {
        let mut config = self.node.clone();
        match anycast {
            Some(own) => {
                let table = config.entry("anycast").or_insert_with(|| toml::Table::new().into());
                merge(table.as_table_mut().context("`node.anycast` is not a table")?, own);
            }
            None if config.get("anycast").is_some_and(|table| table.get("prefixes").is_some()) => {}
            // The section has no effect without prefixes.
            None => drop(config.remove("anycast")),
        }
        let text = toml::to_string(&config).context("`node` cannot be written as TOML")?;
        Ok(text.replace("{ORIGIN}", origin))
    }

    /// The names of all nodes with their PoP, in the order of the file.
    pub fn nodes(&self) -> impl Iterator<Item = (String, &Pop)> {
        self.pops
            .iter()
            .flat_map(|pop| (1..=pop.nodes).map(move |number| (format!("{}-{number}", pop.name), pop)))
    }

    /// The regions in the order of the file, each once, with how many nodes it has.
    pub fn regions(&self) -> Vec<(&str, usize)> {
        let mut regions: Vec<(&str, usize)> = Vec::new();
        for pop in &self.pops {
            match regions.iter_mut().find(|(name, _)| *name == pop.region) {
                Some((_, nodes)) => *nodes += pop.nodes,
                None => regions.push((&pop.region, pop.nodes)),
            }
        }
        regions
    }

    /// The quality of one direction between two PoPs. Inside a PoP there is no delay or loss.
    pub fn quality(&self, from: &str, to: &str) -> Quality {
        if from == to {
            return Quality::default();
        }
        let named = |link: &&Link| link.between == [from, to] || link.between == [to, from];
        self.paths.iter().find(named).map_or(self.default_path, |link| link.quality)
    }
}

/// Merges `other` into `table` recursively. The values of `other` win.
pub(crate) fn merge(table: &mut toml::Table, other: toml::Table) {
    for (key, value) in other {
        match (table.get_mut(&key), value) {
            (Some(toml::Value::Table(inner)), toml::Value::Table(more)) => merge(inner, more),
            (_, value) => drop(table.insert(key, value)),
        }
    }
}

/// Resolves a path or a topology name.
fn find(name_or_path: &str) -> anyhow::Result<PathBuf> {
    if name_or_path.contains('/') || name_or_path.ends_with(".toml") {
        return Ok(PathBuf::from(name_or_path));
    }
    let beside_this_crate = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(HOME);
    let homes = [PathBuf::from(HOME), beside_this_crate];
    let found =
        homes.iter().map(|home| home.join(format!("{name_or_path}.toml"))).find(|file| file.is_file());
    if let Some(file) = found {
        return Ok(file);
    }
    let mut names: Vec<String> = homes
        .iter()
        .filter_map(|home| std::fs::read_dir(home).ok())
        .flat_map(|entries| entries.flatten())
        .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".toml")?.to_owned()))
        .collect();
    names.sort();
    names.dedup();
    bail!("there is no topology {name_or_path:?} in {HOME}; there are {}", names.join(", "))
}
