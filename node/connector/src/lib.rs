#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod hub;

pub use hub::{Absence, Hub, Parts, Presence, Report};
pub use starling_agent::{
    registration::{CONNECTORS_MAX, Registration, Token, TokenError},
    wire::{Instance, PROTOCOL},
};
pub use starling_origin::connector::{LEVEL, is_name};
