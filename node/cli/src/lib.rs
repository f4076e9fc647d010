#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access_logs;
mod analytics;
mod apply;
mod audit;
mod backup;
mod blackhole;
mod certificates;
mod check;
mod client;
mod cluster;
mod compare;
mod deploy;
mod dns;
mod doctor;
mod entry;
mod events;
mod functions;
mod groups;
mod import;
mod input;
mod invites;
mod join;
mod lists;
mod login;
mod logs;
mod manual;
mod peers;
mod plan;
mod purge;
mod push;
mod receipts;
mod records;
mod regions;
mod requests;
mod restore;
mod routes;
mod rules;
mod services;
mod settings;
mod show;
mod sign;
mod staged;
mod team;
#[cfg(test)]
mod tests;
mod tokens;
mod verbs;
mod verdict;
mod waf;
mod warm;
mod watch;
mod why;
mod zones;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use starling_app::{app, config};
use starling_base::{
    listen,
    output::{causes, complain, is_output_lost, print_line},
};

use self::{
    check::check,
    client::{Client, ClientError, escape},
};

pub use self::{
    analytics::{RumOptions, StatsOptions, TopOptions},
    apply::ApplyOptions,
    audit::AuditOptions,
    backup::BackupOptions,
    blackhole::BlackholeOptions,
    certificates::{CertificatesCommand, CertificatesOptions},
    cluster::{AdmitOptions, ClusterCommand, Expiry, InitOptions},
    doctor::DoctorOptions,
    entry::main,
    events::log_to_stderr,
    functions::{FunctionsCommand, FunctionsOptions},
    import::ImportCommand,
    invites::{InviteOptions, InvitesCommand, InvitesOptions},
    join::{CreateOptions, JoinOptions, MachineOptions},
    lists::{ListsCommand, ListsOptions},
    logs::LogsOptions,
    peers::{PeersCommand, PeersOptions},
    plan::PlanCommand,
    purge::{PurgeOptions, ReceiptWait, ReceiptsOptions, WaitFor},
    push::PushOptions,
    regions::{RegionsCommand, RegionsOptions},
    restore::RestoreOptions,
    routes::{DrainOptions, RoutesOptions, UndrainOptions},
    rules::{RulesCommand, RulesOptions},
    services::{ServicesCommand, ServicesOptions},
    sign::SignOptions,
    staged::StageOptions,
    tokens::{TokensCommand, TokensOptions},
    waf::WafOptions,
    warm::WarmOptions,
    watch::WatchOptions,
    why::{TrialOptions, WhyOptions},
};
pub use starling_app::config::flags::{KeyOptions, NodeOptions};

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

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Check a node's file, a service or a part of either, and print a summary or every problem with its line
    Check {
        /// The file, or `-` for standard input
        file: PathBuf,
    },
}

#[derive(Args, Debug)]
pub struct ClientOptions {
    /// The node's admin API [default: that of `starling login`, or http://127.0.0.1:9000]
    #[arg(long, value_name = "URL", env = "STARLING_ADMIN")]
    pub admin: Option<String>,
    /// The bearer token, if the API requires one
    #[arg(long, value_name = "TOKEN", env = "STARLING_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// CA certificates to trust in addition to the system's
    #[arg(long, value_name = "FILE", env = "STARLING_CA_FILE")]
    pub ca_file: Option<PathBuf>,
    /// Print the node's answer as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling ring\n  starling ring https://example.org/style.css\n  starling ring 00112233445566778899aabbccddeeff"
)]
pub struct RingOptions {
    /// An object: its key (32 hexadecimal digits, as in Starling-Debug), or its URL
    #[arg(value_name = "KEY|URL")]
    pub object: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

const DONE: u8 = 0;
const FAILED: u8 = 1;
const TIMED_OUT: u8 = 3;
/// The allowance for the network, on top of the time that the node may take.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);
/// Each disk bounds its own threads, and one that hangs keeps them all. That must leave threads for the others.
const BLOCKING_THREADS_MAX: usize = 8_192;
/// Tokio wakes idle threads in turn, so with its default of ten seconds a trickle of work keeps all those of the last burst. Each
/// retains megabytes in the allocator.
const BLOCKING_IDLE_MAX: Duration = Duration::from_millis(300);
/// The wait for threads that still run after a node has stopped.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a command to its end.
///
/// No future leaves this function: the binary and its tests would each compile all that it awaits once more.
pub fn run(command: Command) -> ExitCode {
    // The result of a command, such as a new token, may exist nowhere but in its output.
    let is_node = matches!(command, Command::Node(_));
    match execute(command) {
        ExitCode::SUCCESS if !is_node && is_output_lost() => ExitCode::FAILURE,
        code => code,
    }
}

fn execute(command: Command) -> ExitCode {
    let code = match command {
        Command::Node(options) => return run_node(&options),
        Command::Version => {
            print_line(format_args!("starling {}", starling_app::VERSION));
            Ok(DONE)
        }
        Command::Config { command: ConfigCommand::Check { file } } => Ok(check(&file)),
        Command::Cluster { command: ClusterCommand::Init(options) } => Ok(cluster::run_init(&options)),
        Command::Cluster { command: ClusterCommand::Admit(options) } => Ok(cluster::run_admit(&options)),
        Command::Completions { shell } => {
            print_line(manual::completions(shell));
            Ok(DONE)
        }
        Command::Sign(options) => {
            Ok(sign::sign(&options).map(print_line).map_or_else(|error| rules::failed(&error), |()| DONE))
        }
        Command::Import { command } => Ok(import::run(&command, &Default::default())),
        Command::Functions(FunctionsOptions { command: Some(FunctionsCommand::Worker { .. }), .. }) => {
            Ok(functions::run_worker())
        }
        Command::Man { dir } => Ok(manual::write_pages(&dir)),
        command => return finish(ask(command)),
    };
    exit_code(code)
}

/// Runs a command that talks to a node.
fn finish(command: impl Future<Output = Result<u8, ClientError>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    exit_code(runtime.map_err(ClientError::Runtime).and_then(|runtime| {
        let code = runtime.block_on(command);
        // A read of ExaBGP's standard input may block for ever, so the runtime does not wait for it.
        runtime.shutdown_background();
        code.map(|code| if code == DONE && is_output_lost() { FAILED } else { code })
    }))
}

fn exit_code(code: Result<u8, ClientError>) -> ExitCode {
    ExitCode::from(code.unwrap_or_else(|error| {
        complain(format_args!("starling: {error}"));
        error.exit_code()
    }))
}

fn run_node(options: &NodeOptions) -> ExitCode {
    let sources = options.sources();
    let config = match config::load(&sources) {
        Ok(config) => config,
        Err(error) => {
            complain(error);
            return ExitCode::FAILURE;
        }
    };
    log_to_stderr(&config.log);
    for note in &config.notes {
        tracing::warn!("{note}");
    }
    listen::inherit(&[&config.front.http[..], &config.front.https].concat());
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(BLOCKING_IDLE_MAX)
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            complain(format_args!("starling: the runtime cannot start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let is_json = config.log.format == config::LogFormat::Json;
    let code = match app::run_on(&runtime, config, sources) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_json => {
            complain(serde_json::json!({ "level": "ERROR", "message": causes(&error) }));
            ExitCode::FAILURE
        }
        Err(error) => {
            complain(format_args!("starling: {}", causes(&error)));
            ExitCode::FAILURE
        }
    };
    // A thread that is blocked on a hung disk cannot be cancelled.
    runtime.shutdown_timeout(END_TIMEOUT);
    code
}

async fn ask(command: Command) -> Result<u8, ClientError> {
    match command {
        Command::Purge(options) => purge::purge(options).await,
        Command::Push(options) => push::run(options).await,
        Command::Receipts(options) => purge::receipts(options).await,
        Command::Why(options) => why::run(options).await,
        Command::Warm(options) => warm::run(options).await,
        Command::Status(options) => watch::get_and_print(&options, "/v1/status", show::status).await,
        Command::Ready(options) => {
            let is_ready = Client::new(&options)?.is_ready().await?;
            let text = if is_ready { "ready" } else { "not ready: the node is starting or draining" };
            show::print(&serde_json::json!({ "ready": is_ready }), options.json, |_| text.to_owned());
            Ok(if is_ready { DONE } else { FAILED })
        }
        Command::Doctor(options) => doctor::run(options).await,
        Command::Stats(options) => analytics::stats(options).await,
        Command::Top(options) => analytics::top(options).await,
        Command::Rum(options) => analytics::rum(options).await,
        Command::Steering(options) => watch::get_and_print(&options, "/v1/steering", show::steering).await,
        Command::Plan { command } => plan::run(command).await,
        Command::Peers(options) => peers::run(options).await,
        Command::Join(options) => Ok(join::join(options).await),
        Command::Cluster { command: ClusterCommand::Create(options) } => Ok(join::create(options).await),
        Command::Cluster { command: ClusterCommand::Invite(options) } => {
            invites::invite(options, Default::default()).await
        }
        Command::Cluster { command: ClusterCommand::Invites(options) } => invites::run(options).await,
        Command::Regions(options) => regions::run(options).await,
        Command::Backup(options) => backup::backup(options).await,
        Command::Restore(options) => restore::run(options, restore::Selection::default()).await,
        Command::Ring(options) => {
            let path = ring_path(options.object.as_deref());
            get_and_print(&options.client, &path, show::ring).await
        }
        Command::Logs(options) => logs::run(options).await,
        Command::Services(options) => services::run(options).await,
        Command::Apply(options) => apply::run(options).await,
        Command::Audit(options) => audit::run(options).await,
        Command::Rules(options) => rules::run(options, Default::default()).await,
        Command::Lists(options) => lists::run(options).await,
        Command::Functions(options) => functions::run(options).await,
        Command::Waf(options) => waf::run(options).await,
        Command::Tokens(options) => tokens::run(options).await,
        Command::Certificates(options) => certificates::run(options).await,
        Command::Routes(options) => routes::run(options).await,
        Command::Drain(options) => routes::drain(options).await,
        Command::Undrain(options) => routes::undrain(options).await,
        Command::Blackhole(options) => blackhole::run(options).await,
        Command::Reload(options) => {
            let answer = Client::of_one_node(&options)?
                .post("/v1/reload", &serde_json::json!({}), NETWORK_TIMEOUT)
                .await?;
            show::print(&answer, options.json, show::reloaded);
            Ok(DONE)
        }
        Command::Node(_)
        | Command::Cluster { .. }
        | Command::Config { .. }
        | Command::Version
        | Command::Sign(_)
        | Command::Import { .. }
        | Command::Completions { .. }
        | Command::Man { .. } => {
            unreachable!("these commands ask no node")
        }
    }
}

async fn get_and_print(
    options: &ClientOptions,
    path: &str,
    human: fn(&serde_json::Value) -> String,
) -> Result<u8, ClientError> {
    let answer = Client::new(options)?.get(path, NETWORK_TIMEOUT).await?;
    show::print(&answer, options.json, human);
    Ok(DONE)
}

/// Anything but a key is sent as a URL, which the node validates.
fn ring_path(object: Option<&str>) -> String {
    let is_key = |text: &str| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match object {
        None => "/v1/ring".to_owned(),
        Some(key) if is_key(key) => format!("/v1/ring?key={key}"),
        Some(url) => {
            let url = escape(url);
            format!("/v1/ring?url={url}")
        }
    }
}
