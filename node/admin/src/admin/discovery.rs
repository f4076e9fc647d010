//! `/targets`: the nodes of the mesh, for the [HTTP service discovery](https://prometheus.io/docs/prometheus/latest/http_sd/)
//! of Prometheus.

use std::net::SocketAddr;

use axum::Json;
use http::{HeaderMap, header};
use serde_json::{Value, json};

use super::{Answer, Api};

/// A durable node stays listed while it is down, or its alert would end with its series.
pub(super) async fn targets(api: Api, headers: HeaderMap, port: u16) -> Answer<Json<Vec<Value>>> {
    // Prometheus keeps its targets after an error, but would drop those that a starting node does not know yet.
    api.state.demand_caught_up()?;

    let view = (api.state.view)();
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let is_standalone = api.state.nodes.link.is_none();
    let mut groups = Vec::new();
    for (_, member) in view.expected() {
        let target = match host {
            // A standalone node advertises no address.
            Some(host) if is_standalone => host.to_owned(),
            _ => SocketAddr::new(member.profile.addresses.mesh.ip(), port).to_string(),
        };
        let claim = &member.profile.ticket.claim;
        groups.push(json!({
            "targets": [target],
            "labels": {
                "__meta_starling_node": claim.name,
                "__meta_starling_pop": claim.pop,
                "__meta_starling_region": claim.region,
            },
        }));
    }
    Ok(Json(groups))
}
