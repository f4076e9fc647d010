//! Readers drive the fills of bodies that can be fetched by range.
//!
//! A block is a slice of the store. Whatever a reader lacks is a gap: bytes that nobody has asked for, another node's shard,
//! an evicted or damaged slice, or the rest of a broken fill.
//!
//! - [`joining`] says which bodies these are.
//! - [`reader`] looks ahead for gaps, as far as [`pace`] says. It lets a response in progress fill them, or else asks [`fetch`].
//! - [`fetch`] asks upstream for whole blocks, and checks that they are of the same version. [`patience`] says when it is repeated.
//! - [`pump`] writes what readers have claimed of a response, and closes it when they no longer need it. It writes any other body whole.

pub mod fetch;
mod files;
pub mod joining;
pub mod pace;
mod patience;
pub mod pump;
pub mod reader;
