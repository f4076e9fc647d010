//! `starling team`: lets people in.

use std::time::Duration;

use clap::{Args, Subcommand, builder::PossibleValue};
use serde_json::json;
use starling_base::output::complain;
use starling_proto::settings::units::parse_duration;

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, get_and_print, show, tokens};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling team invite ann --role edit --service shop\n  starling team\n  starling team revoke ann\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub(super) struct TeamOptions {
    #[command(subcommand)]
    command: Option<TeamCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum TeamCommand {
    /// List the sessions and invitations
    List(ClientOptions),
    /// Print a link that signs a person in, once
    Invite {
        /// The person's name or email address, for the audit log
        name: String,
        /// What the person can do
        ///
        /// Each role includes those before it.
        #[arg(long, value_parser = roles())]
        role: String,
        /// Limit the role to these services [default: all]
        #[arg(long, value_delimiter = ',')]
        service: Option<Vec<String>>,
        /// End the session after this time [default: 30d]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        expires: Option<Duration>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// End a person's sessions and invitations, and wait until all nodes refuse them
    Revoke {
        /// The person
        name: String,
        /// End only this one
        #[arg(long, value_name = "NUMBER")]
        session: Option<u32>,
        #[command(flatten)]
        client: ClientOptions,
    },
}

fn roles() -> [PossibleValue; 4] {
    [
        PossibleValue::new("view").help("See traffic, logs and status"),
        PossibleValue::new("purge").help("Also purge"),
        PossibleValue::new("edit")
            .help("Also change and roll back services, push files and deploy functions"),
        PossibleValue::new("admin").help("Do everything, for all services, and invite others"),
    ]
}

pub(super) async fn run(options: TeamOptions) -> Result<u8, ClientError> {
    match options.command.unwrap_or(TeamCommand::List(options.client)) {
        TeamCommand::List(options) => get_and_print(&options, "/v1/team", show::team).await,
        TeamCommand::Invite { name, role, service, expires, client: options } => {
            let client = Client::new(&options)?;
            let ms = expires.map(|time| time.as_millis() as u64);
            let body = json!({ "name": name, "role": role, "services": service, "expires_in_ms": ms });
            let mut answer = client.post("/v1/team", &body, 2 * NETWORK_TIMEOUT).await?;
            if answer["url"].is_null() {
                complain("starling: note: `starling dashboard publish HOST` gives links a public host");
                answer["url"] = format!("{}/#/join?code={}", client.base, show::cell(&answer["code"])).into();
            }
            show::print_text(&answer, options.json, show::cell(&answer["url"]));
            complain(format_args!(
                "starling: the link works once, until {}",
                show::cell(&answer["expires_at"])
            ));
            Ok(DONE)
        }
        TeamCommand::Revoke { name, session, client } => {
            let query = session.map(|number| format!("?session={number}")).unwrap_or_default();
            let path = format!("/v1/team/{}{query}", escape(&name));
            Ok(tokens::report(&Client::new(&client)?.delete(&path, 2 * NETWORK_TIMEOUT).await?, client.json))
        }
    }
}
