//! `starling cluster invite` and `starling cluster invites`.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use starling_api::invites::NewInvite;
use starling_portable::output::complain;
use starling_proto::{UnixMs, settings::units::parse_duration};
use tokio::time::{Instant, sleep};

use super::{APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, escape, get_and_print, show};

/// A mesh that has just started needs a moment to elect its leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub enum InviteCommand {
    /// Print a token with which a machine joins the mesh
    Invite(InviteOptions),
    /// List the invites, or revoke one
    Invites(InvitesOptions),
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
    /// Admit every machine as a pure cache, which has no vote and no promised copy, and may go away at any time
    #[arg(long)]
    pub cache: bool,
}

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct InvitesOptions {
    #[command(subcommand)]
    pub command: Option<InvitesCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum InvitesCommand {
    /// Revoke an invite; machines that have joined stay
    Revoke {
        /// The invite's id
        id: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub async fn run(command: InviteCommand) -> Result<u8, ClientError> {
    match command {
        InviteCommand::Invite(options) => invite(options).await,
        InviteCommand::Invites(options) => list_or_revoke(options).await,
    }
}

async fn invite(options: InviteOptions) -> Result<u8, ClientError> {
    let InviteOptions { uses, reusable, expires, address, client, cache } = options;
    let body =
        json!(NewInvite { uses, reusable, lifetime_ms: Some(expires.from(0)), addresses: address, cache });
    let api = Client::new(&client)?;
    let deadline = Instant::now() + LEADER_TIMEOUT;
    let answer = loop {
        match api.post("/v1/invites", &body, APPLIED_TIMEOUT).await {
            Err(ClientError::Refused { code, .. }) if code == "no-quorum" && Instant::now() < deadline => {
                sleep(Duration::from_millis(250)).await;
            }
            answer => break answer?,
        }
    };
    // The token stands alone, so that a script can capture it.
    show::print_text(&answer, client.json, answer["token"].as_str().unwrap_or_default().to_owned());
    if !client.json {
        complain(show::read(&answer, show::invite));
    }
    Ok(DONE)
}

async fn list_or_revoke(options: InvitesOptions) -> Result<u8, ClientError> {
    let Some(InvitesCommand::Revoke { id, client }) = options.command else {
        return get_and_print(&options.client, "/v1/invites", show::invites).await;
    };
    let answer =
        Client::new(&client)?.delete(&format!("/v1/invites/{}", escape(&id)), APPLIED_TIMEOUT).await?;
    show::print_text(&answer, client.json, format!("the invite {id} is revoked"));
    Ok(DONE)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    After(Duration),
    Never,
}

impl std::str::FromStr for Expiry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "never" => Ok(Self::Never),
            time => match parse_duration(time) {
                Ok(Duration::ZERO) => Err("the lifetime must be above zero".to_owned()),
                Ok(time) => Ok(Self::After(time)),
                Err(_) => Err(format!("`{time}` is not a time such as `365d` or `12h`, nor `never`")),
            },
        }
    }
}

impl Expiry {
    pub fn from(self, now: UnixMs) -> UnixMs {
        match self {
            Self::After(time) => now.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            Self::Never => u64::MAX,
        }
    }
}
