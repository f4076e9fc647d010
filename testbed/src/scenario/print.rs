//! Prints a scenario as text that parses to the same scenario.

use std::fmt::{Display, Formatter, Result};

use crate::{chaos::schedule::Step, faults::Fault};

use super::{Amount, Bound, Counted, Expect, Per, Scenario, When, words};

impl Display for Scenario {
    fn fmt(&self, out: &mut Formatter<'_>) -> Result {
        let (fixture, workload) = (&self.fixture, &self.workload);
        writeln!(out, "scenario {}", self.title)?;
        writeln!(out, "topology {}", fixture.topology)?;
        for (name, region, nodes) in &fixture.pops {
            writeln!(out, "pop {name} of {region}, {nodes} nodes")?;
        }
        for pop in &fixture.former {
            writeln!(out, "former {pop}")?;
        }
        for (from, to, impairment) in &fixture.links {
            writeln!(out, "{}", Fault::Link { from: from.clone(), to: to.clone(), impairment: *impairment })?;
        }
        for set in &fixture.set {
            writeln!(out, "set {set}")?;
        }
        if fixture.network {
            writeln!(out, "network")?;
        }
        let hosts: Vec<&str> = workload.hosts.iter().map(|host| host.service()).collect();
        writeln!(
            out,
            "reads {}/s of {} objects, hosts {}, up to {}, zipf {}, {} over h2, {} ranges, {} conditional, {} derived, through {}",
            workload.reads_per_s,
            workload.groups * workload.names,
            hosts.join("+"),
            words::size_text(workload.bytes_max),
            workload.zipf,
            words::part_text(workload.h2),
            words::part_text(workload.ranges),
            words::part_text(workload.conditionals),
            words::part_text(workload.derived),
            workload.through.0,
        )?;
        writeln!(out, "purges {}/s, {} soft", workload.purges_per_s, words::part_text(workload.soft))?;
        if workload.pushes_per_s > 0.0 {
            writeln!(out, "pushes {}/s", workload.pushes_per_s)?;
        }
        if workload.records_per_s > 0.0 {
            let kinds = Vec::from_iter(workload.items.iter().map(|kind| kind.name())).join("+");
            let how = if workload.is_concurrent { ", concurrent" } else { "" };
            writeln!(out, "records {}/s, of {kinds}{how}", workload.records_per_s)?;
        }
        if workload.moves {
            writeln!(out, "clients move")?;
        }
        for (at, step) in &self.schedule {
            writeln!(out, "at {} {}", words::time_text(*at), step_text(step))?;
        }
        writeln!(out, "lasts {}", words::time_text(self.lasts))?;
        writeln!(out, "settles within {}", words::time_text(self.settles))?;
        for expect in &self.expects {
            writeln!(out, "expect {expect}")?;
        }
        Ok(())
    }
}

/// Prints a step without its time.
pub(super) fn step_text(step: &Step) -> String {
    match step {
        Step::Fault(fault) => fault.to_string(),
        Step::Rates { reads_per_s, purges_per_s } => {
            format!("reads {reads_per_s}/s, purges {purges_per_s}/s")
        }
        Step::Storm { purges, at_once, wait, through } => {
            format!("storm of {purges} purges, {at_once} at once, waiting for {wait}, through {}", through.0)
        }
        Step::Wait(time) => format!("wait {}", words::time_text(*time)),
        Step::Write(nodes) => format!("write {nodes}"),
        Step::Audit(nodes) => format!("audit {nodes}"),
        Step::Warm(nodes) => format!("warm {}", nodes.0),
    }
}

impl Display for Expect {
    fn fmt(&self, out: &mut Formatter<'_>) -> Result {
        match self {
            Self::Count { bound, of, at, when } => {
                write!(out, "{bound} {}", of.name(*bound))?;
                if let Some(at) = at {
                    write!(out, " at {}", at.0)?;
                }
                write!(out, "{when}")
            }
            Self::Only { of, at, when } => write!(out, "{} only at {}{when}", of.many(), at.0),
            Self::Converged(time) => write!(out, "all nodes converge within {}", words::time_text(*time)),
            Self::Origin { most, per } => {
                let times = if *most == 1 { "time" } else { "times" };
                write!(out, "origin asked at most {most} {times}")?;
                out.write_str(match per {
                    Per::Run => "",
                    Per::ObjectRegion => " per object and region",
                    Per::ObjectRegionPurge => " per object, region and purge",
                })
            }
            Self::Coverage => out.write_str("coverage"),
        }
    }
}

impl Display for Bound {
    fn fmt(&self, out: &mut Formatter<'_>) -> Result {
        match self {
            Self::AtMost(Amount::Number(0)) => out.write_str("no"),
            Self::AtLeast(Amount::Number(1)) => out.write_str("some"),
            Self::AtMost(amount) => write!(out, "at most {amount}"),
            Self::AtLeast(amount) => write!(out, "at least {amount}"),
        }
    }
}

impl Display for Amount {
    fn fmt(&self, out: &mut Formatter<'_>) -> Result {
        match self {
            Self::Number(number) => write!(out, "{number}"),
            Self::Percent(percent) => write!(out, "{percent}%"),
        }
    }
}

impl Display for When {
    fn fmt(&self, out: &mut Formatter<'_>) -> Result {
        match self {
            Self::Always => Ok(()),
            Self::Between(from, to) => {
                write!(out, " between {} and {}", words::time_text(*from), words::time_text(*to))
            }
            Self::Before(time) => write!(out, " before {}", words::time_text(*time)),
            Self::After(time) => write!(out, " after {}", words::time_text(*time)),
            Self::While(condition) => write!(out, " while {}", condition.text()),
        }
    }
}

impl Counted {
    pub(super) fn many(self) -> &'static str {
        Self::ALL.iter().find(|(counted, ..)| *counted == self).map_or("", |(_, many, _)| many)
    }

    /// The singular or plural name, to match the bound.
    fn name(self, bound: Bound) -> &'static str {
        let is_one = matches!(bound, Bound::AtMost(Amount::Number(1)) | Bound::AtLeast(Amount::Number(1)));
        let names = Self::ALL.iter().find(|(counted, ..)| *counted == self);
        names.map_or("", |(_, many, single)| if is_one { single } else { many })
    }
}
