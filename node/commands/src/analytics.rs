//! `starling stats`, `top` and `rum`: the traffic of the whole mesh.

use clap::Args;
use http::StatusCode;
use serde::de::DeserializeOwned;
use starling_api::mesh::PeersReport;
use starling_portable::output::complain;

use super::{
    Client, ClientError, NETWORK_TIMEOUT, escape, query, show,
    watch::{self, WatchOptions},
};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling stats --watch --last 5m\n  starling stats --service shop --last 24h\n  starling stats --last 30d --step 1d --json"
)]
pub struct StatsOptions {
    /// The length of one point of the time series, such as 1m or 1h [default: by the range]
    #[arg(long, value_name = "TIME")]
    step: Option<String>,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling top\n  starling top --watch --last 5m --service shop --limit 25"
)]
pub struct TopOptions {
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  starling rum\n  starling rum --service shop --last 24h --limit 25")]
pub struct RumOptions {
    #[command(flatten)]
    selection: Selection,
}

#[derive(Args, Debug)]
struct Selection {
    /// How far to look back, such as 15m, 24h or 30d [default: 1h]
    #[arg(long, value_name = "TIME", conflicts_with = "from")]
    last: Option<String>,
    /// The start: a date, an RFC 3339 time or Unix seconds
    #[arg(long, value_name = "WHEN")]
    from: Option<String>,
    /// The end [default: now]
    #[arg(long, value_name = "WHEN")]
    to: Option<String>,
    /// Count this service only
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Count this PoP only
    #[arg(long, value_name = "NAME")]
    pop: Option<String>,
    /// Count this node only
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Rows of each table [default: all for stats, 10 for top and rum]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    watch: WatchOptions,
}

pub(super) async fn stats(StatsOptions { step, selection }: StatsOptions) -> Result<u8, ClientError> {
    selection.show("/v1/analytics", step, show::stats).await
}

pub(super) async fn top(TopOptions { selection }: TopOptions) -> Result<u8, ClientError> {
    selection.show("/v1/analytics/top", None, show::top).await
}

pub(super) async fn rum(RumOptions { selection }: RumOptions) -> Result<u8, ClientError> {
    selection.show("/v1/analytics/timings", None, show::rum).await
}

impl Selection {
    /// An unknown name is no error, because what has been removed keeps its history.
    async fn note_unknown_names(&self) -> Result<(), ClientError> {
        if self.service.is_none() && self.pop.is_none() && self.node.is_none() {
            return Ok(());
        }
        let client = Client::new(&self.watch.client)?;
        let note = |kind: &str, name: &str, command: &str| {
            complain(format_args!(
                "starling: note: there is no {kind} {name:?} now; `starling {command}` lists them"
            ));
        };
        if let Some(name) = &self.service {
            let found = client.get(&format!("/v1/services/{}", escape(name)), NETWORK_TIMEOUT).await;
            if let Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) = found {
                note("service", name, "services");
            }
        }
        if self.pop.is_some() || self.node.is_some() {
            let report = client.get("/v1/peers", NETWORK_TIMEOUT).await.unwrap_or_default();
            let Ok(PeersReport { peers, .. }) = serde_json::from_value(report) else { return Ok(()) };
            let has_pop = |pop: &&str| {
                peers.iter().any(|peer| peer.pop == *pop || format!("{}/{}", peer.region, peer.pop) == *pop)
            };
            if let Some(pop) = self.pop.as_deref().filter(|pop| !has_pop(pop)) {
                note("PoP", pop, "peers");
            }
            if let Some(node) =
                self.node.as_deref().filter(|node| peers.iter().all(|peer| peer.node != *node))
            {
                note("node", node, "peers");
            }
        }
        Ok(())
    }

    async fn show<T: DeserializeOwned>(
        &self,
        path: &str,
        step: Option<String>,
        human: fn(T) -> String,
    ) -> Result<u8, ClientError> {
        self.note_unknown_names().await?;
        let limit = self.limit.map(|limit| limit.to_string());
        let span = [("last", &self.last), ("from", &self.from), ("to", &self.to), ("step", &step)];
        let rows = [("service", &self.service), ("pop", &self.pop), ("node", &self.node), ("limit", &limit)];
        let query = query(span.into_iter().chain(rows).map(|(name, value)| (name, value.as_ref())));
        watch::get_and_print(&self.watch, &format!("{path}?{query}"), human).await
    }
}
