#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod detour;
mod loss;
mod message;
mod relays;
mod released;
mod server;

pub use self::relays::{Parts, Relays};

starling_proto::settings! {
    /// The node [leads fetches around bad paths](relays.md).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node uses a relay in another PoP when its path to a shield or an origin fails or loses packets.
        enabled: bool = boolean().default(true),
        /// The node relays this many fetches of other nodes at a time. With 0 it is no relay.
        fetches_max: usize = number(0..=1_000_000).default(1024),
    }
}
