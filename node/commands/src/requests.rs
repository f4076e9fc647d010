//! `starling requests`.

use clap::Args;

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, logs, query, show};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling requests 4503599627370497\n  starling requests 5xx '/api/*' --last 10m\n  starling requests 192.0.2.7 --where 'cache!=hit'\n  starling requests --slowest --service shop\n\nExit codes: 0 done, 1 failed, 2 usage."
)]
pub struct RequestsOptions {
    /// A request id, an address or network, a status such as 502 or 5xx, a URL or a path; all must match
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// A filter as for `starling logs`; may be repeated
    #[arg(long = "where", value_name = "FILTER")]
    filters: Vec<String>,
    /// Search only the requests of this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Search only this far back, such as 15m
    #[arg(long, value_name = "TIME")]
    last: Option<String>,
    /// List URLs by their longest time until the response head
    #[arg(long, conflicts_with = "failing")]
    slowest: bool,
    /// List URLs by their responses with 5xx, and then with 4xx
    #[arg(long)]
    failing: bool,
    /// Show at most this many
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    client: ClientOptions,
}

pub(super) async fn run(options: RequestsOptions) -> Result<u8, ClientError> {
    let RequestsOptions { words, filters, service, last, slowest, failing, limit, client } = options;
    let ranking = slowest.then_some("/slowest").or(failing.then_some("/failing"));
    let search = Some(words.join(" "));
    let filter = Some(logs::all_of(&filters));
    let query = query([("search", search), ("where", filter), ("service", service), ("last", last)]);
    let path = format!("/v1/requests{}?limit={limit}&{query}", ranking.unwrap_or_default());
    let answer = Client::new(&client)?.get(&path, 2 * NETWORK_TIMEOUT).await?;
    show::print(&answer, client.json, show::requests);
    Ok(DONE)
}
