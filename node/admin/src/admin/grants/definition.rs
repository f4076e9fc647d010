//! Refuses an editor's definition that leaves the grant. What the current definition has may stay, so that a narrower grant blocks no
//! unrelated change.
//!
//! No definition from the API names files or sockets, whoever writes it.

use std::time::Duration;

use starling_api::grants::ServiceGrant;
use starling_edge::ServiceSettings;
use starling_origin::reach::{Claims, Reach, Server, look_up};
use starling_rules::{facts::Fact, language::Uses};
use starling_state::{
    grants::{Right, named_by},
    services::FROM_FILE,
};
use tokio::time::{Instant, timeout_at};

use super::{bounds, current::grant_of, domains::Domains};
use crate::admin::{AdminState, Answer, Api, ApiError, Permit, site_redirects::own_list};

/// The time for the names of all new servers.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(10);
/// A claim has at most so many addresses.
const CLAIMED_MAX: usize = 16;

/// Returns warnings, or refuses a definition that the caller may not give this service.
pub(crate) async fn check(api: &Api, permit: &Permit, name: &str, definition: &str) -> Answer<Vec<String>> {
    if permit.is_admin() {
        return Ok(Vec::new());
    }
    if definition == FROM_FILE {
        return Err(ApiError::forbidden("only an administrator can return a service to the nodes' files"));
    }
    let state = &api.state;
    let new = state.editor.parse(name, definition).map_err(ApiError::invalid)?;
    let old = state.editor.current(name).unwrap_or_default();
    let grant = grant_of(state, name);

    bounds::check(&old, &new).map_err(ApiError::forbidden)?;
    check_names(state, &grant, &old, &new)?;
    check_bans(&old, &new)?;
    let claims = claim_servers(state, &grant, &old, &new).await?;
    let unknown = claims.iter().filter(|(_, addresses)| addresses.is_empty());
    Ok(unknown.map(|(server, _)| format!("service {name}: DNS has no address for {server}")).collect())
}

/// Refuses the condition of a function that reads a list outside the grant.
pub(crate) fn check_condition(
    state: &AdminState,
    permit: &Permit,
    service: &str,
    uses: &Uses<Fact>,
) -> Answer<()> {
    if permit.is_admin() {
        return Ok(());
    }
    let granted = grant_of(state, service).lists;
    match uses.lists.iter().find(|list| !granted.contains(*list)) {
        Some(list) => Err(outside(&format!("the list {list}"), service)),
        None => Ok(()),
    }
}

/// Judges the new servers of a definition as their connections will be. Returns the addresses of those that the grant does not name.
pub(super) async fn claim_servers(
    state: &AdminState,
    grant: &ServiceGrant,
    old: &ServiceSettings,
    new: &ServiceSettings,
) -> Answer<Claims> {
    let services = state.edge()?.current_services();
    let reach = Reach::new(&new.name, &grant.servers, grant.claims.clone(), services.directory());
    if let Some(field) = new.forged_client_field()
        && let Some(server) = new.origin_servers().find(|server| !reach.names(server))
    {
        return Err(outside(
            &format!("sending {server} another `{field}` than the visitor's address"),
            &new.name,
        ));
    }

    // A granted name is reached wherever it leads, so only its certificate keeps an editor who controls its DNS from another server.
    let unverified = &new.unverified_servers() - &old.unverified_servers();
    if let Some(server) = unverified.iter().find(|server| server.address().is_none() && reach.names(server)) {
        return Err(ApiError::forbidden(format!(
            "only an administrator can turn off `tls_verify` for {server}"
        )));
    }

    let deadline = Instant::now() + LOOKUPS_TIMEOUT;
    let mut claims = Claims::new();
    for entry in &(&new.named_servers() - &old.named_servers()) - &grant.servers {
        let Some(server) = server_of(&entry).filter(|server| !reach.names(server)) else { continue };
        let mut addresses = timeout_at(deadline, look_up(&server.host))
            .await
            .map_err(|_| ApiError::unavailable(format!("DNS has not answered for {server} in time")))?;
        addresses.truncate(CLAIMED_MAX);
        for address in &addresses {
            let verdict = reach.check(&server, *address).await;
            verdict.map_err(|refusal| {
                ApiError::forbidden(format!("{refusal}; an administrator can grant it"))
            })?;
        }
        claims.insert(server.to_string(), addresses.into_iter().collect());
    }
    Ok(claims)
}

/// The one server behind an entry of `named_servers`. A wildcard has none.
pub(super) fn server_of(entry: &str) -> Option<Server> {
    if entry.contains('/') || entry.starts_with('*') {
        return Server::of_url(entry);
    }
    Some(Server::of_authority(entry, 443))
}

fn check_names(
    state: &AdminState,
    grant: &ServiceGrant,
    old: &ServiceSettings,
    new: &ServiceSettings,
) -> Answer<()> {
    let added = |right: Right| &named_by(right, new) - &named_by(right, old);
    let domains = Domains::of(state, &new.name)?;
    for host in added(Right::Domains) {
        domains.demand(&host)?;
    }
    // One server has many sites, and these names choose among them.
    for host in added(Right::OriginHosts).difference(&grant.origin_hosts) {
        if domains.demand(host).is_err() {
            return Err(outside(&format!("asking an origin for the host {host}"), &new.name));
        }
    }
    if let Some(list) =
        added(Right::Lists).difference(&grant.lists).find(|list| **list != own_list(&new.name))
    {
        return Err(outside(&format!("the list {list}"), &new.name));
    }

    // Purge scripts name a service by an id or by a host, so either could divert those of another service.
    let views = state.service_views();
    for id in new.purge_ids.iter().filter(|id| !old.purge_ids.contains(id)) {
        if id.contains(['.', '*']) || views.for_host(id).is_some_and(|owner| owner.hosts.contains(id)) {
            domains.demand(id)?;
        }
        if views.for_id(id).is_some_and(|owner| owner.name != new.name) {
            return Err(ApiError::forbidden(format!("the purge id {id:?} belongs to another service")));
        }
    }
    Ok(())
}

/// Other services read a list that a limit fills, so neither the limit nor its condition may change.
fn check_bans(old: &ServiceSettings, new: &ServiceSettings) -> Answer<()> {
    let bans = new.rules.iter().filter(|rule| rule.limit.as_ref().is_some_and(|limit| limit.list.is_some()));
    for ban in bans {
        if !old.rules.iter().any(|rule| rule.when == ban.when && rule.limit == ban.limit) {
            return Err(ApiError::forbidden(
                "only an administrator can add or change a limit that fills a list",
            ));
        }
    }
    Ok(())
}

fn outside(what: &str, service: &str) -> ApiError {
    ApiError::forbidden(format!("{what} is outside the grant of {service}; an administrator can grant it"))
}
