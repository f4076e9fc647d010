//! Parses the arguments of the process.

use std::process::ExitCode;

use clap::FromArgMatches;
use starling_app::restart::Inheritance;

use super::command::{self, Cli, PROGRAM};

/// Parses the arguments of the process, and runs their command to its end.
pub fn main() -> ExitCode {
    let words = Vec::from_iter(std::env::args_os());
    let is_node = words.get(1).is_some_and(|word| word == "node");
    let matches = PROGRAM.parse(words).unwrap_or_else(|error| {
        if is_node && let Ok(Some(inheritance)) = Inheritance::take() {
            inheritance.report_failure(error.to_string());
        }
        error.exit()
    });
    command::run(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command)
}
