#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod acme;
pub mod app;
mod certificates;
pub mod config;
mod congestion;
pub mod doctor;
mod health;
pub mod join;
pub mod mesh;
mod process;
pub mod routing;
mod status;
mod warm;

pub use starling_admin::{admin, analytics, audit, invites, lists, services};
pub use starling_anycast as anycast;
pub use starling_base::{
    access_log, channels, clock, identity, listen, metrics, output, pem, records, secret, text, tokens,
    tracer, trust,
};
pub use starling_bucket as bucket;
pub use starling_cluster::{gossip, purges, region, roster};
pub use starling_edge as edge;
pub use starling_forward as forward;
pub use starling_front as front;
pub use starling_functions as functions;
pub use starling_link as link;
pub use starling_origin as origin;
pub use starling_prefetch as prefetch;
pub use starling_relay as relay;
pub use starling_rocksdb::formats;
pub use starling_steering as steering;
pub use starling_store as store;
pub use starling_telemetry as telemetry;

/// The commit from which this crate was built, or `unknown`.
pub const COMMIT: &str = env!("STARLING_BUILT_FROM");
/// The release with its commit, such as `0.3.0 (0123456789ab)`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("STARLING_BUILT_FROM"), ")");
