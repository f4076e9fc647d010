//! `starling`: one node, or a command to one.

use std::process::ExitCode;

use clap::Parser;
use starling::cli::{self, Cli};
use starling_allocator as _;

fn main() -> ExitCode {
    cli::run(Cli::parse().command)
}
