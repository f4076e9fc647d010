//! The requests of other nodes. They ask the same cache as clients do, behind an open gate.

pub mod fetch;
pub mod lookups;
pub mod work;
