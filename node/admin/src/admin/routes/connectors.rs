//! The rows for connectors.

use http::Method;
use starling_base::tokens::Scope::{Admin, Edit, Read};

use super::row::{Access::PerService, COMMIT_ERRORS, Route, route};
use crate::admin::connectors;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/connectors", PerService(&[Read]), connectors::list)
            .named("listConnectors", "List the connectors, with the nodes to which they are connected")
            .status(200, "The connectors of the caller's services, by name."),
        route(Method::POST, "/v1/connectors", PerService(&[Admin, Edit]), connectors::create)
            .named("createConnector", "Create a token for an origin without a public address")
            .status(201, "The connector, with its token.")
            .status(409, "The name is taken, no node listens for HTTPS, or a node has an earlier release.")
            .status(422, "A field is invalid, or there are too many connectors.")
            .statuses(COMMIT_ERRORS),
        route(Method::DELETE, "/v1/connectors/{name}", PerService(&[Admin, Edit]), connectors::revoke)
            .named("revokeConnector", "Revoke a connector, and close its connections on all nodes")
            .status(200, "The revocation is committed.")
            .status(404, "There is no such connector.")
            .statuses(COMMIT_ERRORS),
    ]
}
