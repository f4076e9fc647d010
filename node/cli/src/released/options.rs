//! The released options of the commands that have gained flags or subcommands since.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use starling_commands::{
    ClientOptions, ConditionalOptions,
    access_logs::Layout,
    input::Base,
    invites::{self, Expiry, InviteCommand, InvitesOptions},
    regions, restore, rules, services,
    staged::StageOptions,
    why::TrialOptions,
};
use starling_service::rules::ALL_PRESETS;

use crate::{
    check,
    cluster::{self, AdmitOptions, InitOptions},
    import,
    join::CreateOptions,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling services\n  starling services show shop\n  starling services set shop shop.toml\n  starling services set shop shop.toml --stage lon --for 10m\n  starling services history shop\n  starling services diff shop 3 5\n  starling services rollback shop\n  starling services delete shop\n\nExit codes: 0 done, 1 failed: nothing was changed, 2 usage, 3 timed out: it is not known whether the change is committed."
)]
pub struct ServicesOptions {
    #[command(subcommand)]
    pub command: Option<ServicesCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum ServicesCommand {
    /// Show one service, with its definition
    Show {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Create or change a service on all nodes, and check it by real requests
    Set {
        /// The name
        name: String,
        /// The service's keys as TOML or JSON, or a file with it among its `[[services]]`; `-` is standard input
        file: PathBuf,
        #[command(flatten)]
        staging: StageOptions,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// List the versions of a service, with their authors and times
    History {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Compare two versions; by default, show the staged change or else the last one
    Diff {
        /// The name
        name: String,
        /// The old version; 0 is the node's file
        from: Option<String>,
        /// The new version, or `staged` [default: the staged change, or else the current version]
        to: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Make an earlier definition the next version on all nodes
    Rollback {
        /// The name
        name: String,
        /// The version to return to [default: the previous one]
        #[arg(id = "number", value_name = "VERSION")]
        version: Option<u64>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Show the changes that are staged on one PoP, or were within a week
    Staged {
        /// Only the change of this service
        name: Option<String>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Bring a staged change to all PoPs now
    Promote {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// End a staged change, so that its PoP serves the current version again
    Abort {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Delete a service on all nodes; purge it first if its name will be reused
    Delete {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Undo all run-time changes of a service, so that each node serves what its file says
    Reset {
        /// The name
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

impl From<ServicesOptions> for services::ServicesOptions {
    fn from(ServicesOptions { command, client }: ServicesOptions) -> Self {
        Self { command: command.map(Into::into), client }
    }
}

impl From<ServicesCommand> for services::ServicesCommand {
    fn from(command: ServicesCommand) -> Self {
        match command {
            ServicesCommand::Show { name, client } => Self::Show { name, client },
            ServicesCommand::History { name, client } => Self::History { name, client },
            ServicesCommand::Staged { name, client } => Self::Staged { name, client },
            ServicesCommand::Promote { name, client } => Self::Promote { name, client },
            ServicesCommand::Abort { name, client } => Self::Abort { name, client },
            ServicesCommand::Diff { name, from, to, client } => Self::Diff { name, from, to, client },
            ServicesCommand::Set { name, file, staging, client } => {
                Self::Set { name, file, staging, options: unconditional(client) }
            }
            ServicesCommand::Rollback { name, version, client } => {
                Self::Rollback { name, version, options: unconditional(client) }
            }
            ServicesCommand::Delete { name, client } => Self::Delete { name, options: unconditional(client) },
            ServicesCommand::Reset { name, client } => Self::Reset { name, options: unconditional(client) },
        }
    }
}

fn unconditional(client: ClientOptions) -> ConditionalOptions {
    ConditionalOptions { client, if_match: None }
}

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling rules\n  starling rules explain https://example.org/admin/ --ip 192.0.2.7\n  starling rules test draft.toml access.log\n  starling rules set all-services.toml\n  starling rules preset wordpress"
)]
pub struct RulesOptions {
    #[command(subcommand)]
    pub command: Option<RulesCommand>,
    /// List only the rules of this service, and those for all
    #[arg(long)]
    pub service: Option<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// Show which rules match a request, and why; nothing is counted, and only authentication servers are contacted
    Explain {
        #[command(flatten)]
        request: TrialOptions,
        /// Use the rules in this file instead of a node's
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Also show the rules that do not match, when there are more than 30
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Replay access logs against a draft, and show what it would change
    Test {
        /// A node's file, the definition of one service, or only [[rules]]
        draft: PathBuf,
        /// Access logs of Starling, another server or a CDN, plain or gzipped
        #[arg(value_name = "LOG", default_value = "-")]
        logs: Vec<PathBuf>,
        /// The scheme and host of lines that have none, such as https://example.org
        #[arg(long, value_name = "URL")]
        base: Option<Base>,
        // With `--admin`, the lists come from that node.
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Replace the rules for all services, on all nodes
    Set {
        /// A file with [[rules]], or - for standard input
        file: PathBuf,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Return to the rules for all services that each node's file has
    Reset(ClientOptions),
    /// Print the rules of a preset
    Preset {
        #[arg(value_parser = clap::builder::PossibleValuesParser::new(ALL_PRESETS.iter().map(|preset| preset.name)))]
        name: String,
    },
}

impl From<RulesOptions> for rules::RulesOptions {
    fn from(RulesOptions { command, service, client }: RulesOptions) -> Self {
        Self { command: command.map(Into::into), service, client }
    }
}

impl From<RulesCommand> for rules::RulesCommand {
    fn from(command: RulesCommand) -> Self {
        match command {
            RulesCommand::Explain { request, config, all, client } => {
                Self::Explain { request, config, all, client }
            }
            RulesCommand::Preset { name } => Self::Preset { name },
            RulesCommand::Test { draft, logs, base, client } => {
                Self::Test { draft, logs, base, client, layout: Layout::default() }
            }
            RulesCommand::Set { file, client } => Self::Set { file, options: unconditional(client) },
            RulesCommand::Reset(client) => Self::Reset(unconditional(client)),
        }
    }
}

#[derive(Args, Debug)]
#[command(
    after_help = "Without --only, whatever the mesh has changed or deleted since the backup stays as it is, and so does a site that has releases. A restore can be repeated.\n\nExamples:\n  starling restore mesh.backup\n  starling restore mesh.backup --list\n  starling restore mesh.backup --only function/shop/api list/blocked key/shop/SESSIONS"
)]
pub struct RestoreOptions {
    /// A file from `starling backup`
    pub file: PathBuf,
    #[command(flatten)]
    pub client: ClientOptions,
}

impl From<RestoreOptions> for restore::RestoreOptions {
    fn from(RestoreOptions { file, client }: RestoreOptions) -> Self {
        Self { file, client, list: false, only: Vec::new() }
    }
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Make this machine the first node of a new cluster
    Create(CreateOptions),
    /// Print a token with which a machine joins the mesh
    Invite(InviteOptions),
    /// List the invites, or revoke one
    Invites(InvitesOptions),
    /// Create a cluster's keys: `cluster.key` signs tickets, and every node gets `cluster.pub` and `cluster.secret`
    Init(InitOptions),
    /// Sign a node's ticket
    Admit(AdmitOptions),
}

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling cluster invite\n  starling cluster invite --uses 2 --expires 10m\n  starling cluster invite --reusable --cache --expires 90d --address seed.example.org:7000"
)]
pub struct InviteOptions {
    /// The number of machines that the token admits [default: 1]
    #[arg(long, value_name = "N")]
    pub uses: Option<usize>,
    /// Admit any number of machines, as autoscaling needs
    #[arg(long, conflicts_with = "uses")]
    pub reusable: bool,
    /// The token's lifetime, such as 10m, or `never`
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub expires: Expiry,
    /// Machines connect to this address [default: that of a node with the cluster key] [repeatable]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Vec<String>,
    #[command(flatten)]
    pub client: ClientOptions,
}

impl From<ClusterCommand> for cluster::ClusterCommand {
    fn from(command: ClusterCommand) -> Self {
        match command {
            ClusterCommand::Create(options) => Self::Create(options),
            ClusterCommand::Invites(options) => Self::Invite(InviteCommand::Invites(options)),
            ClusterCommand::Init(options) => Self::Init(options),
            ClusterCommand::Admit(options) => Self::Admit(options),
            ClusterCommand::Invite(InviteOptions { uses, reusable, expires, address, client }) => {
                Self::Invite(InviteCommand::Invite(invites::InviteOptions {
                    uses,
                    reusable,
                    expires,
                    address,
                    client,
                    cache: false,
                }))
            }
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print the services for an nginx configuration, and report each line and each site on standard error
    #[command(
        after_help = "A line is translated, unnecessary or unsupported. The requests that reach an unsupported line go to --fallback.\nWithout one they get 503, and the command exits with 1.\n\nExample:\n  starling import nginx /etc/nginx/nginx.conf --fallback http://127.0.0.1:8080 > services.toml"
    )]
    Nginx {
        /// A whole configuration, or the servers of one site
        file: PathBuf,
    },
}

impl From<ImportCommand> for import::ImportCommand {
    fn from(ImportCommand::Nginx { file }: ImportCommand) -> Self {
        Self::Nginx { file, fallback: Vec::new(), listen: Vec::new(), cache: false, bucket: false }
    }
}

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling regions\n  starling regions retire ap\n  starling regions recover eu"
)]
pub struct RegionsOptions {
    #[command(subcommand)]
    pub command: Option<RegionsCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum RegionsCommand {
    /// Retire a region whose nodes are all stopped; its purges stay in effect
    Retire {
        /// The region's name
        region: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Form a new Raft group from the live nodes of a region; changes that only its absent voters had may be lost
    Recover {
        /// The region's name
        region: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

impl From<RegionsOptions> for regions::RegionsOptions {
    fn from(RegionsOptions { command, client }: RegionsOptions) -> Self {
        let command = command.map(|command| match command {
            RegionsCommand::Retire { region, client } => regions::RegionsCommand::Retire { region, client },
            RegionsCommand::Recover { region, client } => regions::RegionsCommand::Recover { region, client },
        });
        Self { command, client }
    }
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Check a node's file, a service or a part of either, and print a summary or every problem with its line
    Check {
        /// The file, or `-` for standard input
        file: PathBuf,
    },
}

impl From<ConfigCommand> for check::ConfigCommand {
    fn from(command: ConfigCommand) -> Self {
        let ConfigCommand::Check { file } = command;
        Self::Check { file: Some(file), host: false }
    }
}
