//! The inputs and the results of the calculators.

pub mod input;
pub mod questions;
pub mod report;
