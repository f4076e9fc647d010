//! The rows for versions, staged changes and the audit log.

use http::Method;
use starling_base::tokens::Scope::{Admin, Edit, Read};

use super::row::{
    Access::{Editor, Global, PerService},
    COMMIT_ERRORS, Route, route,
};
use crate::admin::{
    audit_log,
    describe::{BODY_ERRORS, JSON, schema},
    services::{apply, domains, forms, health, staged, versions},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/schema/service", PerService(&[Read]), forms::schema)
            .named("getServiceSchema", "List the keys that the definition of a service can have")
            .status(200, "The keys, with their descriptions, defaults and ranges."),
        route(Method::GET, "/v1/schema/settings", Global(&[Read]), forms::settings_schema)
            .named("getSettingsSchema", "List the keys that the settings of the mesh can have")
            .status(200, "The keys, with their descriptions, defaults and ranges."),
        route(Method::GET, "/v1/service-health", PerService(&[Read]), health::list)
            .named("listServiceHealth", "Show whether and why each service is broken")
            .note("No site or origin gets a request. A call looks up at most 64 hosts, and later calls the others.")
            .status(200, "The services, with their problems of DNS, certificates and origins.")
            .status(404, "There is no such service."),
        route(Method::POST, "/v1/services/{name}/password-hash", Editor, forms::hash_password)
            .named("hashPassword", "Turn a name and a password into an item of `basic_auth.users`")
            .note("Nothing is stored.")
            .unaudited()
            .status(200, "The name with a bcrypt hash.")
            .status(503, "The node is busy with other passwords."),
        route(Method::GET, "/v1/services/{name}/domains", PerService(&[Read]), domains::list)
            .named("listServiceDomains", "Show the DNS records and the certificate of each host of a service")
            .status(200, "The hosts, as this node resolves them.")
            .status(404, "There is no such service."),
        route(Method::POST, "/v1/services/{name}/preview", Editor, forms::preview)
            .named("previewService", "Check a definition, and compare it with the current one")
            .note("The body and `If-Match` are those of `PUT /v1/services/{name}`. Nothing is changed.")
            .unaudited()
            .accepts("application/toml", schema::<String>)
            .accepts(JSON, schema::<serde_json::Value>)
            .statuses(BODY_ERRORS)
            .status(200, "The difference, the warnings, and where the change can be staged."),
        route(Method::GET, "/v1/services/{name}/history", PerService(&[Read]), versions::list)
            .named("listServiceVersions", "List the versions of a service, even of a deleted one")
            .status(200, "The versions that are kept, and the one in this node's file.")
            .status(404, "There is no such service."),
        route(Method::GET, "/v1/services/{name}/diff", Editor, versions::compare)
            .named("diffService", "Compare two versions of a service")
            .status(200, "The difference.")
            .status(404, "There is no such service or version.")
            .status(409, "No change is staged."),
        route(Method::POST, "/v1/services/{name}/rollback", Editor, versions::roll_back)
            .named("rollBackService", "Make an earlier definition the next version")
            .status(200, "The change is committed.")
            .status(404, "There is no such service or version.")
            .status(409, "There is no version to return to, or a change is staged and no version is named.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/staged", PerService(&[Read]), staged::list)
            .named("listStagedChanges", "List the last staged change of each service")
            .status(200, "The changes that run, or ended within a week."),
        route(Method::GET, "/v1/services/{name}/staged", PerService(&[Read]), staged::show)
            .named("getStagedChange", "Get the last staged change of a service")
            .status(200, "The change.")
            .status(404, "No change runs, or ended within a week."),
        route(Method::POST, "/v1/services/{name}/staged", Editor, staged::create)
            .named("stageChange", "Change a service on one PoP first")
            .note("The change is undone if the PoP's errors rise. The call can be repeated.")
            .status(201, "The change is staged.")
            .status(409, "Another change is staged, or a node of the PoP cannot serve it.")
            .statuses(COMMIT_ERRORS),
        route(Method::POST, "/v1/services/{name}/staged/promote", Editor, staged::end::<true>)
            .named("promoteStagedChange", "Make the staged change the next version, whatever its errors")
            .with(ends_a_change),
        route(Method::POST, "/v1/services/{name}/staged/abort", Editor, staged::end::<false>)
            .named("abortStagedChange", "Return the PoP to the current version")
            .with(ends_a_change),
        route(Method::POST, "/v1/apply", Global(&[Admin]), apply::apply)
            .named("applyServices", "Make the services match a set of definitions")
            .note(
                "All are checked before any is changed. The call can be repeated, and then changes nothing.",
            )
            .accepts(JSON, schema::<apply::Apply>)
            .statuses(BODY_ERRORS)
            .status(200, "The changes are committed, or would be made.")
            .status(409, "Another change is staged, or a node cannot serve a definition.")
            .status(413, "The body is incomplete or larger than 48 MiB.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/audit", PerService(&[Admin, Edit]), audit_log::list)
            .named("listAuditEntries", "List who purged or changed what, in the whole mesh")
            .status(200, "The entries."),
    ]
}

fn ends_a_change(route: Route) -> Route {
    route
        .note("The node waits up to five seconds for all nodes to apply it.")
        .status(200, "The change has ended.")
        .status(409, "No change is staged, or it has just ended in another way.")
        .statuses(COMMIT_ERRORS)
}
