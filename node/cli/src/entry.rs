//! Parses the arguments of the process.

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use starling_base::output::{complain, is_output_lost};

use super::{
    DONE, FAILED,
    command::{self, Cli},
    help, requests, verbs,
};

/// Parses the arguments of the process, and runs their command to its end.
pub fn main() -> ExitCode {
    let mut program = program();
    let mut words = Vec::from_iter(std::env::args_os());
    match words.get(1).and_then(|word| program.find_subcommand(word)) {
        Some(_) => verbs::translate(&program, &mut words),
        None => program = help::with_grouped_help(program),
    }

    let matches = program.get_matches_from(words);
    if let Some(("requests", options)) = matches.subcommand() {
        let options = FromArgMatches::from_arg_matches(options).unwrap_or_else(|error| error.exit());
        let code = command::block_on(requests::run(options)).unwrap_or_else(|error| {
            complain(format_args!("starling: {error}"));
            error.exit_code()
        });
        return ExitCode::from(if code == DONE && is_output_lost() { FAILED } else { code });
    }
    command::run(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command)
}

/// The description of all commands, for parsing, help, completions and man pages.
pub(super) fn program() -> clap::Command {
    Cli::command().subcommand(requests::RequestsOptions::command())
}
