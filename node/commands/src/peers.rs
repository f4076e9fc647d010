//! `starling peers`: lists the nodes of the mesh, removes absent ones, and revokes tickets.

use clap::{Args, Subcommand};
use serde_json::json;
use starling_api::mesh::PeersReport;
use starling_portable::output::complain;

use super::{
    APPLIED_TIMEOUT, Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, escape, show,
    watch::{self, WatchOptions},
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling peers\n  starling peers --watch\n  starling peers remove lon-3"
)]
pub struct PeersOptions {
    #[command(subcommand)]
    pub command: Option<PeersCommand>,
    #[command(flatten)]
    pub watch: WatchOptions,
}

#[derive(Debug, Subcommand)]
pub enum PeersCommand {
    /// Remove a node that will not return from the roster and from its region's Raft group
    Remove {
        /// The name or id of the dead node
        node: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Shut a node's key out of the mesh for good, even if the node is running
    Revoke {
        /// The name or id of the node
        node: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: PeersOptions) -> Result<u8, ClientError> {
    let path = |node: &str| format!("/v1/peers/{}", escape(node));
    let (node, client) = match &options.command {
        None => return watch::get_and_print(&options.watch, "/v1/peers", show::peers).await,
        Some(PeersCommand::Remove { node, client } | PeersCommand::Revoke { node, client }) => (node, client),
    };
    let api = Client::new(client)?;
    let warning = warning_of_voters(&api, node).await;

    if let Some(PeersCommand::Remove { .. }) = options.command {
        let answer = api.delete(&path(node), APPLIED_TIMEOUT).await?;
        show::print_text(&answer, client.json, format!("{node} is removed from the mesh"));
    } else {
        let answer = api.post(&(path(node) + "/revoke"), &json!({}), APPLIED_TIMEOUT).await?;
        show::print_text(&answer, client.json, format!("the ticket of {node} is revoked"));
    }
    if let Some(warning) = warning {
        complain(warning);
    }
    Ok(DONE)
}

/// Warns if the region will have too few nodes for three voters once this one has gone.
async fn warning_of_voters(client: &Client, node: &str) -> Option<String> {
    let PeersReport { peers, .. } =
        serde_json::from_value(client.get("/v1/peers", NETWORK_TIMEOUT).await.ok()?).ok()?;
    let region = &peers.iter().find(|peer| peer.node == node || peer.id == node)?.region;
    let left = peers.iter().filter(|peer| peer.region == *region).count() - 1;
    (1..3).contains(&left).then(|| {
        format!(
            "starling: warning: with fewer than three nodes, region {region} has one voter left, and commits nothing \
             while that one is down; add a node"
        )
    })
}
