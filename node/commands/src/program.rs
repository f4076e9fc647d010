//! Turns the arguments of a process into the command of one of the two programs.

use std::ffi::OsString;

use clap::ArgMatches;
use clap_complete::Shell;

use crate::{help, verbs};

pub struct Program {
    /// The release with its commit.
    pub version: &'static str,
    pub parser: fn() -> clap::Command,
}

impl Program {
    /// The first word is the name of the program.
    pub fn parse(&self, mut words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
        #[cfg(target_os = "linux")]
        if words.get(1).is_some_and(|word| word == "connect") {
            // Huge pages would multiply the little memory that a connector needs, beginning with that of the parser.
            let _ = nix::sys::prctl::set_thp_disable(true);
        }

        let mut parser = (self.parser)().version(self.version);
        match words.get(1).and_then(|word| parser.find_subcommand(word)) {
            Some(_) => verbs::translate(&parser, &mut words),
            None => parser = help::with_grouped_help(parser),
        }
        parser.try_get_matches_from(words)
    }

    pub fn completions(&self, shell: Shell) -> String {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut (self.parser)().version(self.version), "starling", &mut script);
        // `print_line` ends the line.
        String::from_utf8_lossy(&script).trim_end().to_owned()
    }
}
