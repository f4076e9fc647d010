#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod calculator;
mod capacity;
mod hit_ratio;
mod latency;
mod multi_cdn;
mod observed;
mod places;
mod pops;
mod push_or_pull;
mod replay;
#[cfg(test)]
mod tests;

pub use starling_api::plan::{
    input::{Input, Unit},
    report::{Change, Curve, Figure, Plan, Source, Table},
};

pub use self::{
    calculator::{CALCULATORS, Calculator, PlanError},
    observed::Observed,
    replay::{Log, LogReader},
};
