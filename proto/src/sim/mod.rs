//! A discrete-event mesh: thousands of nodes, one thread, one seed, and no clock but its own.
//!
//! [`Sim`] runs one pure [`Machine`] per node, which turns an [`Input`] and the simulated time into [`Effect`]s. It
//! models distance ([`World`]), loss, partitions and delay ([`Network`]), and gossip ([`Overlay`]). All randomness
//! comes from one seeded generator in event order, so a seed reproduces a run exactly, as [`Sim::trace`] shows.
//!
//! ```text
//!   Machine ── Effect::Send ─────▶ Network ───────────────▶ Input::Direct   (or Input::Refused)
//!      │  └─── Effect::Publish ──▶ Overlay ─▶ Network ┄┄┄▶ Input::Gossip   (on first sight)
//!      └────── Effect::Timer ────▶ queue ─────────────────▶ Input::Timer
//! ```
//!
//! Bandwidth and CPU are not modelled. A message's size is counted in [`Traffic`] but takes no time.

mod engine;
pub mod membership;
mod messages;
mod network;
mod overlay;
#[cfg(test)]
mod purge;
mod queue;
mod rng;
#[cfg(test)]
mod tests;
mod traffic;
mod world;

use std::rc::Rc;

pub use engine::{Settings, Sim};
pub use network::{CutId, Network, NetworkSettings};
pub use overlay::{Overlay, OverlaySettings};
pub use rng::Rng;
pub use traffic::{Distribution, PerSecond, Traffic};
pub use world::{REGIONS, Site, World};

/// Simulated time since the simulation began, in microseconds.
pub type Micros = u64;

/// A node of the simulation: its place in [`World::sites`].
pub type Node = u32;

/// A gossip topic, as [`Sim::topic`] gave it out.
pub type Topic = u16;

/// A simulated node's state machine.
pub trait Machine {
    /// The message type. Receivers share one allocation.
    type Message;

    /// Turns one input into effects. `out` is empty when it is called.
    fn handle(&mut self, input: Input<Self::Message>, now: Micros, out: &mut Vec<Effect<Self::Message>>);
}

#[derive(Debug)]
pub enum Input<M> {
    /// It was started, for the first time or again.
    Start,
    /// A message arrived over the link.
    Direct { from: Node, message: Rc<M> },
    /// A message of a topic it subscribes to is seen here for the first time.
    Gossip {
        topic: Topic,
        /// The message, which must identify its own author.
        message: Rc<M>,
    },
    /// A link connection was refused.
    Refused {
        /// The node that is not there.
        by: Node,
    },
    /// A timer it had set ran out. Timers do not outlive a crash.
    Timer {
        /// As given to [`Effect::Timer`].
        token: u32,
    },
}

#[derive(Debug)]
pub enum Effect<M> {
    /// Send to one node over the link. The link retransmits, so loss delays a message and only a partition drops it.
    Send {
        to: Node,
        message: Rc<M>,
        /// Its encoded length.
        bytes: u32,
    },
    /// Publish to a topic's other subscribers.
    Publish {
        /// The topic; the node must subscribe to it.
        topic: Topic,
        message: Rc<M>,
        /// Its encoded length.
        bytes: u32,
    },
    /// Call again with [`Input::Timer`].
    Timer {
        /// In how many microseconds.
        after: Micros,
        /// Returned in [`Input::Timer`].
        token: u32,
    },
}
