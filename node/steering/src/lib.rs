#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod driver;
mod policy;
mod settings;
mod table;

pub use starling_api::steering::{Role, ScopeReport, ServiceReport, Share, SteeringReport};

pub use self::{
    driver::Driver,
    settings::{CdnSettings, Settings},
    table::Steering,
};
