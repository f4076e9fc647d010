#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod columns;
mod common;
mod container;
mod json;
mod names;
mod reader;
mod record;
mod template;
#[cfg(test)]
mod tests;

pub use self::{
    names::Field,
    reader::Reader,
    record::{Record, Skip, UNKNOWN},
    template::Template,
};
