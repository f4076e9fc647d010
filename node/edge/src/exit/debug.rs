//! The response field `Starling-Debug`.

use starling_base::handler::Request;
use starling_cache::{Exchange, Mesh, Requester};
use starling_proto::{FieldList, field_list::is_value, purge::Versions, ring::Hop};
use starling_service::service::Service;
use starling_store::Object;

pub const STARLING_DEBUG: &str = "starling-debug";

/// Whether the client asks for `Starling-Debug`, and may.
#[inline]
pub fn is_debugged(service: Option<&Service>, request: &Request) -> bool {
    request.fields.get(STARLING_DEBUG) == Some(b"1")
        && (service.is_some_and(|service| service.settings.debug) || request.peer.ip().is_loopback())
}

/// Adds the ids of the request and of its trace to the value of `Starling-Debug`.
pub fn debug_ids(placement: Option<&[u8]>, requester: &Requester) -> String {
    let parts = [
        placement.map(|value| String::from_utf8_lossy(value).into_owned()),
        Some(format!("request_id={}", requester.request_id)),
        requester.span.map(|span| format!("trace_id={}", span.trace_hex())),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Answers `Starling-Debug: 1` with the object's placement and the applied purge versions.
pub fn describe(exchange: Exchange<'_>, object: &Object, fields: &mut FieldList) {
    if !is_debugged(Some(exchange.service), exchange.request) {
        return;
    }
    let place = |versions: &Versions| {
        let places: Vec<String> = versions.iter().map(|(region, at)| format!("{region}/{at}")).collect();
        places.join(" ")
    };
    let node = &exchange.cache.name;
    let (owner, shield, hop, candidates) = match &exchange.cache.mesh {
        Some(mesh) => {
            let view = mesh.view();
            let plan = mesh.plan(&view, exchange.service, exchange.key.key, Hop::Client);
            let candidates: Vec<String> =
                plan.candidates.iter().map(|candidate| Mesh::describe(&view, *candidate)).collect();
            let owner = view.ring.owner(&exchange.key.key).unwrap_or(view.me);
            // Without a shield, the owner contacts the origin.
            let shield_region = exchange.service.settings.shield_region.as_ref();
            let shield = mesh.shields().shield(shield_region, &exchange.key.key).unwrap_or(owner);
            (view.name_of(&owner), view.name_of(&shield), plan.hop, candidates.join(" "))
        }
        None => (node.clone(), node.clone(), Hop::Shield, "origin".to_owned()),
    };
    let text = format!(
        "key={}; stamp=\"{}\"; versions=\"{}\"; trust={}; owner=\"{owner}\"; shield=\"{shield}\"; hop={}; ways=\"{candidates}\"",
        exchange.key.key,
        place(&object.stamp),
        place(&exchange.cache.store.stamp()),
        exchange.cache.trust_label(),
        match hop {
            Hop::Client => "client",
            Hop::Owner => "owner",
            Hop::Shield | Hop::Origin => "shield",
        },
    );
    if is_value(text.as_bytes()) {
        fields.set(STARLING_DEBUG, text);
    }
}
