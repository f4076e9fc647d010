//! The released command line, for programs that parse or build commands themselves. Its types cannot gain variants or fields,
//! so each converts into its successor, and the binary uses none of them.

mod options;
mod purge;

use std::{net::IpAddr, path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand};
use clap_complete::Shell;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_admin::admin::{ApiError, request_of};
use starling_app::config::flags::NodeOptions;
use starling_base::handler::Request;
use starling_commands::command::Command as Shared;
// These are as they were released, so the binary shares them. One that must grow gets a successor.
pub use starling_commands::{
    analytics::{RumOptions, StatsOptions, TopOptions},
    apply::ApplyOptions,
    audit::AuditOptions,
    backup::BackupOptions,
    blackhole::BlackholeOptions,
    certificates::{CertificatesCommand, CertificatesOptions},
    client::ClientOptions,
    doctor::DoctorOptions,
    functions::{FunctionsCommand, FunctionsOptions},
    invites::{Expiry, InvitesCommand, InvitesOptions},
    lists::{ListsCommand, ListsOptions},
    logs::LogsOptions,
    peers::{PeersCommand, PeersOptions},
    plan::PlanCommand,
    purge::{ReceiptWait, ReceiptsOptions, WaitFor},
    push::PushOptions,
    ring::RingOptions,
    routes::{DrainOptions, UndrainOptions},
    staged::StageOptions,
    tokens::{TokensCommand, TokensOptions},
    waf::WafOptions,
    warm::WarmOptions,
    watch::WatchOptions,
    why::{TrialOptions, WhyOptions},
};

pub use self::options::{
    ClusterCommand, ConfigCommand, ImportCommand, InviteOptions, RegionsCommand, RegionsOptions,
    RestoreOptions, RulesCommand, RulesOptions, ServicesCommand, ServicesOptions,
};
pub use self::purge::PurgeOptions;
use crate::command;
// So are these.
pub use crate::{
    cluster::{AdmitOptions, InitOptions},
    entry::main,
    join::{CreateOptions, JoinOptions, MachineOptions},
    node::log_to_stderr,
    sidecar::RoutesOptions,
    sign::SignOptions,
};

#[derive(Debug, Parser)]
#[command(
    name = "starling",
    version = starling_app::VERSION,
    about = "A CDN in one binary: an edge cache for HTTP, and the commands to run it",
    after_help = "Try it:\n  starling node --origin https://example.com\n  curl -i -H 'Host: example.com' http://127.0.0.1:8080/\n  starling purge --all\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node
    Node(Box<NodeOptions>),
    /// Purge cached objects, by URL, tag, host, prefix or all of a service
    Purge(PurgeOptions),
    /// Show which nodes have applied a purge, or list the last purges of the mesh
    Receipts(ReceiptsOptions),
    /// Show where a URL is cached, or why it is not and what changes that
    Why(WhyOptions),
    /// Release a directory on all nodes at once, with no origin; list releases, or roll back
    Push(PushOptions),
    /// Show a node's status: store, hit ratio, origins, mesh and Raft group
    Status(WatchOptions),
    /// Succeed if a node is ready for clients, as its `/readyz` says; it needs no token
    Ready(ClientOptions),
    /// Check ports, clocks, limits, DNS, certificates and origins on all nodes, and give remedies
    Doctor(DoctorOptions),
    /// Show the traffic of the whole mesh over time, by service and PoP
    Stats(StatsOptions),
    /// Show the most requested URLs, the most frequent misses and the last errors of the whole mesh
    Top(TopOptions),
    /// Show what the browsers of visitors have measured, by service, PoP, country and network
    Rum(RumOptions),
    /// Show how the visitors of each service are shared among several CDNs, and why
    Steering(WatchOptions),
    /// Work out latency, hit ratio, PoPs, capacity and downtime, from a log, the analytics or stated numbers
    Plan {
        #[command(subcommand)]
        command: PlanCommand,
    },
    /// List the nodes of the mesh, remove an absent one, or revoke a ticket
    Peers(PeersOptions),
    /// List the regions, retire one, or recover one that has lost its quorum
    Regions(RegionsOptions),
    /// Show the ring of a node's PoP, and the owner of an object
    Ring(RingOptions),
    /// Show the requests of all nodes as they end
    Logs(LogsOptions),
    /// List or show services and their versions, or change them on all nodes or on one PoP first
    Services(ServicesOptions),
    /// Make the services of the mesh match the files of a directory
    Apply(ApplyOptions),
    /// Show who purged or changed what, in the whole mesh
    Audit(AuditOptions),
    /// List rules with their matches, explain or test them, or set those for all services
    Rules(RulesOptions),
    /// Show the lists that rules read, or change them on all nodes
    Lists(ListsOptions),
    /// Show the matches of the web application firewall, exclude its false alarms, or set its rules
    Waf(WafOptions),
    /// List functions, run one on all nodes, or try one on this machine
    Functions(FunctionsOptions),
    /// Make a signed URL or cookie
    Sign(SignOptions),
    /// Translate the configuration of another server
    Import {
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// List the tokens of the admin API, or create and revoke them for all nodes
    Tokens(TokensOptions),
    /// List certificates, or upload and delete them on all nodes
    Certificates(CertificatesOptions),
    /// Write the services, tokens and certificates of the mesh, and on request its buckets, to a file
    Backup(BackupOptions),
    /// Bring what a backup holds into a running mesh, list it, or undo a mistake with it
    Restore(RestoreOptions),
    /// Fill the cache before clients come: from URLs, lists, sitemaps, buckets, or by popularity in access logs
    Warm(WarmOptions),
    /// Show a node's announcements and their reasons, or run the health-check sidecar for BIRD or ExaBGP
    Routes(RoutesOptions),
    /// Move clients away from a node or its PoP through routes, DNS and `/readyz`; the node still serves any that
    /// arrive
    Drain(DrainOptions),
    /// End a drain
    Undrain(UndrainOptions),
    /// Ask the routers of all nodes to drop the traffic for an address of ours, or list and end such blackholes
    Blackhole(BlackholeOptions),
    /// Reload a node's configuration and certificates, as SIGHUP does
    Reload(ClientOptions),
    /// Make this machine a node of a mesh, with a token of `starling cluster invite`
    Join(JoinOptions),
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
    /// Print the version and its commit
    Version,
    /// Print a shell completion script
    #[command(
        after_help = "Examples:\n  starling completions bash > /etc/bash_completion.d/starling\n  starling completions zsh > /usr/local/share/zsh/site-functions/_starling\n  starling completions fish > ~/.config/fish/completions/starling.fish"
    )]
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Write the man pages, one for each command
    #[command(hide = true)]
    Man {
        /// The output directory
        dir: PathBuf,
    },
}

/// Runs a command to its end.
pub fn run(command: Command) -> ExitCode {
    command::run(command.into())
}

impl From<Command> for command::Command {
    fn from(command: Command) -> Self {
        match command {
            Command::Node(options) => Self::Node(options),
            Command::Purge(options) => Self::Shared(Shared::Purge(options.into())),
            Command::Receipts(options) => Self::Shared(Shared::Receipts(options)),
            Command::Why(options) => Self::Shared(Shared::Why(options)),
            Command::Push(options) => Self::Shared(Shared::Push(options)),
            Command::Status(options) => Self::Shared(Shared::Status(options)),
            Command::Ready(options) => Self::Shared(Shared::Ready(options)),
            Command::Doctor(options) => Self::Shared(Shared::Doctor(options)),
            Command::Stats(options) => Self::Shared(Shared::Stats(options)),
            Command::Top(options) => Self::Shared(Shared::Top(options)),
            Command::Rum(options) => Self::Shared(Shared::Rum(options)),
            Command::Steering(options) => Self::Shared(Shared::Steering(options)),
            Command::Plan { command } => Self::Shared(Shared::Plan { command }),
            Command::Peers(options) => Self::Shared(Shared::Peers(options)),
            Command::Regions(options) => Self::Shared(Shared::Regions(options.into())),
            Command::Ring(options) => Self::Shared(Shared::Ring(options)),
            Command::Logs(options) => Self::Shared(Shared::Logs(options)),
            Command::Services(options) => Self::Shared(Shared::Services(options.into())),
            Command::Apply(options) => Self::Shared(Shared::Apply(options)),
            Command::Audit(options) => Self::Shared(Shared::Audit(options)),
            Command::Rules(options) => Self::Shared(Shared::Rules(options.into())),
            Command::Lists(options) => Self::Shared(Shared::Lists(options)),
            Command::Waf(options) => Self::Shared(Shared::Waf(options)),
            Command::Functions(options) => Self::Shared(Shared::Functions(options)),
            Command::Sign(options) => Self::Sign(options),
            Command::Import { command } => Self::Import { command: command.into() },
            Command::Tokens(options) => Self::Shared(Shared::Tokens(options)),
            Command::Certificates(options) => Self::Shared(Shared::Certificates(options)),
            Command::Backup(options) => Self::Shared(Shared::Backup(options)),
            Command::Restore(options) => Self::Shared(Shared::Restore(options.into())),
            Command::Warm(options) => Self::Shared(Shared::Warm(options)),
            Command::Routes(options) => Self::Routes(options),
            Command::Drain(options) => Self::Shared(Shared::Drain(options)),
            Command::Undrain(options) => Self::Shared(Shared::Undrain(options)),
            Command::Blackhole(options) => Self::Shared(Shared::Blackhole(options)),
            Command::Reload(options) => Self::Shared(Shared::Reload(options)),
            Command::Join(options) => Self::Join(options),
            Command::Cluster { command } => Self::Cluster { command: command.into() },
            Command::Config { command } => Self::Config { command: command.into() },
            Command::Version => Self::Shared(Shared::Version),
            Command::Completions { shell } => Self::Shared(Shared::Completions { shell }),
            Command::Man { dir } => Self::Man { dir },
        }
    }
}

/// A request that is not sent.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// `https://host/path?query`.
    pub url: String,
    /// The default is GET.
    pub method: Option<String>,
    /// Each is `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The client's address. The default is 203.0.113.1.
    pub ip: Option<IpAddr>,
}

impl TrialRequest {
    pub fn build(&self) -> Result<Request, ApiError> {
        let Self { url, method, headers, ip } = self.clone();
        request_of(&starling_api::why::TrialRequest { url, method, headers, ip })
    }
}

impl From<TrialOptions> for TrialRequest {
    fn from(TrialOptions { url, method, headers, ip }: TrialOptions) -> Self {
        Self { url, method, headers, ip }
    }
}
