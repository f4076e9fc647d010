//! The rows that look into the caches of all nodes.

use http::Method;
use starling_base::tokens::Scope::{Purge, Read};

use crate::admin::{
    purge::preview,
    router::{Access::PerService, Route, route},
    why,
};

pub(super) fn routes() -> Vec<Route> {
    vec![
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
