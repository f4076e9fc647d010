//! `starling peers`: who is in the mesh, and who is given up.

use clap::{Args, Subcommand};

use super::{
    ClientOptions, DONE, WAY, WatchOptions,
    client::{Client, ClientError, escape},
    show, watch,
};

/// What to do with the nodes of the mesh; without a command, they are listed.
#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling peers\n  starling peers --watch\n  starling peers remove lon-3"
)]
pub struct PeersOptions {
    /// What to do.
    #[command(subcommand)]
    pub command: Option<PeersCommand>,
    /// How to reach the node, and how often.
    #[command(flatten)]
    pub watch: WatchOptions,
}

/// Commands about nodes.
#[derive(Debug, Subcommand)]
pub enum PeersCommand {
    /// Have the group of a node's region go on without a dead node that will not come back
    Remove {
        /// The name or id of the dead node
        node: String,
        /// How to reach a node of its region.
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: PeersOptions) -> Result<u8, ClientError> {
    let Some(PeersCommand::Remove { node, client }) = options.command else {
        return watch::tell(&options.watch, "/v1/peers", show::peers).await;
    };
    let path = format!("/v1/peers/{}", escape(&node));
    let answer = Client::new(&client)?.delete(&path, 2 * WAY).await?;
    show::print(&answer, client.json, |_| format!("the region's group goes on without {node}"));
    Ok(DONE)
}
