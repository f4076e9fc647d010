#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod driver;
mod policy;
mod settings;
mod table;

pub use self::{
    driver::Driver,
    policy::{Role, Share},
    settings::{CdnSettings, Settings},
    table::{ScopeReport, ServiceReport, Steering, SteeringReport},
};
