//! The table of all routes: method, path, permitted callers, handler and documentation.
//!
//! A new route is a row here and a handler. The S3 API has no rows, because [`super::s3`] recognises its requests by their
//! signatures.

mod access;
mod changes;
mod connectors;
mod functions;
mod grants;
mod inspection;
mod mesh_wide;
mod protection;
pub(super) mod row;
mod usage;
mod waf;

use http::Method;
use serde_json::{Map, Value};
use starling_api::backup::Backup;
use starling_base::tokens::Scope::{Admin, Edit, Purge, Read, Upload};
use starling_bucket::Manifest;

use self::row::{
    Access::{Editor, Global, PerService, Public, Vendor},
    COMMIT_ERRORS, Route, VendorApi, route,
};
use super::{
    analytics, announce, backup, buckets, certificates, dashboard,
    describe::{BODY_ERRORS, JSON, opaque, schema},
    mesh, node, overview, purge, roster, services, telemetry, tokens,
    vendors::{akamai, cloudflare, cloudfront, fastly},
};

pub(super) fn all() -> impl Iterator<Item = Route> {
    [
        this_node(),
        cache(),
        inspection::routes(),
        membership(),
        access::invites(),
        connectors::routes(),
        traffic(),
        mesh_wide::blackholes(),
        mesh_wide::dns(),
        catalog(),
        access::team(),
        mesh_wide::records(),
        mesh_wide::settings(),
        mesh_wide::zones(),
        changes::routes(),
        grants::routes(),
        protection::routes(),
        usage::routes(),
        waf::routes(),
        functions::routes(),
        observability(),
        inspection::checks(),
        mesh_wide::plans(),
        pushed_content(),
        other_cdns(),
    ]
    .into_iter()
    .flatten()
}

fn this_node() -> Vec<Route> {
    vec![
        route(Method::GET, "/", Public, dashboard::page)
            .named("getDashboard", "Show the dashboard")
            .produces("text/html", schema::<String>)
            .status(200, "The page."),
        route(Method::GET, "/dashboard.js", Public, dashboard::script)
            .named("getDashboardScript", "Get the dashboard's script")
            .produces("text/javascript", schema::<String>)
            .status(200, "The file."),
        route(Method::GET, "/dashboard.css", Public, dashboard::style)
            .named("getDashboardStyle", "Get the dashboard's style sheet")
            .produces("text/css", schema::<String>)
            .status(200, "The file."),
        route(Method::PUT, "/v1/dashboard", Global(&[Admin]), dashboard::publish)
            .named("publishDashboard", "Serve the dashboard and this API on a host name, at all nodes")
            .status(200, "The service `dashboard` is committed.")
            .status(409, "Another service has that name, or a node runs an earlier release.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/healthz", Public, node::healthz)
            .named("checkLiveness", "Check that the process is alive")
            .status(200, "The process is alive."),
        route(Method::GET, "/readyz", Public, node::readyz)
            .named("checkReadiness", "Check that the node is ready for clients")
            .note(
                "A node whose disk fails stays ready, because it still serves, and lists that in `problems`.",
            )
            .note("Otherwise a fault of shared storage would take out all nodes at once.")
            .status(200, "The node is ready.")
            .status(503, "The node is draining, or has not caught up with the mesh since its start."),
        route(Method::GET, "/v1/removable", Global(&[Read]), roster::removable)
            .named("checkRemovable", "Check that the mesh can do without this node")
            .status(200, "Other nodes have its log, its catalog, its certificates and its blocks.")
            .status(503, "The mesh still needs the node. The message says why. With the code `last-signer`, it may restart."),
        route(Method::GET, "/metrics", Global(&[Read]), node::metrics)
            .named("getMetrics", "Get the node's metrics")
            .note("A client that accepts only `text/plain` gets the older Prometheus text format.")
            .produces("application/openmetrics-text", schema::<String>)
            .produces("text/plain", schema::<String>)
            .status(200, "All metrics."),
        route(Method::GET, "/v1/openapi.json", PerService(&[Read]), node::openapi)
            .named("getOpenApi", "Get this document")
            .status(200, "The document."),
        route(Method::GET, "/v1/status", PerService(&[Read]), node::status)
            .named("getStatus", "Get the node's status")
            .status(200, "The current status."),
        route(Method::POST, "/v1/reload", Global(&[Admin]), node::reload)
            .named("reload", "Reload the configuration and the certificates")
            .status(200, "The node uses the new services, certificates, routes, routers and DNS zones.")
            .statuses(NODE_ERRORS),
    ]
}

fn cache() -> Vec<Route> {
    vec![
        route(Method::POST, "/v1/purge", PerService(&[Purge]), purge::create)
            .named("purge", "Purge objects")
            .note("A purge applies to the objects of one service that match any of its selectors.")
            .note("URLs are normalised like cache keys. All selectors together may have 256 KiB.")
            .note("If the wait times out after the commit, the status is 200 and `complete` is false.")
            .note("The purge still stands, and `GET /v1/purge/{id}` shows its progress.")
            .note("With an idempotency key, a client can retry through any node of the region.")
            .header(
                "Idempotency-Key",
                "The `idempotency_key`, quoted or not. If both are sent, they must match.",
            )
            .status(200, "The purge is committed.")
            .status(202, "The node has accepted the purge and continues with it. `id` is null.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/purge/{*id}", PerService(&[Purge, Read]), purge::receipt)
            .named("getReceipt", "Get the receipt of a purge")
            .note("Any node can answer. If the wait times out, `complete` is false.")
            .parameter("id", "An id such as `eu/0000019a3f5c2b10/42`. Its slashes may be percent-encoded.")
            .status(200, "The current receipt.")
            .status(400, "The id is malformed.")
            .status(404, "This node does not know the purge.")
            .statuses(NODE_ERRORS),
        route(Method::GET, "/v1/purges", Global(&[Purge, Read]), purge::receipts)
            .named("listReceipts", "List the last purges that were sent to this node")
            .status(200, "The current receipts, the latest first.")
            .statuses(NODE_ERRORS),
        route(Method::POST, "/v1/warm", PerService(&[Purge]), node::warm)
            .named("warm", "Fetch URLs as a client would")
            .status(200, "One result for each URL, in order.")
            .status(429, "Tokens that are limited to a service are warming it four times already.")
            .statuses(NODE_ERRORS),
    ]
}

fn membership() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/peers", Global(&[Read]), mesh::peers)
            .named("listPeers", "List the nodes of the mesh, as this node sees them")
            .status(200, "All known nodes, including this one."),
        route(Method::DELETE, "/v1/peers/{node}", Global(&[Admin]), roster::remove_peer)
            .named(
                "removePeer",
                "Remove a permanently absent node from the roster and its region's Raft group",
            )
            .note("A silent voter stays a member until then, because a smaller group survives fewer losses.")
            .note("A removed node that returns is added again.")
            .parameter("node", "The node's name or id.")
            .status(200, "The mesh no longer expects the node.")
            .status(404, "The node is unknown.")
            .status(409, "The node is alive.")
            .status(503, "The node is not removed yet. A retry may help."),
        route(Method::POST, "/v1/peers/{node}/revoke", Global(&[Admin]), roster::revoke)
            .named("revokePeer", "Shut a node's key out of the mesh for good")
            .parameter("node", "The node's name or id.")
            .status(200, "The revocation is committed.")
            .statuses(ROSTER_ERRORS),
        route(Method::GET, "/v1/regions", Global(&[Read]), roster::regions)
            .named("listRegions", "List the regions, as this node sees them")
            .status(200, "The regions, by name."),
        route(Method::DELETE, "/v1/regions/{region}", Global(&[Admin]), roster::retire)
            .named("retireRegion", "Retire a region that has no live node")
            .note("Its purges stay in effect. A node that starts there reopens it.")
            .parameter("region", "The region's name.")
            .status(200, "Nodes no longer need a lease on the region.")
            .statuses(ROSTER_ERRORS),
        route(Method::POST, "/v1/regions/{region}/recover", Global(&[Admin]), roster::recover)
            .named("recoverRegion", "Form a new Raft group from the live nodes of a region without a quorum")
            .parameter("region", "The region's name.")
            .status(200, "The new group has a leader.")
            .statuses(ROSTER_ERRORS),
        route(Method::PUT, "/v1/ordering-region", Global(&[Admin]), roster::choose_order)
            .named("setOrderingRegion", "Choose the region that orders changes")
            .status(200, "The choice, and the region that orders changes now.")
            .statuses(ROSTER_ERRORS),
        route(Method::DELETE, "/v1/ordering-region", Global(&[Admin]), roster::reset_order)
            .named("resetOrderingRegion", "Let the first region by name order changes")
            .status(200, "The region that orders changes now.")
            .statuses(ROSTER_ERRORS),
        route(Method::GET, "/v1/ring", Global(&[Read]), mesh::ring)
            .named("getRing", "Get the ring of this PoP, and the owner of an object")
            .status(200, "The nodes of the ring, and the object's owner and replicas."),
        route(Method::GET, "/v1/mesh", Global(&[Read]), overview::nodes)
            .named("listNodes", "Get the status, load and routes of every node")
            .status(200, "The nodes, sorted by region, PoP and name."),
        route(Method::GET, "/v1/mesh/purges", PerService(&[Read]), overview::purges)
            .named("listPurges", "List the last 50 purges of all regions")
            .status(200, "The purges, the latest first."),
    ]
}

fn traffic() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/routes", Global(&[Read]), announce::routes)
            .named("getRoutes", "Get the node's announcements, with the reason for each choice")
            .status(200, "Adverts, notes, drains, PoPs, DNS weights and BGP sessions.")
            .status(503, UNDECIDED),
        route(Method::GET, "/v1/routes/adverts", Global(&[Read]), announce::adverts)
            .named("getAdverts", "Get only the announcements, as health-check sidecars do")
            .status(200, "The adverts, sorted by prefix, and then the blackholes.")
            .status(503, UNDECIDED),
        route(Method::POST, "/v1/drain", Global(&[Admin]), announce::set_draining::<true>)
            .named("drain", "Move traffic away from the node or its PoP, which keeps serving")
            .status(200, "The drain has begun, or is staged until the neighbours have spare capacity.")
            .statuses(NODE_ERRORS),
        route(Method::POST, "/v1/undrain", Global(&[Admin]), announce::set_draining::<false>)
            .named("undrain", "End a drain")
            .status(200, "The drain has ended.")
            .statuses(NODE_ERRORS),
        route(Method::POST, "/v1/mesh/nodes/{node}/drain", Global(&[Admin]), overview::set_draining::<true>)
            .named("drainNode", "Relay /v1/drain to any live node")
            .parameter("node", "The node's name or id.")
            .status(200, "The state of the drain."),
        route(
            Method::POST,
            "/v1/mesh/nodes/{node}/undrain",
            Global(&[Admin]),
            overview::set_draining::<false>,
        )
        .named("undrainNode", "Relay /v1/undrain to any live node")
        .parameter("node", "The node's name or id.")
        .status(200, "The state of the drain."),
    ]
}

fn catalog() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/services", PerService(&[Read]), services::list)
            .named("listServices", "List the services, as this node serves them")
            .status(200, "The services that the token covers."),
        route(Method::GET, "/v1/services/{name}", PerService(&[Read]), services::show)
            .named("getService", "Get a service, as this node serves it")
            .parameter("name", "The service's name.")
            .status(200, "The service.")
            .status(404, "There is no such service."),
        route(Method::POST, "/v1/services", Global(&[Admin]), services::create)
            .named("createService", "Create a service on all nodes")
            .with(with_definition)
            .note("The body must contain `name`.")
            .status(409, "A service of this name exists."),
        route(Method::PUT, "/v1/services/{name}", Editor, services::put)
            .named("setService", "Create or change a service on all nodes")
            .parameter("name", "The service's name.")
            .with(with_definition)
            .note("It overrides a service of the same name in a node's file.")
            .status(200, "The change is committed."),
        route(Method::DELETE, "/v1/services/{name}", Global(&[Admin]), services::delete)
            .named("deleteService", "Delete a service on all nodes, even where a file defines it")
            .parameter("name", "The service's name.")
            .note("Its objects stay cached, and a new service of the same name finds them. Purge it first.")
            .status(200, "The deletion is committed.")
            .status(404, "There is no such service.")
            .statuses(COMMIT_ERRORS),
        route(Method::POST, "/v1/services/{name}/reset", Global(&[Admin]), services::reset)
            .named("resetService", "Undo all run-time changes of a service, so that each node's file applies")
            .parameter("name", "The service's name.")
            .status(200, "The change is committed.")
            .status(404, "The service was never changed at run time.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/backup", Global(&[Admin]), backup::backup)
            .named("getBackup", "Get all services, tokens and certificates, with their private keys")
            .status(200, "The state of the mesh, as this node last knew it.")
            .status(503, "The node is new, and has not caught up with the mesh."),
        route(Method::POST, "/v1/backup/overwrite", Global(&[Admin]), backup::overwrite)
            .named("overwriteFromBackup", "Set the items in a part of a backup, whatever has changed since")
            .note("The part needs all records of a list. The code of a function must be restored first.")
            .accepts(JSON, schema::<Backup>)
            .status(200, "All of it is committed.")
            .statuses(COMMIT_ERRORS),
        route(Method::POST, "/v1/backup", Global(&[Admin]), backup::restore)
            .named("restoreBackup", "Restore a backup, or a part of one")
            .note("Whatever the mesh has changed since the backup stays as it is, so a retry does no harm.")
            .accepts(JSON, schema::<Backup>)
            .status(200, "All of it is committed.")
            .statuses(COMMIT_ERRORS),
        route(Method::GET, "/v1/certificates", PerService(&[Read]), certificates::list)
            .named("listCertificates", "List the certificates that this node presents")
            .status(200, "The certificates from files, from ACME and from uploads."),
        route(Method::PUT, "/v1/certificates/{name}", PerService(&[Admin, Edit]), certificates::upload)
            .named("setCertificate", "Upload a certificate to all nodes")
            .note(
                "The body holds the certificate, its chain and its key. It replaces an upload of this name.",
            )
            .parameter("name", "A name has up to 64 of `a-z`, `0-9`, `-`, `_` and `.`.")
            .accepts("application/x-pem-file", schema::<String>)
            .statuses(CERTIFICATE_CHANGE)
            .status(413, "The body is incomplete or larger than 1 MiB.")
            .status(422, "The name is invalid, or the body is not a chain with its key.")
            .status(507, "There are too many certificates."),
        route(Method::DELETE, "/v1/certificates/{name}", PerService(&[Admin, Edit]), certificates::delete)
            .named("deleteCertificate", "Delete an uploaded certificate on all nodes")
            .parameter("name", "The name of the upload.")
            .statuses(CERTIFICATE_CHANGE)
            .status(404, "No certificate was uploaded under this name."),
        route(Method::GET, "/v1/tokens", PerService(&[Admin, Edit]), tokens::list)
            .named("listTokens", "List the tokens of the mesh and of this node's file")
            .note("An editor lists, creates and revokes only tokens within the editor's own rights.")
            .status(200, "The tokens, without their secrets."),
        route(Method::POST, "/v1/tokens", PerService(&[Admin, Edit]), tokens::create)
            .named("createToken", "Create a token on all nodes")
            .note("It replaces an expired token of the same name.")
            .note("The node waits up to five seconds for all nodes to apply it.")
            .status(201, "The token. No other response contains it.")
            .status(409, "The name is taken.")
            .status(422, "A field is invalid, or the catalog is full.")
            .statuses(COMMIT_ERRORS),
        route(Method::DELETE, "/v1/tokens/{name}", PerService(&[Admin, Edit]), tokens::revoke)
            .named("revokeToken", "Revoke a token on all nodes")
            .note("The node waits up to five seconds for all nodes to apply it. The call can be repeated.")
            .status(200, "The revocation is committed.")
            .status(404, "There is no such token.")
            .status(409, "The token is in the node's file.")
            .statuses(COMMIT_ERRORS),
    ]
}

fn observability() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/analytics", PerService(&[Read]), analytics::traffic)
            .named("getTraffic", "Get the traffic of the whole mesh over time")
            .status(200, "The time series and its totals."),
        route(Method::GET, "/v1/analytics/top", PerService(&[Read]), analytics::top)
            .named("getTopLists", "Get the top URLs, top misses and last errors of the whole mesh")
            .status(200, "The lists."),
        route(Method::GET, "/v1/analytics/timings", PerService(&[Read]), analytics::timings)
            .named("getTimings", "Get what the browsers of visitors have measured")
            .status(200, "The percentiles by service, PoP, country and network."),
        route(Method::GET, "/v1/steering", PerService(&[Read]), analytics::steering)
            .named("getSteering", "Get the shares of the CDNs of each service, and their reasons")
            .status(200, "This node's current decision."),
        route(Method::GET, "/v1/logs", PerService(&[Read]), telemetry::logs)
            .named("followLogs", "Follow the requests of all nodes")
            .note("A token that is limited to some services sees only their requests.")
            .produces("application/x-ndjson", schema::<String>)
            .status(200, "An endless stream. Each line is a request, a `notice` about gaps, or empty.")
            .status(429, "The viewers of a service have used their share of the streams.")
            .status(503, "The node already has 16 followers."),
        route(Method::GET, "/v1/alerts", Global(&[Read]), telemetry::alerts)
            .named("listAlerts", "List the alerts of the mesh")
            .status(200, "The alerts that fire or were resolved within a day, the latest first."),
        route(Method::POST, "/v1/alerts/test", Global(&[Admin]), telemetry::test_alerts)
            .named("testAlerts", "Send a test to the mesh's webhook and addresses")
            .status(200, "Each recipient, with the error if its server has not taken the test.")
            .status(409, "The mesh has no recipient."),
        route(Method::POST, "/v1/services/{name}/alerts/test", Editor, telemetry::test_service_alerts)
            .named("testServiceAlerts", "Send a test to the recipients of a service")
            .status(200, "Each recipient, with the error if its server has not taken the test.")
            .status(404, "There is no such service.")
            .status(409, "The service has no recipient.")
            .status(429, "This node has sent ten tests for the service within an hour."),
    ]
}

fn pushed_content() -> Vec<Route> {
    vec![
        route(Method::GET, "/v1/buckets/{service}", PerService(&[Upload, Read]), buckets::summary)
            .named("listReleases", "List the releases of a bucket")
            .status(200, "The releases, the newest first."),
        route(Method::DELETE, "/v1/buckets/{service}", PerService(&[Admin]), buckets::clear)
            .named("clearBucket", "Delete all releases of a bucket")
            .statuses(BUCKET_WRITE),
        route(Method::GET, "/v1/buckets/{service}/files", PerService(&[Upload, Read]), buckets::list)
            .named("listFiles", "List files")
            .status(200, "A page of files, in byte order."),
        // The scope `read` is for monitoring: it shows names and sizes, and no content.
        route(Method::GET, "/v1/buckets/{service}/files/{*path}", PerService(&[Upload]), buckets::download)
            .named("getFile", "Download a file, or a range of it, past the cache")
            .produces("*/*", opaque)
            .status(200, "The file."),
        route(Method::PUT, "/v1/buckets/{service}/files/{*path}", PerService(&[Upload]), buckets::upload)
            .named("putFile", "Upload a file")
            .accepts("*/*", opaque)
            .statuses(BUCKET_WRITE),
        route(Method::DELETE, "/v1/buckets/{service}/files/{*path}", PerService(&[Upload]), buckets::delete)
            .named("deleteFile", "Delete a file")
            .statuses(BUCKET_WRITE),
        route(Method::POST, "/v1/buckets/{service}/missing", PerService(&[Upload]), buckets::missing)
            .named("findMissingBlocks", "Find the blocks that must be uploaded")
            .unaudited()
            .status(200, "The other blocks are kept while the client repeats this call every `renew_ms`."),
        route(Method::PUT, BLOCK, PerService(&[Upload]), buckets::upload_block)
            .named("putBlock", "Upload a block")
            .unaudited()
            .accepts("*/*", opaque)
            .status(200, "The promised copies are on disk."),
        route(Method::GET, BLOCK, PerService(&[Admin]), buckets::download_block)
            .named("getBlock", "Download a block")
            .produces("application/octet-stream", opaque)
            .status(200, "Its bytes."),
        route(Method::GET, "/v1/buckets/{service}/inventory", PerService(&[Admin]), buckets::inventory)
            .named("getInventory", "List the blocks of all kept releases, for a backup")
            .status(200, "The head and its blocks."),
        route(Method::POST, "/v1/buckets/{service}/inventory", PerService(&[Admin]), buckets::restore)
            .named("restoreBucket", "Restore releases or files from a backup, whose blocks are uploaded")
            .statuses(BUCKET_WRITE),
        route(Method::POST, "/v1/buckets/{service}/releases", PerService(&[Upload]), buckets::release)
            .named("createRelease", "Replace all files at once")
            .note("A dry run has no receipt.")
            .accepts(JSON, schema::<Manifest>)
            .statuses(BUCKET_WRITE),
        route(Method::POST, "/v1/buckets/{service}/rollback", PerService(&[Upload]), buckets::rollback)
            .named("rollBack", "Serve a kept release again, by default the previous one")
            .statuses(BUCKET_WRITE),
        route(Method::GET, "/v1/buckets/{service}/copies", PerService(&[Upload, Read]), buckets::copies)
            .named("countCopies", "Count the copies of all blocks")
            .status(200, "The counts on live nodes."),
        route(Method::POST, "/v1/buckets/{service}/home", PerService(&[Admin]), buckets::move_home)
            .named("moveHome", "Make this node's region the home of a bucket")
            .statuses(BUCKET_WRITE),
    ]
}

fn other_cdns() -> Vec<Route> {
    vec![
        route(Method::GET, "/client/v4/zones", Vendor(CLOUDFLARE, &[Purge, Read]), cloudflare::zones)
            .named("cloudflareListZones", "Cloudflare: find a zone")
            .note("`name` is a host of the service, or the domain above its hosts.")
            .status(200, "The services, as zones."),
        route(Method::GET, "/client/v4/zones/", Vendor(CLOUDFLARE, &[Purge, Read]), cloudflare::zones)
            .named("cloudflareListZonesWithSlash", "Cloudflare: find a zone, as its WordPress plugin does")
            .status(200, "The services, as zones."),
        route(Method::POST, ZONE_CACHE, Vendor(CLOUDFLARE, &[Purge]), cloudflare::purge::<false>)
            .named("cloudflarePurge", "Cloudflare: purge")
            .with(zone_purge),
        route(Method::DELETE, ZONE_CACHE, Vendor(CLOUDFLARE, &[Purge]), cloudflare::purge::<false>)
            .named("cloudflarePurgeByDelete", "Cloudflare: purge, as older clients do")
            .with(zone_purge),
        route(
            Method::POST,
            "/client/v4/zones/{zone}/invalidate_cache",
            Vendor(CLOUDFLARE, &[Purge]),
            cloudflare::purge::<true>,
        )
        .named("cloudflareInvalidate", "Cloudflare: soft purge")
        .with(zone_purge),
        route(
            Method::GET,
            "/client/v4/user/tokens/verify",
            Vendor(CLOUDFLARE, &[Purge, Read]),
            cloudflare::verify,
        )
        .named("cloudflareVerifyToken", "Cloudflare: verify a token")
        .status(200, "The token is valid."),
        route(Method::GET, "/realms/fastly/.well-known/openid-configuration", Public, fastly::accounts)
            .named("fastlyGetOpenIdConfiguration", "Fastly: get the document that its CLI reads at start")
            .status(200, "The object is empty, because there is no single sign-on."),
        route(Method::GET, "/service", Vendor(FASTLY, &[Purge, Read]), fastly::list)
            .named("fastlyListServices", "Fastly: list services")
            .status(200, "The services that the token covers, on one page."),
        route(Method::GET, "/service/search", Vendor(FASTLY, &[Purge, Read]), fastly::search)
            .named("fastlyFindService", "Fastly: find a service by its name")
            .status(200, "The service and its id."),
        route(Method::POST, "/service/{service}/purge", Vendor(FASTLY, &[Purge]), fastly::purge_keys)
            .named("fastlyPurgeKeys", "Fastly: purge by surrogate keys")
            .header("Surrogate-Key", "The keys. A JSON body may list them as `surrogate_keys` instead.")
            .status(200, "Each key, with the id of the receipt."),
        route(Method::POST, "/service/{service}/purge/{*key}", Vendor(FASTLY, &[Purge]), fastly::purge_key)
            .named("fastlyPurgeKey", "Fastly: purge by one surrogate key")
            .parameter("key", "The key may contain slashes.")
            .status(200, "`id` is the id of the receipt."),
        route(Method::POST, "/service/{service}/purge_all", Vendor(FASTLY, &[Purge]), fastly::purge_all)
            .named("fastlyPurgeAll", "Fastly: purge a service")
            .status(200, "The service is purged."),
        route(Method::POST, "/purge/{*url}", Vendor(FASTLY, &[Purge]), fastly::purge_url)
            .named("fastlyPurgeUrl", "Fastly: purge a URL")
            .parameter("url", "The URL, unescaped and with its query.")
            .status(200, "`id` is the id of the receipt."),
        route(Method::GET, INVALIDATIONS, Vendor(CLOUDFRONT, &[Purge]), cloudfront::list)
            .named("cloudfrontListInvalidations", "CloudFront: ListInvalidations")
            .status(200, "The invalidations that this node accepted, the latest first."),
        route(Method::POST, INVALIDATIONS, Vendor(CLOUDFRONT, &[Purge]), cloudfront::create)
            .named("cloudfrontCreateInvalidation", "CloudFront: CreateInvalidation")
            .note("A distribution is a service.")
            .accepts("text/xml", schema::<String>)
            .status(201, "The invalidation. It is `Completed` when every node has applied it."),
        route(Method::GET, INVALIDATION, Vendor(CLOUDFRONT, &[Purge]), cloudfront::show)
            .named("cloudfrontGetInvalidation", "CloudFront: GetInvalidation")
            .note("Every node knows the status. Only the node that accepted the paths knows them.")
            .status(200, "The invalidation."),
        route(Method::POST, "/ccu/v3/{action}/{kind}", Vendor(AKAMAI, &[Purge]), akamai::purge)
            .named("akamaiPurge", "Akamai: Fast Purge")
            .with(fast_purge),
        route(Method::POST, "/ccu/v3/{action}/{kind}/{network}", Vendor(AKAMAI, &[Purge]), akamai::purge)
            .named("akamaiPurgeNetwork", "Akamai: Fast Purge")
            .with(fast_purge)
            .parameter("network", "The only network is `production`."),
    ]
}

fn with_definition(route: Route) -> Route {
    route
        .note("The body is one `[[services]]` table of the configuration, without keys that name files.")
        .accepts("application/toml", schema::<String>)
        .accepts(JSON, schema::<Map<String, Value>>)
        .status(201, "The new service is committed.")
        .statuses(BODY_ERRORS)
        .statuses(COMMIT_ERRORS)
        .status(422, "The definition is invalid, or a host is taken. The message has a line per problem.")
}

fn zone_purge(route: Route) -> Route {
    route
        .parameter("zone", "A service's name, one of its hosts, or its id in `/client/v4/zones`.")
        .accepts(JSON, cloudflare::body_schema)
        .status(200, "The result's `id` is the id of the receipt.")
}

fn fast_purge(route: Route) -> Route {
    route
        .parameter("action", "`invalidate` is a soft purge, and `delete` is a hard one.")
        .parameter("kind", "`url` or `tag`.")
        .accepts(JSON, schema::<akamai::Objects>)
        .status(201, "`purgeId` is the id of the receipt.")
}

const UNDECIDED: &str = "The node has no recent decision: it has just started, or it is stalled.";
const NODE_ERRORS: &[(u16, &str)] = &[
    (500, "The node cannot do it. The message says why."),
    (503, "The node is busy or stopping. A retry may help."),
    (504, "The node did not answer in time."),
];
const ROSTER_ERRORS: &[(u16, &str)] = &[
    (404, "The node or region is unknown."),
    (409, "The command does not fit the state of the mesh. The message says why."),
    (503, "The change is not known to be committed. A retry does no harm."),
];
const CERTIFICATE_CHANGE: &[(u16, &str)] = &[
    (200, "All nodes except those in `missed` apply the change to new connections."),
    (409, "The change cannot reach other nodes, because `mesh.secret_file` is not set."),
    (503, "The node is stopping."),
];
const BUCKET_WRITE: &[(u16, &str)] = &[
    (200, "The change is durable, and all live nodes have applied it."),
    (202, "The change is durable, but some live nodes have not applied it yet."),
    (504, "The outcome is unknown. After any other error, nothing was changed."),
];

const BLOCK: &str = "/v1/buckets/{service}/blocks/{id}";
const ZONE_CACHE: &str = "/client/v4/zones/{zone}/purge_cache";
const INVALIDATION: &str = "/2020-05-31/distribution/{distribution}/invalidation/{id}";
const INVALIDATIONS: &str = "/2020-05-31/distribution/{distribution}/invalidation";
const CLOUDFLARE: &VendorApi = &VendorApi {
    schemes: &["bearer", "x-auth-key"],
    errors: "An error in Cloudflare's format.",
    signed_body_bytes_max: None,
};
const FASTLY: &VendorApi = &VendorApi {
    schemes: &["fastly-key"],
    errors: "An error in Fastly's format.",
    signed_body_bytes_max: None,
};
const CLOUDFRONT: &VendorApi = &VendorApi {
    schemes: &["sigv4"],
    errors: "An error in CloudFront's XML.",
    // The selectors of a purge have at most half of this, which leaves room for their XML.
    signed_body_bytes_max: Some(512 << 10),
};
const AKAMAI: &VendorApi = &VendorApi {
    schemes: &["edgegrid"],
    errors: "An error in Akamai's `application/problem+json`.",
    signed_body_bytes_max: Some(50_000),
};
