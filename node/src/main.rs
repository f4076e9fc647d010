//! `starling`: one node, or a command to one.

use std::process::ExitCode;

use clap::Parser;
use starling::cli::{self, Cli};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::run(Cli::parse().command)
}
