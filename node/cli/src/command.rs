//! The commands of the node's program: those that need its code, beside those of `starling_commands`.

use std::{path::PathBuf, process::ExitCode};

use clap::{CommandFactory, Parser, Subcommand};
use starling_app::{VERSION, config::flags::NodeOptions};
use starling_commands::{
    ClientError, Program,
    command::{self as shared, block_on},
    functions::{FunctionsCommand, FunctionsOptions},
    invites,
};

use super::{check::ConfigCommand, cluster::ClusterCommand, *};

pub(crate) const PROGRAM: Program = Program { version: VERSION, parser: Cli::command };

#[derive(Debug, Parser)]
#[command(
    name = "starling",
    version = VERSION,
    about = "A CDN in one binary: an edge cache for HTTP, and the commands to run it",
    after_help = "Try it:\n  starling node --origin https://example.com\n  curl -i -H 'Host: example.com' http://127.0.0.1:8080/\n  starling purge --all\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out.",
    mut_subcommand("rules", drafts::with_presets)
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Shared(shared::Command),
    /// Run a node
    Node(Box<NodeOptions>),
    /// Make a signed URL or cookie
    Sign(sign::SignOptions),
    /// Translate the configuration of another server
    Import {
        #[command(subcommand)]
        command: import::ImportCommand,
    },
    /// Show a node's announcements and their reasons, or run the health-check sidecar for BIRD or ExaBGP
    Routes(sidecar::RoutesOptions),
    /// Replace this machine's node by a new process, while the old one finishes its downloads
    Restart(restart::RestartOptions),
    /// Make this machine a node of a mesh, with a token of `starling cluster invite`
    Join(join::JoinOptions),
    /// Create a cluster, and invite or admit machines
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Work with configuration files
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Write the man pages, one for each command
    #[command(hide = true)]
    Man {
        /// The output directory
        dir: PathBuf,
    },
    /// Send the GET and HEAD requests of access logs to your old server and to a node, and group the differences
    Compare(compare::CompareOptions),
    /// Load the kernel's packet filter for the node whose socket is standard input; systemd starts this helper
    #[command(hide = true)]
    Filter,
}

/// Runs a command to its end.
pub(crate) fn run(command: Command) -> ExitCode {
    match command {
        Command::Node(_) => shared::finish(dispatch(command)).into(),
        _ => shared::finish_printing(dispatch(command)),
    }
}

fn dispatch(command: Command) -> Result<u8, ClientError> {
    match command {
        Command::Shared(command) => dispatch_shared(command),
        Command::Node(options) => node::run(&options),
        Command::Sign(options) => sign::run(&options),
        Command::Import { command } => import::run(command),
        Command::Routes(options) => block_on(sidecar::run(options)),
        Command::Restart(options) => Ok(restart::run(&options)),
        Command::Join(options) => block_on(join::join(options)),
        Command::Cluster { command } => match command {
            ClusterCommand::Create(options) => block_on(join::create(options)),
            ClusterCommand::Invite(command) => block_on(invites::run(command)),
            ClusterCommand::Init(options) => cluster::run_init(&options),
            ClusterCommand::Admit(options) => cluster::run_admit(&options),
        },
        Command::Config { command } => Ok(check::run(command)),
        Command::Man { dir } => man_pages::write_pages(&dir),
        Command::Compare(options) => block_on(compare::run(options)),
        Command::Filter => node::serve_filter(),
    }
}

/// Some of these commands do more with the code of a node.
fn dispatch_shared(command: shared::Command) -> Result<u8, ClientError> {
    use shared::Command::{Doctor, Functions, Plan, Rules};

    match command {
        Doctor(options) => block_on(doctor::run(options)),
        Functions(FunctionsOptions { command: Some(FunctionsCommand::Dev(options)), .. }) => {
            block_on(dev::run(*options))
        }
        Functions(FunctionsOptions { command: Some(FunctionsCommand::Worker { .. }), .. }) => {
            node::run_worker()
        }
        Plan { command } => block_on(calculators::run(command)),
        Rules(options) => block_on(drafts::run(options)),
        other => shared::dispatch(other, &PROGRAM),
    }
}
