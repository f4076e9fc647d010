//! The rows for what concerns the whole mesh: blackholes, DNS, records, settings and plans.

use http::Method;
use starling_base::tokens::Scope::{Admin, Read};

use super::row::{Access::Global, COMMIT_ERRORS, Route, route};
use crate::admin::{
    blackholes,
    describe::{BODY_ERRORS, JSON, schema},
    dns, mesh_settings, plan, records, zones,
};

pub(super) fn blackholes() -> Vec<Route> {
    const ONE: &str = "/v1/blackholes/{address}";
    vec![
        route(Method::GET, "/v1/blackholes", Global(&[Read]), blackholes::list)
            .named("listBlackholes", "List the blackholes, with the nodes that announce them")
            .status(200, "The blackholes, the oldest first."),
        route(Method::PUT, ONE, Global(&[Admin]), blackholes::set)
            .named("setBlackhole", "Ask the routers of all nodes to drop the traffic for an address")
            .note("Its clients are dropped too. The address must lie in one of `anycast.prefixes`.")
            .status(200, "The blackhole is committed.")
            .statuses(COMMIT_ERRORS),
        route(Method::DELETE, ONE, Global(&[Admin]), blackholes::delete)
            .named("deleteBlackhole", "End a blackhole")
            .status(200, "The remaining blackholes.")
            .status(404, "The address has none.")
            .statuses(COMMIT_ERRORS),
    ]
}

pub(super) fn dns() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/dns/why", Global(&[Read]), dns::why)
            .named("explainDns", "Get the PoP that DNS gives a client, and the reason")
            .status(200, "The choice, and all PoPs in the client's order.")
            .status(409, "This node serves no DNS zone."),
    ]
}

pub(super) fn records() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/records", Global(&[Read]), records::list)
            .named("listRecords", "List the kinds of records, their sizes and their conflicts")
            .status(200, "The catalog of this node."),
        route(Method::DELETE, "/v1/records/conflicts/{*name}", Global(&[Admin]), records::dismiss)
            .named("dismissConflict", "Accept the version of a record that has won")
            .parameter("name", "The record, as `KIND/KEY`.")
            .status(200, "The catalog, with the remaining conflicts.")
            .status(404, "The record has no conflict.")
            .statuses(COMMIT_ERRORS),
    ]
}

pub(super) fn settings() -> Vec<Route> {
    const ONE: &str = "/v1/settings/{section}";
    let with_text: fn(Route) -> Route = |route| {
        route
            .note(
                "The body has tables of a node's file, with their headers. Each replaces its whole section.",
            )
            .accepts("application/toml", schema::<String>)
            .accepts(JSON, schema::<serde_json::Map<String, serde_json::Value>>)
            .statuses(BODY_ERRORS)
            .with(changes)
    };
    vec![
        route(Method::GET, "/v1/settings", Global(&[Read]), mesh_settings::list)
            .named("listSettings", "List the settings of the mesh, and the nodes that depart from them")
            .status(200, "All sections, set or not."),
        route(Method::POST, "/v1/settings", Global(&[Admin]), mesh_settings::set_all)
            .named("setSettings", "Set one or more sections on all nodes")
            .with(with_text),
        route(Method::GET, ONE, Global(&[Read]), mesh_settings::show)
            .named("getSetting", "Get one section")
            .status(200, "The section.")
            .status(404, "There is no such section."),
        route(Method::PUT, ONE, Global(&[Admin]), mesh_settings::set_one)
            .named("setSetting", "Set one section on all nodes")
            .with(with_text),
        route(Method::DELETE, ONE, Global(&[Admin]), mesh_settings::delete)
            .named("deleteSetting", "Leave a section to each node's file")
            .with(changes),
        route(Method::GET, "/v1/settings/{section}/history", Global(&[Read]), mesh_settings::history)
            .named("listSettingVersions", "List the versions of a section")
            .status(200, "The versions that are kept.")
            .status(404, "There is no such section."),
        route(Method::POST, "/v1/settings/{section}/rollback", Global(&[Admin]), mesh_settings::roll_back)
            .named("rollBackSetting", "Make an earlier text of a section its next version")
            .with(changes),
    ]
}

pub(super) fn zones() -> Vec<Route> {
    const ONE: &str = "/v1/dns/zones/{zone}";
    vec![
        route(Method::GET, "/v1/dns/zones", Global(&[Read]), zones::list)
            .named("listZones", "List the zones that this node serves, with the records that delegate them")
            .status(200, "The zones."),
        route(Method::PUT, ONE, Global(&[Admin]), zones::enable)
            .named("enableZone", "Make all nodes name servers of a zone whose names lead to the PoPs")
            .note("A zone that the settings have already stays as it is.")
            .with(changes),
        route(Method::DELETE, ONE, Global(&[Admin]), zones::disable)
            .named("disableZone", "Remove a zone from the settings; the last one takes their section with it")
            .with(changes),
    ]
}

pub(super) fn plans() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/plan/{name}", Global(&[Read]), plan::plan)
            .named("getPlan", "Compute a plan from stated numbers or the analytics")
            .note("Each of the response's `inputs` is a query parameter too.")
            .parameter("name", "`latency`, `hit-ratio`, `pops`, `push-or-pull`, `capacity` or `multi-cdn`.")
            .status(200, "The inputs, and the figures with their formulas.")
            .status(404, "There is no such plan."),
    ]
}

fn changes(route: Route) -> Route {
    route
        .statuses(COMMIT_ERRORS)
        .status(200, "The change is committed, and the nodes have tried to apply it.")
        .status(404, "The section, zone or version does not exist.")
        .status(422, "The settings are invalid. The message has a line per problem.")
}
