#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod definition;
pub mod excerpt;
pub mod json;
pub mod list;
pub mod paths;
pub mod redirects;
pub mod site;
pub mod table;
pub mod tar;
pub mod urls;
pub mod waf;
