//! `starling peers`: lists the nodes of the mesh, and removes dead ones.

use clap::{Args, Subcommand};

use super::{
    ClientOptions, DONE, NETWORK_TIMEOUT, WatchOptions,
    client::{Client, ClientError, escape},
    show, watch,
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
    /// Remove a permanently dead node from its region's Raft group; --admin must name a node of that region
    Remove {
        /// The name or id of the dead node
        node: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: PeersOptions) -> Result<u8, ClientError> {
    let Some(PeersCommand::Remove { node, client }) = options.command else {
        return watch::get_and_print(&options.watch, "/v1/peers", show::peers).await;
    };
    let path = format!("/v1/peers/{}", escape(&node));
    let answer = Client::new(&client)?.delete(&path, 2 * NETWORK_TIMEOUT).await?;
    show::print(&answer, client.json, |_| format!("the region's group goes on without {node}"));
    Ok(DONE)
}
