#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod apis;
mod forwarder;
mod progress;
mod queue;
mod sender;
mod settings;
mod signing;
mod verdict;

pub use self::{
    forwarder::{Forwarder, Parts},
    progress::KIND,
    settings::Target,
};
