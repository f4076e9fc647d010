//! `starling team sso`: the provider of single sign-on.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use starling_portable::text::printable;

use crate::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE,
    client::Body,
    get_and_print, items, read_file,
    show::{self, cell},
};

const PATH: &str = "/v1/sso";

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct SsoOptions {
    #[command(subcommand)]
    command: Option<SsoCommand>,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Debug, Subcommand)]
enum SsoCommand {
    /// Let people sign in at an OpenID Connect provider
    Set {
        /// The provider's issuer URL
        issuer: String,
        /// The id that the provider has given the dashboard
        #[arg(long, value_name = "ID")]
        client_id: String,
        /// The file with the client's secret, or - for standard input [default: keep the secret]
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Give a group a role, as in ops=admin or web=edit:shop,blog; repeat it for each group
        #[arg(long, required_unless_present = "address", value_name = "GROUP=ROLE[:SERVICES]", value_parser = parse_group)]
        group: Vec<Value>,
        /// Give a verified address or all of a domain a role, as in ann@example.org=admin or @example.org=view; repeat it for each
        #[arg(long, value_name = "ADDRESS=ROLE[:SERVICES]", value_parser = parse_address)]
        address: Vec<Value>,
        /// Ask for these scopes beside openid [default: email, profile, and groups if the provider lists it]
        #[arg(long, value_name = "SCOPE,…")]
        scopes: Option<String>,
        /// The claim that lists a person's groups
        #[arg(long, value_name = "NAME", default_value = "groups")]
        groups_claim: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Turn single sign-on off; people and their sessions stay
    Delete(ClientOptions),
}

pub(super) async fn run(options: SsoOptions) -> Result<u8, ClientError> {
    let (answer, client) = match options.command {
        None => return get_and_print(&options.client, PATH, describe).await,
        Some(SsoCommand::Delete(client)) => {
            (Client::new(&client)?.delete(PATH, APPLIED_TIMEOUT).await?, client)
        }
        Some(SsoCommand::Set {
            issuer,
            client_id,
            secret_file,
            group,
            address,
            scopes,
            groups_claim,
            client,
        }) => {
            let secret = secret_file.as_deref().map(read_file).transpose()?;
            let mut body = json!({
                "issuer": issuer,
                "client_id": client_id,
                "client_secret": secret.as_deref().map(str::trim),
                "groups_claim": groups_claim,
                "groups": group,
            });
            // A node of an earlier release refuses members that it does not know.
            if !address.is_empty() {
                body["addresses"] = address.into();
            }
            if let Some(scopes) = scopes {
                body["scopes"] = json!([scopes]);
            }
            (Client::new(&client)?.put(PATH, Body::json(&body), APPLIED_TIMEOUT).await?, client)
        }
    };
    show::print(&answer, client.json, describe);
    Ok(DONE)
}

fn parse_group(text: &str) -> Result<Value, &'static str> {
    parse_row("group", text).ok_or("write GROUP=ROLE, or GROUP=ROLE:SERVICE,SERVICE")
}

fn parse_address(text: &str) -> Result<Value, &'static str> {
    parse_row("address", text).ok_or("write ADDRESS=ROLE, or ADDRESS=ROLE:SERVICE,SERVICE")
}

/// The last `=` divides, since a group from LDAP has some in its name.
fn parse_row(key: &str, text: &str) -> Option<Value> {
    let (name, rights) = text.rsplit_once('=')?;
    Some(match rights.split_once(':') {
        Some((role, services)) => {
            json!({ key: name, "role": role, "services": Vec::from_iter(services.split(',')) })
        }
        None => json!({ key: name, "role": rights }),
    })
}

fn describe(answer: Value) -> String {
    let provider = &answer["provider"];
    let mut lines = vec![match provider["issuer"].as_str() {
        Some(issuer) => format!("people sign in at {issuer}, by the client {}", cell(&provider["client_id"])),
        None => "single sign-on is off".to_owned(),
    }];
    for (list, key) in [("groups", "group"), ("addresses", "address")] {
        for row in items(&provider[list]) {
            let [name, role, services] = [key, "role", "services"].map(|key| cell(&row[key]));
            lines.push(format!("  {name}: {role} for {services}"));
        }
    }
    if provider["scopes"].is_array() {
        lines.push(format!("scopes: {}", cell(&provider["scopes"])));
    }
    lines.extend(answer["redirect_uri"].as_str().map(|uri| format!("redirect URI: {uri}")));
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
