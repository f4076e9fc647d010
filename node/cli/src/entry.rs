//! Parses the arguments of the process.

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use starling_app::restart::Inheritance;

use super::{
    command::{self, Cli},
    help, verbs,
};

/// Parses the arguments of the process, and runs their command to its end.
pub fn main() -> ExitCode {
    let mut words = Vec::from_iter(std::env::args_os());
    if words.get(1).is_some_and(|word| word == "connect") {
        // Huge pages would multiply the little memory that a connector needs, beginning with that of the parser.
        let _ = nix::sys::prctl::set_thp_disable(true);
    }

    let mut program = Cli::command();
    match words.get(1).and_then(|word| program.find_subcommand(word)) {
        Some(_) => verbs::translate(&program, &mut words),
        None => program = help::with_grouped_help(program),
    }

    let is_node = words.get(1).is_some_and(|word| word == "node");
    let matches = program.try_get_matches_from(words).unwrap_or_else(|error| {
        if is_node && let Ok(Some(inheritance)) = Inheritance::take() {
            inheritance.report_failure(error.to_string());
        }
        error.exit()
    });
    command::run(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command)
}
