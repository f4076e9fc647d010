//! The rows for the grants of services.

use http::Method;
use starling_base::tokens::Scope::{Admin, Read};

use super::row::{
    Access::{Global, PerService},
    COMMIT_ERRORS, Route, route,
};
use crate::admin::grants;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/services/{name}/grant", PerService(&[Read]), grants::show)
            .named("getGrant", "Show what a service and its editors may use")
            .status(200, "The grant.")
            .status(404, "Neither a service nor a grant has this name."),
        route(Method::PUT, "/v1/services/{name}/grant", Global(&[Admin]), grants::set)
            .named("setGrant", "Change the grant of a service")
            .note("The service need not exist yet.")
            .status(200, "The new grant.")
            .status(409, "A node of an earlier release would not enforce it.")
            .statuses(COMMIT_ERRORS),
    ]
}
