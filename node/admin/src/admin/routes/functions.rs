//! The rows for functions and their key-value data.

use http::Method;
use starling_base::tokens::Scope::Read;
use starling_functions::{Deployment, Project};

use super::row::{
    Access::{Editor, PerService},
    COMMIT_ERRORS, Route, route,
};
use crate::admin::{
    describe::{BODY_ERRORS, JSON, opaque, schema},
    functions,
};

pub(super) fn routes() -> Vec<Route> {
    let function = "/v1/functions/{service}/{name}";
    let key = "/v1/kv/{service}/{namespace}/{*key}";
    let changes: fn(Route) -> Route = |route| {
        let route = route.note("The node waits some seconds for all nodes to make the change.");
        route
            .status(200, "The change is committed.")
            .status(404, "The service, function or version does not exist.")
            .statuses(COMMIT_ERRORS)
    };
    let uses_store: fn(Route) -> Route = |route| {
        route
            .status(400, "The key or the cursor is invalid.")
            .status(404, "The service or key does not exist.")
            .status(422, "The namespace is no name.")
            .status(503, "The store cannot be reached.")
    };
    vec![
        route(Method::GET, "/v1/functions", PerService(&[Read]), functions::list)
            .named("listFunctions", "List the functions, with their versions and their calls at all nodes")
            .status(200, "Only a token that may edit the service sees the values of variables."),
        route(Method::GET, function, Editor, functions::get)
            .named("getFunction", "Get the versions of a function, and the `ETag` for a change")
            .status(200, "The function, without what the nodes report.")
            .status(404, "The function does not exist."),
        route(Method::PUT, function, Editor, functions::put)
            .named("setFunction", "Check a new version of a function, and run it on all nodes")
            .accepts(JSON, schema::<Deployment>)
            .statuses(BODY_ERRORS)
            .status(409, "A node runs a release without functions.")
            .with(changes),
        route(Method::PUT, "/v1/functions/{service}/{name}/project", Editor, functions::put_project)
            .named(
                "deployProject",
                "Run the code, bindings and assets of a project as one version of a function",
            )
            .accepts(JSON, schema::<Project>)
            .statuses(BODY_ERRORS)
            .status(409, "Blocks of the assets are not uploaded, or a node runs a release without projects.")
            .with(changes),
        route(Method::POST, "/v1/functions/{service}/{name}/rollback", Editor, functions::roll_back)
            .named("rollBackFunction", "Run an earlier version of a function")
            .with(changes),
        route(Method::DELETE, function, Editor, functions::delete)
            .named("deleteFunction", "Delete a function with its versions and secrets")
            .with(changes),
        route(Method::GET, "/v1/kv/{service}/{namespace}", Editor, functions::list_keys)
            .named("listKeys", "List the keys of a namespace")
            .status(200, "One page of keys.")
            .with(uses_store),
        route(Method::GET, key, Editor, functions::get_value)
            .named("getValue", "Get the value of a key")
            .produces(functions::BYTES, opaque)
            .status(200, "The value.")
            .with(uses_store),
        route(Method::PUT, key, Editor, functions::put_value)
            .named("setValue", "Set the value of a key")
            .accepts(functions::BYTES, opaque)
            .statuses(BODY_ERRORS)
            .status(200, "The value is committed.")
            .with(uses_store),
        route(Method::DELETE, key, Editor, functions::delete_value)
            .named("deleteValue", "Delete a key")
            .status(200, "The key has no value any more.")
            .with(uses_store),
    ]
}
