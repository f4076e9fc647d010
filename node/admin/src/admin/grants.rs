//! `/v1/services/{name}/grant`: what a service and its editors may use.
//!
//! `definition` refuses what an editor may not write, with `domains` and `bounds`. `upkeep` keeps the record in step with definitions.
//! The refusal of a server here is a courtesy: DNS can change afterwards, so each node judges each connection again.

mod bounds;
mod current;
pub(super) mod definition;
pub(super) mod domains;
pub(super) mod upkeep;

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Deserialize;
pub use starling_api::grants::ServiceGrant;
use starling_origin::reach::Entry;
use starling_proto::{purge::kinds::GRANT, ticket::is_name};
use starling_state::grants::{Right, Shares};

use self::current::{Definitions, grant_of};
use super::{Answer, Api, ApiError, JsonBody, Permit, audit, dashboard_service::DASHBOARD, review::Reviewed};

/// An absent field stays as it is.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GrantChange {
    domains: Option<BTreeSet<String>>,
    servers: Option<BTreeSet<String>>,
    origin_hosts: Option<BTreeSet<String>>,
    lists: Option<BTreeSet<String>>,
    /// It replaces all shares.
    #[schemars(with = "Option<Shares>")]
    shares: Option<BTreeMap<String, Option<u64>>>,
    /// It is ignored, so that a client can send back what it has read.
    #[serde(rename = "claims")]
    _claims: Option<serde_json::Value>,
}

pub(super) async fn show(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<ServiceGrant>> {
    permit.demand(&name)?;
    if api.state.records.catalog().value(GRANT.name, &name).is_none() {
        api.state.known_service(&name)?;
    }
    Ok(Json(grant_of(&api.state, &name)))
}

pub(super) async fn set(
    api: Api,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<GrantChange>,
) -> Answer<Json<Reviewed<ServiceGrant>>> {
    if !is_name(&name) || name == DASHBOARD {
        return Err(ApiError::field("name", format!("{name:?} is no service that can have editors")));
    }
    api.state.demand_caught_up()?;
    let definitions = Definitions::of(&api.state, &name);
    let before = grant_of(&api.state, &name);
    let GrantChange { domains, servers, origin_hosts, lists, shares, .. } = change;
    let shares = shares.map(read_shares).transpose()?;
    let mut wanted = Vec::new();
    for (right, entries) in Right::ALL.into_iter().zip([domains, servers, origin_hosts, lists]) {
        // A part that is sent back as it was goes on following the definition.
        let Some(entries) = entries.filter(|entries| entries != before.entries(right)) else { continue };
        for entry in entries.difference(before.entries(right)) {
            check_entry(right, entry).map_err(|why| ApiError::field(right.as_str(), why))?;
        }
        wanted.push((right, entries));
    }

    let written = upkeep::edit(&api.state, &name, |record| {
        for (right, entries) in &wanted {
            *record.stored(*right) = Some(entries.clone());
        }
        record.shares = shares.unwrap_or(record.shares);
    });
    let mut warnings = Vec::new();
    let id = written.await?;
    let result = grant_of(&api.state, &name);
    audit::note(Some(&name), describe(&before, &result));
    if let Some(id) = id {
        api.state.editor.settle(&name).await;
        let (_, missing) = api.applied(id).await;
        warnings.extend(missing.iter().map(|node| format!("the node {node} still has the former grant")));
    }

    if api.state.service(&name).is_none() {
        warnings.push(format!("there is no service {name} yet; its editor can now create it"));
    }
    let used = definitions.named(Right::Servers);
    for server in before.servers.difference(&result.servers).filter(|server| used.contains(*server)) {
        warnings.push(format!("the definition of {name} still uses {server}, which it may no longer reach"));
    }
    Ok(Json(Reviewed { result, warnings }))
}

/// A record may have the shares of a later release, but in a request an unknown key is a mistake.
fn read_shares(shares: BTreeMap<String, Option<u64>>) -> Answer<Shares> {
    if let Some(key) = shares.keys().find(|key| !Shares::KEYS.contains(&key.as_str())) {
        return Err(ApiError::field(
            "shares",
            format!("found {key:?}, but the shares are {}", Shares::KEYS.join(", ")),
        ));
    }
    serde_json::from_value(serde_json::json!(shares))
        .map_err(|error| ApiError::field("shares", error.to_string()))
}

fn check_entry(right: Right, entry: &str) -> Result<(), String> {
    let name = match right {
        Right::Servers => return entry.parse::<Entry>().map(drop),
        Right::Lists => return starling_rules::list::check_name(entry),
        Right::Domains => entry.strip_prefix("*.").unwrap_or(entry),
        Right::OriginHosts => entry,
    };
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    if name.split('.').all(|label| !label.is_empty() && label.bytes().all(is_plain)) {
        return Ok(());
    }
    Err(format!("found {entry:?}, but this is a DNS name in lower case, such as \"shop.example.org\""))
}

/// The difference between two grants, for the audit log.
fn describe(before: &ServiceGrant, after: &ServiceGrant) -> String {
    let mut changes = Vec::new();
    for right in Right::ALL {
        let old = before.entries(right);
        let new = after.entries(right);
        changes.extend(new.difference(old).map(|entry| format!("{} +{entry}", right.as_str())));
        changes.extend(old.difference(new).map(|entry| format!("{} -{entry}", right.as_str())));
    }
    if before.shares != after.shares {
        changes.push(format!("shares {}", serde_json::json!(after.shares)));
    }
    if changes.is_empty() { "no change".to_owned() } else { changes.join(", ") }
}
