//! `starling why`.

use std::net::IpAddr;

use clap::Args;
use serde_json::json;
use starling_api::why::TrialRequest;

use super::{Client, ClientError, ClientOptions, DONE, NETWORK_TIMEOUT, show};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling why https://example.org/news\n  starling why https://example.org/news -H 'Accept-Encoding: gzip' -H 'Cookie: session=1'"
)]
pub struct WhyOptions {
    #[command(flatten)]
    pub request: TrialOptions,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// A request that is not sent.
#[derive(Args, Debug)]
pub struct TrialOptions {
    /// The URL; without a scheme it is http://
    pub url: String,
    /// The request's method
    #[arg(short = 'X', long)]
    pub method: Option<String>,
    /// A field of the request, as `Name: value`; may be repeated
    #[arg(short = 'H', long = "header", value_name = "FIELD")]
    pub headers: Vec<String>,
    /// The client's address [default: 203.0.113.1]
    #[arg(long)]
    pub ip: Option<IpAddr>,
}

impl From<TrialOptions> for TrialRequest {
    fn from(TrialOptions { url, method, headers, ip }: TrialOptions) -> Self {
        Self { url, method, headers, ip }
    }
}

pub(super) async fn run(WhyOptions { request, client }: WhyOptions) -> Result<u8, ClientError> {
    let trial = json!(TrialRequest::from(request));
    let answer = Client::new(&client)?.post("/v1/why", &trial, 2 * NETWORK_TIMEOUT).await?;
    show::print(&answer, client.json, show::why);
    Ok(DONE)
}
