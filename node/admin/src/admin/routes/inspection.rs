//! The rows that look into the caches and the recent requests of all nodes.

use http::Method;
use starling_base::tokens::Scope::{Purge, Read};

use crate::admin::{
    purge::preview,
    requests,
    router::{Access::PerService, Route, route},
    why,
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/requests", PerService(&[Read]), requests::list)
            .named("searchRequests", "Search the recent requests of all nodes")
            .status(200, "The newest matches, and the nodes that were not searched."),
        route(Method::GET, "/v1/requests/slowest", PerService(&[Read]), requests::urls::<false>)
            .named("listSlowestUrls", "List the slowest URLs of the recent requests")
            .status(200, "The URLs, by their longest time until the response head."),
        route(Method::GET, "/v1/requests/failing", PerService(&[Read]), requests::urls::<true>)
            .named("listFailingUrls", "List the URLs of the recent requests that failed most")
            .status(200, "The URLs, by their responses with 5xx, and then with 4xx."),
        route(Method::POST, "/v1/why", PerService(&[Read]), why::why)
            .named("explainCaching", "Show where the object of a request is cached, or why it is not")
            .note("Nothing is fetched or counted.")
            .status(200, "The finding, and the copies at all nodes.")
            .status(503, "No node can read its cache."),
        route(Method::POST, "/v1/purge-preview", PerService(&[Purge, Read]), preview::preview)
            .named("previewPurge", "Count what a purge would remove, and the origin load that follows")
            .note("The body is that of `POST /v1/purge`. Nothing is purged. A large cache is sampled.")
            .status(200, "The counts of the nodes that answered."),
    ]
}
