//! The rows for the diagnosis of the mesh and the check of a service.

use http::Method;
use starling_base::tokens::Scope::Read;

use crate::admin::{
    check, doctor,
    router::{
        Access::{Global, PerService},
        Route, route,
    },
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/doctor", Global(&[Read]), doctor::diagnose)
            .named("diagnose", "Check ports, clocks, limits, DNS, certificates and origins on all nodes")
            .note("Nodes connect to each other and to their origins, and request each host. The response takes at most 25 seconds.")
            .status(200, "The findings, each with its remedy."),
route(Method::GET, "/v1/services/{name}/check", PerService(&[Read]), check::report::check)
.named("checkService", "Request each host of a service at each node, from another node")
.note("The requests bypass the cache, and so reach the origin.")
.status(200, "The verdict, and each result with its remedy.")
.status(404, "There is no such service.")
.status(503, "The check did not end in time."),
    ]
}
