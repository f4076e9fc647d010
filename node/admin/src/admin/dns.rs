//! Explains which PoP the DNS server gives a client.

use std::net::IpAddr;

use axum::{
    Json,
    extract::State,
    http::{Method, StatusCode},
};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_anycast::dns::{Explanation, Names};
use starling_base::tokens::Scope::Read;
use starling_proto::traffic::Prefix;

use super::{
    Answer, Api, ApiError,
    extract::Params,
    router::{Access::Global, Route, route},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/dns/why", Global(&[Read]), why)
            .named("explainDns", "Get the PoP that DNS gives a client, and the reason")
            .status(200, "The choice, and all PoPs in the client's order.")
            .status(409, "This node serves no DNS zone."),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ClientQuery {
    /// The client's address or subnet.
    client: String,
}

async fn why(
    State(api): State<Api>,
    Params(ClientQuery { client }): Params<ClientQuery>,
) -> Answer<Json<Explanation>> {
    let address = client.parse::<IpAddr>().map(|address| Prefix::from(address.to_canonical()));
    let subnet = address.or_else(|_| client.parse::<Prefix>()).map_err(|_| {
        ApiError::field("client", format!("found {client:?}, but expected an IP address or a subnet"))
    })?;
    let names = api.state.control.dns_server().filter(Names::is_serving).ok_or_else(|| {
        let message = "this node serves no DNS zone: ask one that does, or run `starling dns enable ZONE`";
        ApiError::new(StatusCode::CONFLICT, "unsupported", message)
    })?;
    Ok(Json(names.explain(subnet)))
}
