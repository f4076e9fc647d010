//! `starling team`: lets people in.

mod sso;

use std::time::Duration;

use clap::{Args, Subcommand, builder::PossibleValue};
use serde_json::{Value, json};
use starling_portable::output::{complain, print_line};
use starling_proto::settings::units::parse_duration;

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, client::query, escape,
    get_and_print, items, show, tokens,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling team invite ann --role edit --service shop\n  starling team\n  starling team set ann --service shop,blog\n  starling team revoke ann\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: some nodes may not have the change yet."
)]
pub struct TeamOptions {
    #[command(subcommand)]
    command: Option<TeamCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum TeamCommand {
    /// List the people and their sessions, and what removed people have left behind
    List(ClientOptions),
    /// Show a person's passkeys, and what the person has issued
    Show {
        /// The person
        name: String,
        #[command(flatten)]
        client: ClientOptions,
    },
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
        /// End the session, and a new person's access, after this time [default: only the session, after 30d]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        expires: Option<Duration>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Change a person's role, services or end of access, in all sessions
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Set {
        /// The person
        name: String,
        /// What the person can do
        #[arg(long, group = "change", value_parser = roles())]
        role: Option<String>,
        /// Limit the role to these services
        #[arg(long, group = "change", value_delimiter = ',')]
        service: Option<Vec<String>>,
        /// Give the role for all services
        #[arg(long, group = "change", conflicts_with = "service")]
        all_services: bool,
        /// End the person's access after this time
        #[arg(long, group = "change", value_name = "TIME", value_parser = parse_duration)]
        expires: Option<Duration>,
        /// Lift the end of the person's access
        #[arg(long, group = "change", conflicts_with = "expires")]
        never_expires: bool,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Take over something that a person has issued, so that it no longer depends on that person
    Keep {
        /// The person
        name: String,
        /// What it is
        #[arg(value_parser = ["token", "invitation", "invite", "machines", "person", "connector", "sso"])]
        kind: String,
        /// Its name, as `starling team show` has it
        item: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Show or set up single sign-on
    Sso(sso::SsoOptions),
    /// Remove a person, end or list what the person has issued, and wait for all nodes
    Revoke {
        /// The person
        name: String,
        /// End only this session
        #[arg(long, value_name = "NUMBER")]
        session: Option<u32>,
        /// Delete only this passkey
        #[arg(long, value_name = "ID", conflicts_with = "session")]
        passkey: Option<String>,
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
            let mut answer = client.post("/v1/team", &body, APPLIED_TIMEOUT).await?;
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
        TeamCommand::Show { name, client } => {
            let team = Client::new(&client)?.get("/v1/team", NETWORK_TIMEOUT).await?;
            let unknown = || {
                ClientError::Failed(format!("nobody is called {name:?}: `starling team` lists all people"))
            };
            let person = items(&team["people"]).find(|person| person["name"] == name).ok_or_else(unknown)?;
            show::print(person, client.json, show::person);
            Ok(DONE)
        }
        TeamCommand::Set { name, role, service, all_services, expires, never_expires, client } => {
            let body = json!({
                "role": role,
                "services": service,
                "all_services": all_services,
                "expires_in_ms": expires.map(|time| time.as_millis() as u64),
                "never_expires": never_expires,
            });
            let path = format!("/v1/team/{}/role", escape(&name));
            change(&client, &path, &body, format!("the access of {name} is changed")).await
        }
        TeamCommand::Keep { name, kind, item, client } => {
            let path = format!("/v1/team/{}/keep", escape(&name));
            let done = format!("{kind} {item} no longer depends on {name}");
            change(&client, &path, &json!({ "kind": kind, "name": item }), done).await
        }
        TeamCommand::Sso(options) => sso::run(options).await,
        TeamCommand::Revoke { name, session, passkey, client } => {
            let only = query([("session", session.map(|number| number.to_string())), ("passkey", passkey)]);
            let path = format!("/v1/team/{}?{only}", escape(&name));
            let answer = Client::new(&client)?.delete(&path, APPLIED_TIMEOUT).await?;
            let code = tokens::report(&answer, client.json);
            if !client.json {
                for line in show::removal(&answer) {
                    print_line(line);
                }
            }
            Ok(code)
        }
    }
}

async fn change(client: &ClientOptions, path: &str, body: &Value, done: String) -> Result<u8, ClientError> {
    let answer = Client::new(client)?.post(path, body, APPLIED_TIMEOUT).await?;
    show::print_text(&answer, client.json, done);
    Ok(tokens::report_doubts(&answer))
}
