//! The subcommands of `starling dns` that turn zones on and off.

use clap::Subcommand;
use serde_json::json;

use super::{
    Body, Client, ClientError, ClientOptions, escape, get_and_print,
    settings::{CHANGE_TIMEOUT, changed},
    show,
};

#[derive(Debug, Subcommand)]
pub(super) enum ZonesCommand {
    /// Make all nodes name servers of a zone, and print the records that delegate it
    Enable {
        /// The zone, such as cdn.example.org. All its names lead to the PoPs
        zone: String,
        /// Place clients by this MMDB file, which each node downloads or has in one of `node.shared_dirs`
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
}

pub(super) async fn run(command: ZonesCommand) -> Result<u8, ClientError> {
    let path = |zone: &str| format!("/v1/dns/zones/{}", escape(zone));
    match command {
        ZonesCommand::Zones(client) => get_and_print(&client, "/v1/dns/zones", show::settings::zones).await,
        ZonesCommand::Enable { zone, geoip, port, client } => {
            let body = Body::json(&json!({ "geoip": geoip, "port": port }));
            let answer = Client::new(&client)?.put(&path(&zone), body, CHANGE_TIMEOUT).await?;
            Ok(changed(&answer, &client, show::settings::zone_change))
        }
        ZonesCommand::Disable { zone, client } => {
            let answer = Client::new(&client)?.delete(&path(&zone), CHANGE_TIMEOUT).await?;
            Ok(changed(&answer, &client, show::settings::change))
        }
    }
}
