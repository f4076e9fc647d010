//! What the models of routes and of pushes share: seeded chance, the distances between regions, and summaries of figures.

mod distribution;
mod rng;
mod world;

pub use distribution::Distribution;
pub use rng::Rng;
pub use world::{REGIONS, World};

/// Simulated time since the simulation began, in microseconds.
pub type Micros = u64;

/// A node of the simulation, counted from 0.
pub type Node = u32;
