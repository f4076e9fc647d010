#![doc = include_str!("../README.md")]

mod address_class;
mod authority;
mod backoff;
pub mod cache;
pub mod codec;
pub mod connector;
mod cow_map;
pub mod fence;
pub mod field_list;
pub mod group;
mod host_pattern;
pub mod http2;
pub mod http3;
mod key;
pub mod members;
mod node;
mod node_map;
pub mod pace;
pub mod places;
pub mod popularity;
pub mod priority;
pub mod problem;
pub mod purge;
pub mod ring;
pub mod roster;
pub mod session;
pub mod settings;
pub mod sim;
pub mod text;
pub mod ticket;
pub mod traffic;
mod url_parts;
pub mod wire;

pub use address_class::AddressClass;
pub use authority::Authority;
pub use backoff::Backoff;
pub use cow_map::CowMap;
pub use field_list::FieldList;
pub use host_pattern::HostPattern;
pub use key::Key;
pub use node::{NodeId, NodeIdError};
pub use node_map::NodeMap;
pub use url_parts::UrlParts;

/// Milliseconds since the Unix epoch, as read by the caller's clock.
pub type UnixMs = u64;
