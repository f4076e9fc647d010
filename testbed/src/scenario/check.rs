//! Validates a scenario against its topology before anything starts.

use std::collections::BTreeSet;

use anyhow::Context;

use crate::{
    chaos::schedule::Step,
    faults::{Fault, Nodes, OriginState},
    topology::{Link, Pop, Topology, merge},
};

use super::{Expect, Fixture, Scenario, parse::Lines, words};

impl Fixture {
    /// The named topology with the scenario's overrides.
    pub(super) fn build(&self) -> anyhow::Result<Topology> {
        let mut topology = Topology::load(&self.topology)?;
        if !self.pops.is_empty() {
            let pops = self.pops.iter();
            topology.pops = pops
                .map(|(name, region, nodes)| Pop {
                    name: name.clone(),
                    region: region.clone(),
                    nodes: *nodes,
                    binary: None,
                })
                .collect();
            let stands = |name: &String| topology.pops.iter().any(|pop| pop.name == *name);
            topology.paths.retain(|link| link.between.iter().all(stands));
            topology.origin.pop = topology.origin.pop.filter(stands);
        }
        for (from, to, impairment) in &self.links {
            let quality = impairment.apply_to(topology.quality(from, to));
            let between = [from.clone(), to.clone()];
            let back = [to.clone(), from.clone()];
            topology.paths.retain(|link| link.between != between && link.between != back);
            topology.paths.push(Link { between, quality });
        }
        for set in &self.set {
            let table: toml::Table = set.parse().with_context(|| format!("set {set}"))?;
            merge(&mut topology.node, table);
        }
        // The result is validated like a topology file.
        let name = std::mem::take(&mut topology.name);
        let text = toml::to_string(&topology).context("the scenario's topology cannot be written as TOML")?;
        Ok(Topology { name, ..Topology::parse(&text).context("the scenario's topology")? })
    }
}

/// Returns the problems with their line numbers.
pub(super) fn check(scenario: &Scenario, lines: &Lines, topology: &Topology) -> Vec<(usize, String)> {
    let names = Names::of(topology);
    let mut wrong = Vec::new();
    let mut look = |line: &usize, found: Result<(), String>| {
        if let Err(why) = found {
            wrong.push((*line, why));
        }
    };
    look(&lines.reads, names.know(&scenario.workload.through, SelectorContext::Step));
    for (line, (from, to, _)) in lines.links.iter().zip(&scenario.fixture.links) {
        look(line, names.pop(from).and_then(|()| names.pop(to)));
        if !scenario.fixture.network {
            look(line, Err("links need \"network\"".to_owned()));
        }
    }
    for (line, pop) in lines.former.iter().zip(&scenario.fixture.former) {
        look(line, names.pop(pop));
    }
    for (line, (_, step)) in lines.steps.iter().zip(&scenario.schedule) {
        look(line, names.step(step, scenario.fixture.network));
    }
    for (line, expect) in lines.expects.iter().zip(&scenario.expects) {
        look(
            line,
            match expect {
                Expect::Count { at: Some(at), .. } | Expect::Only { at, .. } => {
                    names.know(at, SelectorContext::Expect)
                }
                // Counters die with the process.
                Expect::Origin { .. } if kills_origin(scenario) => {
                    Err("an origin that was killed loses its request counters".to_owned())
                }
                Expect::Converged(time) if *time > scenario.settles => Err(format!(
                    "the time exceeds the scenario's limit: it settles within {}",
                    words::time_text(scenario.settles)
                )),
                _ => Ok(()),
            },
        );
    }
    wrong
}

fn kills_origin(scenario: &Scenario) -> bool {
    scenario.schedule.iter().any(|(_, step)| *step == Step::Fault(Fault::Origin(OriginState::Dead)))
}

/// The context of a node selector.
#[derive(Clone, Copy, PartialEq)]
enum SelectorContext {
    /// A step resolves it when it runs.
    Step,
    /// An expectation resolves it from the history.
    Expect,
}

/// The names that a topology knows.
struct Names {
    nodes: BTreeSet<String>,
    pops: BTreeSet<String>,
    regions: BTreeSet<String>,
}

impl Names {
    fn of(topology: &Topology) -> Self {
        Self {
            nodes: topology.nodes().map(|(name, _)| name).collect(),
            pops: topology.pops.iter().map(|pop| pop.name.clone()).collect(),
            regions: topology.pops.iter().map(|pop| pop.region.clone()).collect(),
        }
    }

    fn pop(&self, name: &str) -> Result<(), String> {
        if self.pops.contains(name) {
            return Ok(());
        }
        Err(format!("there is no PoP {name:?}; there are {}", list(&self.pops)))
    }

    fn region(&self, name: &str) -> Result<(), String> {
        if self.regions.contains(name) {
            return Ok(());
        }
        Err(format!("there is no region {name:?}; there are {}", list(&self.regions)))
    }

    fn know(&self, nodes: &Nodes, who: SelectorContext) -> Result<(), String> {
        // A URL may contain a plus, so it is not split.
        if let (Some(url), SelectorContext::Step) = (nodes.0.strip_prefix("owner:"), who) {
            let is_url = url.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
            return if is_url { Ok(()) } else { Err(format!("{url:?} is not a URL")) };
        }
        nodes.0.split('+').try_for_each(|name| {
            let is_known = [&self.nodes, &self.pops, &self.regions].iter().any(|names| names.contains(name));
            match name.split_once(':') {
                _ if is_known || name == "all" => Ok(()),
                Some(("leader" | "shields", region)) if who == SelectorContext::Step => self.region(region),
                Some(("owner", _)) if who == SelectorContext::Step => self.know(&Nodes(name.to_owned()), who),
                None if who == SelectorContext::Step && ["random", "killed"].contains(&name) => Ok(()),
                None if who == SelectorContext::Expect && ["targeted", "others"].contains(&name) => Ok(()),
                _ => Err(format!(
                    "there is no node, PoP or region {name:?}; there are {}, {}, {}, and {}",
                    list(&self.nodes),
                    list(&self.pops),
                    list(&self.regions),
                    match who {
                        SelectorContext::Step =>
                            "all, leader:REGION, shields:REGION, owner:URL, random, killed",
                        SelectorContext::Expect => "all, targeted, others",
                    }
                )),
            }
        })
    }

    fn step(&self, step: &Step, network: bool) -> Result<(), String> {
        let fault = match step {
            Step::Fault(fault) => fault,
            Step::Rates { .. } | Step::Wait(_) => return Ok(()),
            Step::Storm { through: nodes, .. }
            | Step::Warm(nodes)
            | Step::Write(nodes)
            | Step::Audit(nodes) => {
                return self.know(nodes, SelectorContext::Step);
            }
        };
        if fault.needs_network() && !network {
            return Err(format!("\"{fault}\" needs \"network\""));
        }
        fault.nodes().into_iter().try_for_each(|nodes| self.know(nodes, SelectorContext::Step))?;
        fault.pops().into_iter().try_for_each(|pop| self.pop(pop))
    }
}

fn list(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
