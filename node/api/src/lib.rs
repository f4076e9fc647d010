#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod alerts;
pub mod analytics;
pub mod audit;
pub mod backup;
pub mod bfd;
pub mod bgp;
pub mod buckets;
pub mod certificates;
pub mod check;
pub mod connectors;
pub mod dns;
pub mod doctor;
pub mod error;
pub mod functions;
pub mod grant_format;
pub mod grants;
pub mod invites;
pub mod lists;
pub mod mesh;
pub mod outcomes;
pub mod plan;
pub mod preview;
pub mod purge;
pub mod records;
pub mod regions;
pub mod requests;
pub mod route_aliases;
pub mod routes;
pub mod rpki;
pub mod rules;
pub mod services;
pub mod settings;
pub mod shares;
pub mod status;
pub mod steering;
pub mod timeouts;
pub mod tokens;
pub mod usage;
pub mod waf;
pub mod warm;
pub mod why;

/// The field of a response that names the node's release.
pub const VERSION_FIELD: &str = "starling-version";

/// A literal of a `#[non_exhaustive]` struct of this crate, which other crates cannot write otherwise.
#[macro_export]
macro_rules! report {
    ($kind:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut report = <$kind as Default>::default();
        $(report.$field = $crate::report!(@value $field $($value)?);)*
        report
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
