//! The row for the diagnosis of the mesh.

use http::Method;
use starling_base::tokens::Scope::Read;

use crate::admin::{
    doctor,
    router::{Access::Global, Route, route},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/doctor", Global(&[Read]), doctor::diagnose)
            .named("diagnose", "Check ports, clocks, limits, DNS, certificates and origins on all nodes")
            .note("Nodes connect to each other and to their origins. The response takes at most 25 seconds.")
            .status(200, "The findings, each with its remedy."),
    ]
}
