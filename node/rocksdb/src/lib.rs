//! What all users of RocksDB share. A crate that depends on this one finds the static library ready; see `build.rs`.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod formats;
pub mod synced;
