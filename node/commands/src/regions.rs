//! `starling regions`: lists regions, chooses the one that orders changes, retires them, and recovers their Raft groups.

use clap::{Args, Subcommand};
use serde_json::json;

use super::{APPLIED_TIMEOUT, Body, Client, ClientError, ClientOptions, DONE, escape, get_and_print, show};

const ORDER_PATH: &str = "/v1/ordering-region";

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  starling regions\n  starling regions order eu\n  starling regions retire ap\n  starling regions recover eu"
)]
pub struct RegionsOptions {
    #[command(subcommand)]
    pub command: Option<RegionsCommand>,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Debug, Subcommand)]
pub enum RegionsCommand {
    /// Choose the region that orders changes; another takes over while it is slow or away
    Order {
        /// The region's name
        #[arg(required_unless_present = "default")]
        region: Option<String>,
        /// Drop the choice, so that the first region by name orders changes
        #[arg(long, conflicts_with = "region")]
        default: bool,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Retire a region whose nodes are all stopped; its purges stay in effect
    Retire {
        /// The region's name
        region: String,
        #[command(flatten)]
        client: ClientOptions,
    },
    /// Form a new Raft group from the live nodes of a region; changes that only its absent voters had may be lost
    Recover {
        /// The region's name
        region: String,
        #[command(flatten)]
        client: ClientOptions,
    },
}

pub(super) async fn run(options: RegionsOptions) -> Result<u8, ClientError> {
    let path = |region: &str| format!("/v1/regions/{}", escape(region));
    match options.command {
        None => return get_and_print(&options.client, "/v1/regions", show::regions).await,
        Some(RegionsCommand::Order { region, client, .. }) => {
            let node = Client::new(&client)?;
            let answer = match region {
                Some(region) => {
                    node.put(ORDER_PATH, Body::json(&json!({ "region": region })), APPLIED_TIMEOUT).await?
                }
                None => node.delete(ORDER_PATH, APPLIED_TIMEOUT).await?,
            };
            show::print(&answer, client.json, |order| show::order(&order));
        }
        Some(RegionsCommand::Retire { region, client }) => {
            let answer = Client::new(&client)?.delete(&path(&region), APPLIED_TIMEOUT).await?;
            show::print_text(&answer, client.json, format!("region {region} is retired"));
        }
        Some(RegionsCommand::Recover { region, client }) => {
            let answer = Client::new(&client)?
                .post(&(path(&region) + "/recover"), &json!({}), APPLIED_TIMEOUT)
                .await?;
            show::print(&answer, client.json, show::recovery);
        }
    }
    Ok(DONE)
}
