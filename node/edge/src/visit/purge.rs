//! `PURGE` and similar methods, and their authorisation.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use starling_base::{
    handler::Request,
    tokens::{Author, AuthorError, CATCH_UP_TIMEOUT},
};
use starling_proto::{Authority, cache::purging, purge::Purge};
use starling_service::{purge::add_written, settings::ServiceSettings, synthetic::Synthetic};

use crate::node::Node;

/// Executes the request as [`purging`] interprets it. Requires a token or an allowed address.
pub(crate) async fn purge(node: &Node, settings: &ServiceSettings, request: &Request) -> Synthetic {
    Author::default().scope(authorise_and_purge(node, settings, request)).await
}

async fn authorise_and_purge(node: &Node, settings: &ServiceSettings, request: &Request) -> Synthetic {
    let headers = request.fields.to_map();
    if !may_purge_by_address(settings, request)
        && let Some(refusal) = refusal_of_token(node, &settings.name, &headers).await
    {
        return refusal;
    }
    let asked = purging::Request {
        method: request.method.as_str(),
        authority: &request.authority,
        path_and_query: &request.target,
        headers: &headers,
        hosts: &settings.hosts,
    };
    let (mut selectors, mode) = match purging::asked(&asked, &settings.key, &settings.policy.tag_headers) {
        Ok(asked) => asked,
        Err(why) => {
            let text = format!(
                "nothing was purged: {why}. `POST /v1/purge` on the admin listener takes URLs, tags, hosts and prefixes"
            );
            return Synthetic::new(StatusCode::BAD_REQUEST, "purge-not-understood", text);
        }
    };
    // Purges may arrive on a different port than visitors use.
    for authority in BTreeSet::from([&*request.authority, Authority::split(&request.authority).host()]) {
        add_written(&mut selectors, authority, &request.target, &settings.key);
    }
    let mut order = Purge { service: settings.name.clone(), selectors, mode };
    let mut shown = order.clone();
    if let Some(service) = node.services.load().by_name(&settings.name) {
        service.complete_purge(&mut order.selectors);
        shown.selectors = service.masked_selectors(&order.selectors);
    }
    let on_end =
        node.purge_observer.get().map(|observe| observe(&headers, request.peer.ip().to_canonical(), &shown));
    let answer = match node.purges.purge_without_receipt(order).await {
        Ok(id) => Synthetic::new(StatusCode::OK, "purged", format!("purged {id}")),
        Err(error) => {
            tracing::error!(%error, "a purge was not committed");
            let text = format!("the purge is not known to be committed: {error}");
            Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, "purge-failed", text)
        }
    };
    if let Some(on_end) = on_end {
        on_end(answer.status);
    }
    answer
}

async fn refusal_of_token(node: &Node, service: &str, headers: &HeaderMap) -> Option<Synthetic> {
    let is_allowed = || (node.purge_guard)(headers, service);
    if is_allowed() {
        return None;
    }
    // A node that is behind takes no issued token.
    let has_token = headers.contains_key(header::AUTHORIZATION) || headers.contains_key("fastly-key");
    if has_token && !node.cache.trust.wait_until_caught_up(CATCH_UP_TIMEOUT).await {
        let text = format!("nothing was purged: {}", AuthorError::Unsure);
        return Some(Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, "purge-failed", text));
    }
    if is_allowed() {
        return None;
    }

    let text = "a purge needs `Authorization: Bearer TOKEN` with a token of scope `purge`, or an address of the service's `purge_from`";
    let mut answer = Synthetic::new(StatusCode::UNAUTHORIZED, "purge-refused", text);
    answer.headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"purge\""));
    Some(answer)
}

/// Whether the client is in the service's `purge_from`. Requests marked as proxied do not qualify, because the address
/// is the proxy's.
fn may_purge_by_address(settings: &ServiceSettings, request: &Request) -> bool {
    let address = request.peer.ip().to_canonical();
    let is_passed_on = ["cdn-loop", "forwarded", "via", "x-forwarded-for", "x-real-ip"]
        .iter()
        .any(|name| request.fields.has(name));
    !is_passed_on && settings.purge_from.iter().any(|network| network.contains(&address))
}
