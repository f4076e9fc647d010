//! Chaos testing with seeded requests, purges and faults.
//!
//! [`run`] records a history, [`checker`] verifies it, and [`report`] presents the result. The checker reads only the
//! history, so it also works on saved and synthetic ones.

pub mod checker;
pub mod clients;
pub mod history;
pub mod report;
pub mod run;
pub mod schedule;
