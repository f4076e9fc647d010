#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod bandwidth;
pub mod challenge;
pub mod claims;
pub mod constants;
pub mod facts;
pub mod geo;
pub mod index;
pub mod language;
pub mod list;
pub mod mask;
pub mod password;
pub mod rate;
pub mod redirects;
pub mod search;
pub mod signature;
pub mod template;

/// A condition on a request or its response.
pub type Condition = language::Condition<facts::Fact>;
/// A value that is computed from a request or its response.
pub type Expression = language::Expression<facts::Fact>;
