//! An open-loop load generator for logs, traces and synthetic mixes.
//!
//! A [source](source) yields requests, [arrivals](arrivals) times them, the [player](player) sends and verifies them,
//! and the [tally](tally) counts them for the [report](report).
//!
//! Log paths and trace ids map to objects of the [versioned origin](crate::versioned), so every body can be verified.
//! Latencies cover successful responses, and failures are counted by reason.

pub mod access;
pub mod arrivals;
pub mod lines;
pub mod player;
pub mod report;
mod run;
pub mod source;
pub mod tally;
pub mod tiers;
pub mod trace;
pub mod units;

pub use run::{Plan, run};
