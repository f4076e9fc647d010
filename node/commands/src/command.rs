//! The commands that both programs have: their variants, their places in the help, and the functions that run them.

use std::{
    pin::{Pin, pin},
    process::ExitCode,
};

use clap::Subcommand;
use clap_complete::Shell;
use starling_portable::output::{complain, is_output_lost, print_line};

use super::*;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Purge cached objects, by URL, tag, host, prefix or all of a service
    Purge(purge::PurgeOptions),
    /// Show which nodes have applied a purge, or list the last purges of the mesh
    Receipts(purge::ReceiptsOptions),
    /// Show where a URL is cached, or why it is not and what changes that
    Why(why::WhyOptions),
    /// Release a directory on all nodes at once, with no origin; list releases, or roll back
    Push(push::PushOptions),
    /// Show a node's status: store, hit ratio, origins, mesh and Raft group
    Status(watch::WatchOptions),
    /// Succeed if a node is ready for clients, as its `/readyz` says; it needs no token
    Ready(ClientOptions),
    /// Check ports, clocks, limits, DNS, certificates and origins on all nodes, and give remedies
    Doctor(doctor::DoctorOptions),
    /// Show the traffic of the whole mesh over time, by service and PoP
    Stats(analytics::StatsOptions),
    /// Show the requests, bytes and storage of each service in a calendar month
    Usage(usage::UsageOptions),
    /// Show the most requested URLs, the most frequent misses and the last errors of the whole mesh
    Top(analytics::TopOptions),
    /// Show what the browsers of visitors have measured, by service, PoP, country and network
    Rum(analytics::RumOptions),
    /// Show how the visitors of each service are shared among several CDNs, and why
    Steering(watch::WatchOptions),
    /// Work out latency, hit ratio, PoPs, capacity and downtime, from a log, the analytics or stated numbers
    Plan {
        #[command(subcommand)]
        command: plan::PlanCommand,
    },
    /// List the nodes of the mesh, remove an absent one, or revoke a ticket
    Peers(peers::PeersOptions),
    /// List the regions, choose the one that orders changes, retire one, or recover its quorum
    Regions(regions::RegionsOptions),
    /// Show the ring of a node's PoP, and the owner of an object
    Ring(ring::RingOptions),
    /// Show the requests of all nodes as they end
    Logs(logs::LogsOptions),
    /// List or show services (the dashboard's sites) and their versions, or change them on all nodes or on one PoP first
    #[command(alias = "sites")]
    Services(services::ServicesOptions),
    /// Make the services of the mesh match the files of a directory
    Apply(apply::ApplyOptions),
    /// Show who purged or changed what, in the whole mesh
    Audit(audit::AuditOptions),
    /// List rules with their matches, explain or test them, or set those for all services
    Rules(rules::RulesOptions),
    /// Show the lists that rules read, or change them on all nodes
    Lists(lists::ListsOptions),
    /// Show the matches of the web application firewall, exclude its false alarms, or set its rules
    Waf(waf::WafOptions),
    /// List functions, run one on all nodes, or try one on this machine
    Functions(functions::FunctionsOptions),
    /// List the tokens of the admin API, or create and revoke them for all nodes
    Tokens(tokens::TokensOptions),
    /// List certificates, or upload and delete them on all nodes
    Certificates(certificates::CertificatesOptions),
    /// Write the services, tokens and certificates of the mesh, and on request its buckets, to a file
    Backup(backup::BackupOptions),
    /// Bring what a backup holds into a running mesh, list it, or undo a mistake with it
    Restore(restore::RestoreOptions),
    /// Fill the cache before clients come: from URLs, lists, sitemaps, buckets, or by popularity in access logs
    Warm(warm::WarmOptions),
    /// Move clients away from a node or its PoP through routes, DNS and `/readyz`; the node still serves any that
    /// arrive
    Drain(routes::DrainOptions),
    /// End a drain
    Undrain(routes::UndrainOptions),
    /// Ask the routers of all nodes to drop the traffic for an address of ours, or list and end such blackholes
    Blackhole(blackhole::BlackholeOptions),
    /// Reload a node's configuration and certificates, as SIGHUP does
    Reload(ClientOptions),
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
    /// Run a connector, which lets the mesh reach an origin that has no public address
    Connect(connect::ConnectOptions),
    /// List connectors and their state, or create and revoke their tokens
    Connectors(connectors::ConnectorsOptions),
    /// Deploy a project for Cloudflare Workers: its code, variables and assets as one version
    Deploy(deploy::DeployOptions),
    /// Serve DNS zones that send each client to its nearest PoP, and explain that choice
    Dns(dns::DnsOptions),
    /// Put the dashboard and the API on a host name
    Dashboard {
        #[command(subcommand)]
        command: dashboard::DashboardCommand,
    },
    /// Invite people to the dashboard and the API, list their sessions, and revoke them
    Team(team::TeamOptions),
    /// Show or change what a service and its editors may use
    Grants(grants::GrantsOptions),
    /// Accept an invitation, so that the other commands go to its mesh in your name
    Login(login::LoginOptions),
    /// End the session of `starling login`
    #[command(after_help = "Examples:\n  starling logout\n\nExit codes: 0 done, 1 failed, 2 usage.")]
    Logout,
    /// Show how full the mesh's records are, and the changes that lost to concurrent ones
    Records(records::RecordsOptions),
    /// Search the recent requests of all nodes, or list the slowest and the most failing URLs
    Requests(requests::RequestsOptions),
    /// Show or change what all nodes share: ACME, DNS, PoPs, GeoIP, alerts, mail, logs, metrics, recent requests, tracing and purge forwarding
    Settings(settings::SettingsOptions),
    /// List the alerts of the last day, or send a test to their recipients
    Alerts(alerts::AlertsOptions),
}

/// The subjects of `starling --help`, each with its commands. A program lists those that it has.
pub const GROUPS: [(&str, &str); 8] = [
    ("Site", "services apply rules lists waf certificates connectors connect sign"),
    ("Content", "purge receipts warm push deploy functions"),
    ("Diagnostic", "status doctor alerts why requests logs stats usage top rum ring ready"),
    ("Access", "dashboard team login logout tokens grants audit"),
    ("Mesh", "node cluster join peers regions settings config reload restart records backup restore"),
    ("Network", "dns routes drain undrain blackhole steering"),
    ("Migration", "import compare plan"),
    ("Other", "version completions"),
];

/// Reports the failure of a command, and gives its exit code.
pub fn finish(outcome: Result<u8, ClientError>) -> u8 {
    outcome.unwrap_or_else(|error| {
        // A message may quote another server.
        let lines = Vec::from_iter(error.to_string().split('\n').map(starling_portable::text::printable));
        complain(format_args!("starling: {}", lines.join("\n")));
        error.exit_code()
    })
}

/// The same for a command whose result, such as a new token, may exist nowhere but in its output.
pub fn finish_printing(outcome: Result<u8, ClientError>) -> ExitCode {
    let code = finish(outcome);
    ExitCode::from(if code == DONE && is_output_lost() { FAILED } else { code })
}

pub fn dispatch(command: Command, program: &Program) -> Result<u8, ClientError> {
    match command {
        Command::Purge(options) => block_on(purge::purge(options)),
        Command::Receipts(options) => block_on(purge::receipts(options)),
        Command::Why(options) => block_on(why::run(options)),
        Command::Push(options) => block_on(push::run(options)),
        Command::Status(options) => block_on(watch::get_and_print(&options, "/v1/status", show::status)),
        Command::Ready(options) => block_on(node::ready(options)),
        Command::Doctor(options) => block_on(doctor::run(options, None, program.version)),
        Command::Stats(options) => block_on(analytics::stats(options)),
        Command::Alerts(options) => block_on(alerts::run(options)),
        Command::Usage(options) => block_on(usage::run(options)),
        Command::Top(options) => block_on(analytics::top(options)),
        Command::Rum(options) => block_on(analytics::rum(options)),
        Command::Steering(options) => {
            block_on(watch::get_and_print(&options, "/v1/steering", show::steering))
        }
        Command::Plan { command } => block_on(plan::run(command)),
        Command::Peers(options) => block_on(peers::run(options)),
        Command::Regions(options) => block_on(regions::run(options)),
        Command::Ring(options) => block_on(ring::run(options)),
        Command::Logs(options) => block_on(logs::run(options)),
        Command::Services(options) => block_on(services::run(options)),
        Command::Apply(options) => block_on(apply::run(options)),
        Command::Audit(options) => block_on(audit::run(options)),
        Command::Rules(options) => block_on(rules::run(options)),
        Command::Lists(options) => block_on(lists::run(options)),
        Command::Waf(options) => block_on(waf::run(options)),
        Command::Functions(options) => block_on(functions::run(options)),
        Command::Tokens(options) => block_on(tokens::run(options)),
        Command::Certificates(options) => block_on(certificates::run(options)),
        Command::Backup(options) => block_on(backup::backup(options)),
        Command::Restore(options) => block_on(restore::run(options)),
        Command::Warm(options) => block_on(warm::run(options)),
        Command::Drain(options) => block_on(routes::drain(options)),
        Command::Undrain(options) => block_on(routes::undrain(options)),
        Command::Grants(options) => block_on(grants::run(options)),
        Command::Blackhole(options) => block_on(blackhole::run(options)),
        Command::Reload(options) => block_on(node::reload(options)),
        Command::Version => {
            print_line(format_args!("starling {}", program.version));
            Ok(DONE)
        }
        Command::Completions { shell } => {
            print_line(program.completions(shell));
            Ok(DONE)
        }
        Command::Connect(options) => block_on(connect::run(options)),
        Command::Connectors(options) => block_on(connectors::run(options)),
        Command::Deploy(options) => block_on(deploy::run(options)),
        Command::Dns(options) => block_on(dns::run(options)),
        Command::Dashboard { command } => block_on(dashboard::publish(command)),
        Command::Team(options) => block_on(team::run(options)),
        Command::Login(options) => block_on(login::login(options)),
        Command::Logout => block_on(login::logout()),
        Command::Records(options) => block_on(records::run(options)),
        Command::Requests(options) => block_on(requests::run(options)),
        Command::Settings(options) => block_on(settings::run(options)),
    }
}

/// Runs a command that needs a runtime, on this thread.
pub fn block_on(command: impl Future<Output = Result<u8, ClientError>>) -> Result<u8, ClientError> {
    // Through `dyn`, the scheduler is compiled once instead of once for each command.
    let command: Pin<&mut dyn Future<Output = _>> = pin!(command);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ClientError::Runtime)?;
    let code = runtime.block_on(command);
    // A read of ExaBGP's standard input may block for ever, so the runtime does not wait for it.
    runtime.shutdown_background();
    code
}
