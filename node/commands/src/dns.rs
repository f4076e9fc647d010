//! `starling dns`.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use serde_json::json;
use starling_proto::traffic::Prefix;

use super::{
    Body, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, get_and_print,
    settings::{CHANGE_TIMEOUT, changed},
    show,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling dns enable cdn.example.org\n  starling dns why 198.51.100.7\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub struct DnsOptions {
    #[command(subcommand)]
    command: DnsCommand,
}

#[derive(Debug, Subcommand)]
enum DnsCommand {
    /// Make all nodes name servers of a zone, and print the records that delegate it
    Enable {
        /// The zone, such as cdn.example.org. All its names lead to the PoPs
        zone: String,
        /// Place clients by this MMDB file, which the mesh downloads or each node has in one of `node.shared_dirs`
        #[arg(long, value_name = "URL|PATH")]
        geoip: Option<String>,
        /// Listen on this port instead of 53
        #[arg(long)]
        port: Option<u16>,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Stop answering for a zone, on all nodes
    Disable {
        /// The zone
        zone: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Print the records that delegate each zone
    #[command(alias = "list")]
    Zones(ClientOptions),
    /// Say which PoP a client gets, and why
    Why {
        /// The client's address or subnet
        #[arg(value_parser = parse_subnet)]
        address: Prefix,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: DnsOptions) -> Result<u8, ClientError> {
    let path = |zone: &str| format!("/v1/dns/zones/{}", escape(zone));
    match options.command {
        DnsCommand::Zones(client) => get_and_print(&client, "/v1/dns/zones", show::settings::zones).await,
        DnsCommand::Enable { zone, geoip, port, client } => {
            let body = Body::json(&json!({ "geoip": geoip, "port": port }));
            let answer = Client::new(&client)?.put(&path(&zone), body, CHANGE_TIMEOUT).await?;
            Ok(changed(&answer, &client, show::settings::zone_change))
        }
        DnsCommand::Disable { zone, client } => {
            let answer = Client::new(&client)?.delete(&path(&zone), CHANGE_TIMEOUT).await?;
            Ok(changed(&answer, &client, show::settings::change))
        }
        DnsCommand::Why { address, client } => {
            let answer =
                Client::new(&client)?.get(&format!("/v1/dns/why?client={address}"), NETWORK_TIMEOUT).await?;
            show::print(&answer, client.json, show::dns_choice);
            Ok(DONE)
        }
    }
}

fn parse_subnet(text: &str) -> Result<Prefix, &'static str> {
    let address = text.parse::<IpAddr>().map(|address| address.to_canonical().into());
    address.or_else(|_| text.parse()).map_err(|_| "expected an IP address or a subnet")
}
