//! `starling config check`.

use std::path::Path;

use clap::{Args, FromArgMatches};

use super::{DONE, FAILED, NodeOptions, show};
use crate::{
    config::{self, Sources},
    doctor::{self, Needs},
    output::{complain, print_line},
    text,
};

/// Reads a file as `starling node --config` would on this machine.
pub(super) fn check(file: &Path) -> u8 {
    let (sources, is_input) = (sources_of(file, &[]), file.as_os_str() == "-");
    let name = if is_input { "standard input".to_owned() } else { file.display().to_string() };
    let loaded = match is_input.then(|| text::read_or_input(file)) {
        None => config::load(&sources),
        Some(Ok(text)) => config::parse(&name, &text, &sources),
        Some(Err(error)) => {
            complain(format_args!("{name} cannot be read: {error}"));
            return FAILED;
        }
    };
    match loaded {
        Ok(config) => {
            let mut findings = Needs::of(&config).sizes(None);
            findings.extend(doctor::unreadable_files(&config, (!is_input).then_some(file)));
            let of_machine =
                findings.iter().map(|finding| format!("{}: {}", finding.problem, finding.remedy));
            for note in config.notes.iter().cloned().chain(of_machine) {
                complain(format_args!("{name}: note: {note}"));
            }
            print_line(format_args!("{name}: ok\n{}", show::config(&config)));
            DONE
        }
        Err(error) => {
            let count = error.problems.len();
            complain(format_args!("{error}\n{name}: {count} problem{}", if count == 1 { "" } else { "s" }));
            FAILED
        }
    }
}

/// The sources of a node that starts with this file, and with these variables beside those of this process.
pub(super) fn sources_of(file: &Path, variables: &[(&str, &str)]) -> Sources {
    let node =
        NodeOptions::augment_args(clap::Command::new("starling config check").args_override_self(true));
    // Some flags have variables of their own, which the parser would take only from the process.
    let flags =
        variables.iter().filter(|(name, _)| *name != "STARLING_CONFIG").filter_map(|(name, value)| {
            let flag =
                node.get_arguments().find(|flag| flag.get_env().is_some_and(|variable| variable == *name))?;
            Some(format!("--{}={value}", flag.get_long()?).into())
        });
    let mut arguments: Vec<std::ffi::OsString> = vec!["".into(), "--config".into(), file.into()];
    arguments.extend(flags);
    let options = NodeOptions::from_arg_matches(&node.get_matches_from(arguments));
    let mut sources = options.unwrap_or_else(|error| error.exit()).sources();
    sources.environment.extend(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    sources
}
