//! `starling dns`.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use starling_proto::traffic::Prefix;

use super::{
    Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, show, why::unless_earlier_release, zones,
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling dns enable cdn.example.org\n  starling dns why 198.51.100.7\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub(super) struct DnsOptions {
    #[command(subcommand)]
    command: DnsCommand,
}

#[derive(Debug, Subcommand)]
enum DnsCommand {
    #[command(flatten)]
    Zones(zones::ZonesCommand),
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
    match options.command {
        DnsCommand::Zones(command) => zones::run(command).await,
        DnsCommand::Why { address, client } => {
            let answer =
                Client::new(&client)?.get(&format!("/v1/dns/why?client={address}"), NETWORK_TIMEOUT).await;
            show::print(&answer.map_err(unless_earlier_release)?, client.json, show::dns_choice);
            Ok(DONE)
        }
    }
}

fn parse_subnet(text: &str) -> Result<Prefix, &'static str> {
    let address = text.parse::<IpAddr>().map(|address| address.to_canonical().into());
    address.or_else(|_| text.parse()).map_err(|_| "expected an IP address or a subnet")
}
