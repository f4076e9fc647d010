#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod budget;
mod offer;
mod prefetcher;

pub use self::prefetcher::{MeshParts, Parts, Prefetcher};

starling_proto::settings! {
    /// The node [fetches popular objects before its clients need them](prefetch.md).
    #[derive(Clone, Debug, PartialEq)]
    pub struct Settings {
        /// The node refreshes a popular object shortly before it expires.
        refresh: bool = boolean().default(true),
        /// An object is popular from this many requests a second at one node.
        popular_per_s: f64 = decimal(0.5, 1e9).default(1),
        /// After three seconds with this many requests a second for an object, the node offers it to all
        /// other nodes to copy.
        viral_per_s: f64 = decimal(0.5, 1e9).default(10),
        /// The node copies offered objects at this rate on average. With 0 it neither takes nor makes offers.
        copy_bytes_per_s: u64 = bytes(..).default("1MiB"),
        /// The node copies this much in a burst, and no larger object.
        copy_burst_bytes: u64 = bytes(1..).default("32MiB"),
    }
}
