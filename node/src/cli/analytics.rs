//! `starling stats` and `starling top`: the traffic of the whole mesh.

use clap::Args;

use super::{
    WatchOptions,
    client::{ClientError, escape},
    show, watch,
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
    /// Rows of each table [default: all for stats, 10 for top]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    watch: WatchOptions,
}

pub(super) async fn stats(StatsOptions { step, selection }: StatsOptions) -> Result<u8, ClientError> {
    watch::get_and_print(&selection.watch, &format!("/v1/analytics?{}", selection.query(step)), show::stats)
        .await
}

pub(super) async fn top(TopOptions { selection }: TopOptions) -> Result<u8, ClientError> {
    watch::get_and_print(&selection.watch, &format!("/v1/analytics/top?{}", selection.query(None)), show::top)
        .await
}

impl Selection {
    fn query(&self, step: Option<String>) -> String {
        let parameters = [
            ("last", &self.last),
            ("from", &self.from),
            ("to", &self.to),
            ("step", &step),
            ("service", &self.service),
            ("pop", &self.pop),
            ("node", &self.node),
            ("limit", &self.limit.map(|limit| limit.to_string())),
        ];
        let given =
            parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", escape(value.as_ref()?))));
        given.collect::<Vec<_>>().join("&")
    }
}
