//! Explains which PoP the DNS server gives a client.

use std::net::IpAddr;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_anycast::dns::Explanation;
use starling_proto::traffic::Prefix;

use super::{Answer, Api, ApiError, Params};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientQuery {
    /// The client's address or subnet.
    client: String,
}

pub(super) async fn why(
    api: Api,
    Params(ClientQuery { client }): Params<ClientQuery>,
) -> Answer<Json<Explanation>> {
    let address = client.parse::<IpAddr>().map(|address| Prefix::from(address.to_canonical()));
    let subnet = address.or_else(|_| client.parse::<Prefix>()).map_err(|_| {
        ApiError::field("client", format!("found {client:?}, but expected an IP address or a subnet"))
    })?;
    let names = api.state.dns_server.as_ref().filter(|names| names.is_serving()).ok_or_else(|| {
        let message = "this node serves no DNS zone: ask one that does, or run `starling dns enable ZONE`";
        ApiError::conflict("unsupported", message)
    })?;
    Ok(Json(names.explain(subnet)))
}
