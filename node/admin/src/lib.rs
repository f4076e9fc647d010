//! The admin API, and the state behind it: services that change at run time, and analytics.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod admin;
pub mod analytics;
pub mod services;
