#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod monitor;
mod quota;
mod speeds;
mod timings;

pub use self::{
    monitor::{CDN, METRICS, Monitor, Probes, SCRIPT, Site, local_response},
    speeds::{Audience, Measured, Scope, Speeds, audiences, speeds},
    timings::{Histogram, Percentiles, Series, Timings},
};

starling_proto::settings! {
    /// Browsers [report what visitors experience](rum.md). An empty table turns that on.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The edge adds the script to all pages. With `false`, pages must load `/.starling/rum.js` themselves.
        inject: bool = boolean().default(true),
        /// This share of the page views sends a beacon.
        sample_percent: u32 = percent().default(100),
        /// A node takes this many beacons a minute from one /24 (IPv6: /48), and ten times as many from one
        /// /16 (IPv6: /32).
        beacons_per_minute: u32 = number(1..=1_000_000).default(20),
    }
}
