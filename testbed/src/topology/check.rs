//! Validates a topology.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};

use super::{Quality, Topology};

/// More than this does not fit on one machine.
const NODES_MAX: usize = 100;

const DELAY_MS_MAX: f64 = 10_000.0;

/// The keys that the testbed generates for each node.
const OWN_KEYS: [&str; 10] =
    ["name", "region", "pop", "data", "http", "admin", "mesh", "peers", "ticket", "cluster_key_pub"];

/// The reserved words of node selectors.
const WORDS: [&str; 4] = ["all", "leader", "random", "killed"];

impl Topology {
    /// An error names the invalid field.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.name.is_empty(), "`name` must not be set: it comes from the file name");
        ensure!(!self.title.trim().is_empty(), "`title` is empty");
        self.check_pops()?;
        for spare in &self.spares {
            ensure!(self.joined, "`spares` needs `joined`");
            ensure!(self.nodes().any(|(name, _)| name == *spare), "`spares`: there is no node {spare:?}");
        }
        self.check_paths()?;
        self.default_path.check().context("`default_path`")?;
        if let Some(pop) = &self.origin.pop {
            self.check_pop(pop).context("`origin.pop`")?;
        }
        self.check_anycast()?;
        self.check_node()
    }

    fn check_pops(&self) -> anyhow::Result<()> {
        ensure!(!self.pops.is_empty(), "`pops` is empty");
        let mut names = BTreeSet::new();
        for (number, pop) in self.pops.iter().enumerate() {
            let at = || format!("`pops[{number}]`");
            check_name(&pop.name).with_context(at)?;
            check_name(&pop.region).with_context(at)?;
            ensure!(
                names.insert(pop.name.as_str()),
                "`pops[{number}].name`: there are two PoPs {:?}",
                pop.name
            );
            ensure!(pop.nodes > 0, "`pops[{number}].nodes`: {} has none", pop.name);
        }
        // Names must be unambiguous in node selectors.
        for pop in &self.pops {
            let region = &pop.region;
            ensure!(!names.contains(region.as_str()), "`pops.region`: {region:?} is the name of a PoP, too");
        }
        for (node, _) in self.nodes().take(NODES_MAX) {
            let taken = names.contains(node.as_str()) || self.pops.iter().any(|pop| pop.region == node);
            ensure!(!taken, "`pops.name`: {node:?} is the name of a node, too");
        }
        let nodes: usize = self.pops.iter().map(|pop| pop.nodes).fold(0, usize::saturating_add);
        ensure!(nodes <= NODES_MAX, "`pops.nodes`: {nodes} nodes are more than {NODES_MAX}");
        Ok(())
    }

    fn check_paths(&self) -> anyhow::Result<()> {
        let mut named = BTreeSet::new();
        for (number, link) in self.paths.iter().enumerate() {
            let [one, other] = &link.between;
            for pop in [one, other] {
                self.check_pop(pop).with_context(|| format!("`paths[{number}].between`"))?;
            }
            ensure!(one != other, "`paths[{number}].between`: both ends are {one:?}");
            let both = if one < other { (one, other) } else { (other, one) };
            ensure!(named.insert(both), "`paths[{number}].between`: {one:?} and {other:?} were named before");
            link.quality.check().with_context(|| format!("`paths[{number}]`"))?;
        }
        Ok(())
    }

    fn check_pop(&self, name: &str) -> anyhow::Result<()> {
        let names: Vec<&str> = self.pops.iter().map(|pop| pop.name.as_str()).collect();
        ensure!(names.contains(&name), "there is no PoP {name:?}; there are {}", names.join(", "));
        Ok(())
    }

    fn check_node(&self) -> anyhow::Result<()> {
        let Some(section) = self.node.get("node") else { return Ok(()) };
        let Some(section) = section.as_table() else { bail!("`node.node` is not a table") };
        for key in OWN_KEYS.iter().chain(&["region_expect"]) {
            ensure!(!section.contains_key(*key), "`node.node.{key}` is set by the testbed");
        }
        Ok(())
    }
}

impl Quality {
    fn check(self) -> anyhow::Result<()> {
        let fields = [
            ("delay_ms", self.delay_ms, DELAY_MS_MAX),
            ("jitter_ms", self.jitter_ms, DELAY_MS_MAX),
            ("loss_percent", self.loss_percent, 100.0),
            ("reorder_percent", self.reorder_percent, 100.0),
            ("duplicate_percent", self.duplicate_percent, 100.0),
            ("rate_mbit", self.rate_mbit, 1e6),
        ];
        for (name, value, max) in fields {
            ensure!((0.0..=max).contains(&value), "`{name}`: {value} is not between 0 and {max}");
        }
        Ok(())
    }
}

/// Names become parts of file names, addresses and commands.
pub(super) fn check_name(name: &str) -> anyhow::Result<()> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_fit = (1..=32).contains(&name.len()) && is_plain && name.trim_matches(['-', '.']) == name;
    ensure!(is_fit, "{name:?} is not a name: letters, digits, _, and - or . inside, at most 32");
    ensure!(!WORDS.contains(&name), "{name:?} is not a name: it is reserved for node selectors");
    Ok(())
}
