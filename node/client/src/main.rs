//! `starling`: the commands for a mesh, without a node.

#[cfg(all(windows, target_env = "gnu"))]
mod random;

use std::process::ExitCode;

fn main() -> ExitCode {
    starling_commands::small::main(concat!(env!("CARGO_PKG_VERSION"), " (", env!("STARLING_BUILT_FROM"), ")"))
}
