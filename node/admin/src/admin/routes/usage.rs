//! The rows for the monthly use of services.

use http::Method;
use starling_base::tokens::Scope::Read;

use super::row::{Access::PerService, Route, route};
use crate::admin::{describe::schema, usage};

const NO_SERVICE: &str = "No service of this name is counted in that month.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/usage", PerService(&[Read]), usage::report)
            .named("getUsage", "Show the requests, bytes and storage of each service in a calendar month")
            .status(200, "The figures of the whole mesh. `coverage` names the nodes that they lack.")
            .status(404, NO_SERVICE),
        route(Method::GET, "/v1/usage.csv", PerService(&[Read]), usage::export)
            .named("exportUsage", "Export the use of each service in a calendar month")
            .produces("text/csv", schema::<String>)
            .status(200, "A row for each service. `Starling-Complete` says whether all nodes are counted.")
            .status(404, NO_SERVICE),
    ]
}
