//! The small client: a `starling` without the code of a node.

use std::{ffi::OsString, process::ExitCode, thread};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::{
    ClientError, ClientOptions, Program,
    command::{self as shared, block_on},
    invites::{self, InviteCommand},
    routes,
};

/// The commands that only the node's program can parse. Those that both parse refuse by themselves, as `rules test` does.
pub const OF_A_NODE: [&str; 15] = [
    "node",
    "join",
    "restart",
    "config",
    "import",
    "compare",
    "sign",
    "man",
    "filter",
    "cluster create",
    "cluster init",
    "cluster admit",
    "routes --bird",
    "routes --exabgp",
    "routes --config",
];

/// That of Linux and macOS. Windows gives the first thread an eighth of it.
const STACK_BYTES: usize = 8 << 20;

#[derive(Debug, Parser)]
#[command(
    name = "starling",
    bin_name = "starling",
    about = "The commands for a Starling mesh, without a node",
    after_help = "Try it:\n  starling login https://cdn.example.org\n  starling push ./public --service site\n  starling purge --all\n\nThe node's program, for Linux, also has node, join, restart, config, import, compare and sign.\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out."
)]
pub struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Shared(Box<shared::Command>),
    /// Show a node's announcements and their reasons
    Routes(ClientOptions),
    /// Invite machines to the mesh
    Cluster {
        #[command(subcommand)]
        command: InviteCommand,
    },
}

/// Parses the arguments of the process, and runs their command to its end. `version` names the release and its commit.
pub fn main(version: &'static str) -> ExitCode {
    let program = Program { version, parser: Cli::command };
    let started = thread::Builder::new().stack_size(STACK_BYTES).spawn(move || run(&program));
    let outcome = started
        .map_err(ClientError::Runtime)
        .and_then(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    shared::finish_printing(outcome)
}

fn run(program: &Program) -> Result<u8, ClientError> {
    let words = Vec::from_iter(std::env::args_os());
    if let Some(command) = of_a_node(words.get(1..).unwrap_or_default()) {
        return Err(ClientError::NeedsNode(command));
    }
    let parsed = program.parse(words).and_then(|matches| Cli::from_arg_matches(&matches));
    match parsed.unwrap_or_else(|error| error.exit()).command {
        Command::Shared(command) => shared::dispatch(*command, program),
        Command::Routes(options) => block_on(routes::show(options)),
        Command::Cluster { command } => block_on(invites::run(command)),
    }
}

fn of_a_node(arguments: &[OsString]) -> Option<&'static str> {
    let words =
        Vec::from_iter(arguments.iter().map(|word| word.to_string_lossy()).skip_while(|word| word == "help"));
    let (first, rest) = words.split_first()?;
    OF_A_NODE.into_iter().find(|command| match command.split_once(' ') {
        None => first == command,
        Some((noun, flag)) if flag.starts_with('-') => {
            first == noun && rest.iter().any(|word| word.split('=').next() == Some(flag))
        }
        Some((noun, verb)) => first == noun && rest.first().is_some_and(|word| word == verb),
    })
}
