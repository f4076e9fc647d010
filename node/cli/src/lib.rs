#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod calculators;
mod check;
mod cluster;
mod command;
mod compare;
mod dev;
mod doctor;
mod drafts;
mod entry;
mod host;
mod import;
mod join;
mod man_pages;
mod node;
pub mod released;
mod restart;
mod sidecar;
mod sign;
#[cfg(test)]
mod tests;

pub use self::entry::main;
