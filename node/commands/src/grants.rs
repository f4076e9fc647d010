//! `starling grants`: what a service and its editors may use.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use starling_api::{
    grants::{Right, ServiceGrant},
    shares::Shares,
};
use starling_portable::text::{printable, size};
use starling_proto::settings::units::parse_bytes;

use super::{
    APPLIED_TIMEOUT, Body, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, get_and_print,
    show,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling grants show shop\n  starling grants add shop --domain '*.shop.example.org' --server 10.0.0.20:8080\n  starling grants share shop storage_bytes_max=20GiB\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub struct GrantsOptions {
    #[command(subcommand)]
    command: GrantsCommand,
}

#[derive(Debug, Subcommand)]
enum GrantsCommand {
    /// Show the grant of a service
    Show(Target),
    /// Let a service use further domains, servers or lists
    Add(Change),
    /// Take domains, servers or lists from a service
    Remove(Change),
    /// Limit what a service stores and delivers
    Share {
        #[command(flatten)]
        target: Target,
        /// A share, such as monthly_bytes_max=500GiB; `KEY=` returns to the default
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_share)]
        shares: Vec<(String, Option<u64>)>,
    },
}

#[derive(Args, Debug)]
struct Target {
    /// The service
    service: String,
    #[command(flatten)]
    client: ClientOptions,
}

#[derive(Args, Debug)]
struct Change {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    entries: Entries,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
struct Entries {
    /// A host that editors may add, or *.DOMAIN for all below it
    #[arg(long, value_delimiter = ',')]
    domain: Vec<String>,
    /// A server that the service may reach: HOST, HOST:PORT, *.DOMAIN or a network
    #[arg(long, value_delimiter = ',')]
    server: Vec<String>,
    /// A name that editors may use for `origin.host_header` and `origin.sni`
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    origin_host: Vec<String>,
    /// A list that the rules of editors may read
    #[arg(long, value_delimiter = ',')]
    list: Vec<String>,
}

pub(super) async fn run(options: GrantsOptions) -> Result<u8, ClientError> {
    match options.command {
        GrantsCommand::Show(target) => get_and_print(&target.client, &target.path(), describe).await,
        GrantsCommand::Add(change) => change.apply(|granted, named| Ok(granted | named)).await,
        GrantsCommand::Remove(change) => change.apply(remove).await,
        GrantsCommand::Share { target, shares } => {
            let mut all = json!(target.read().await?.shares);
            for (key, value) in shares {
                all[key] = json!(value);
            }
            target.write(&json!({ "shares": all })).await
        }
    }
}

type Names = BTreeSet<String>;

impl Change {
    async fn apply(self, combine: fn(&Names, &Names) -> Result<Names, String>) -> Result<u8, ClientError> {
        let grant = match self.target.read().await {
            // An editor can create a service only after it has a grant. The node warns that there is none yet.
            Err(ClientError::Refused { code, .. }) if code == "no-service" => ServiceGrant::default(),
            answer => answer?,
        };
        let Entries { domain, server, origin_host, list } = self.entries;
        let mut body = json!({});
        for (right, named) in Right::ALL.into_iter().zip([domain, server, origin_host, list]) {
            if !named.is_empty() {
                let entries = combine(grant.entries(right), &Names::from_iter(named));
                body[right.as_str()] = json!(entries.map_err(ClientError::Failed)?);
            }
        }
        self.target.write(&body).await
    }
}

impl Target {
    fn path(&self) -> String {
        format!("/v1/services/{}/grant", escape(&self.service))
    }

    async fn read(&self) -> Result<ServiceGrant, ClientError> {
        let client = Client::new(&self.client)?;
        client.parse(client.get(&self.path(), NETWORK_TIMEOUT).await?)
    }

    async fn write(&self, change: &Value) -> Result<u8, ClientError> {
        // The node commits the change, and then waits for all others.
        let answer =
            Client::new(&self.client)?.put(&self.path(), Body::json(change), APPLIED_TIMEOUT).await?;
        show::print(&answer, self.client.json, describe);
        Ok(DONE)
    }
}

/// A misspelt entry must not pass for a withdrawn one.
fn remove(granted: &Names, named: &Names) -> Result<Names, String> {
    match named.difference(granted).next() {
        Some(entry) => Err(format!("the grant has no {entry:?}; `starling grants show` lists its entries")),
        None => Ok(granted - named),
    }
}

fn parse_share(text: &str) -> Result<(String, Option<u64>), String> {
    let Some((key, value)) = text.split_once('=').filter(|(key, _)| Shares::KEYS.contains(key)) else {
        return Err(format!("write KEY=VALUE, with one of the keys {}", Shares::KEYS.join(", ")));
    };
    let value = match value {
        "" => None,
        _ if key.contains("bytes") => Some(parse_bytes(value)?),
        _ => Some(value.parse().map_err(|_| format!("{key} is a whole number"))?),
    };
    Ok((key.to_owned(), value))
}

fn describe(grant: ServiceGrant) -> String {
    let mut rows = Vec::from_iter(
        Right::ALL.map(|right| (right.as_str(), Vec::from_iter(grant.entries(right).clone()))),
    );
    rows.push(("claims", grant.claims.into_keys().collect()));
    let shares = json!(grant.shares);
    for key in Shares::KEYS {
        if let Some(value) = shares[key].as_u64() {
            rows.push((key, vec![if key.contains("bytes") { size(value) } else { value.to_string() }]));
        }
    }
    let lines = rows.iter().filter(|(_, entries)| !entries.is_empty());
    Vec::from_iter(lines.map(|(name, entries)| format!("{name:<22}{}", printable(&entries.join(", ")))))
        .join("\n")
}
