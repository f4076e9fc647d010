#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod calculator;
mod capacity;
mod hit_ratio;
mod input;
mod latency;
mod multi_cdn;
mod observed;
mod places;
mod pops;
mod push_or_pull;
mod replay;
mod report;
#[cfg(test)]
mod tests;

pub use self::{
    calculator::{CALCULATORS, Calculator, PlanError},
    input::{Input, Unit},
    observed::Observed,
    replay::{Log, LogReader},
    report::{Change, Curve, Figure, Plan, Source, Table},
};
