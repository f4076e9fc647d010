//! `/v1/dns/zones`: adds a zone to the mesh's settings or removes it, and lists the records that delegate it.

use std::{collections::BTreeSet, time::Duration};

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_anycast::dns::ZoneSettings;
use starling_api::{
    dns::{ZoneChange, ZoneStatus, ZonesReport},
    report,
    settings::SettingsChange,
};
use starling_base::channels::seen;
use starling_proto::{purge::kinds::SETTING, roster::Roster};
use toml::{Table, Value};

use super::{
    Answer, Api, ApiError, JsonBody,
    mesh_settings::{check, edit_section, settled},
};

/// The time for the nodes to enter their new listeners in the roster.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(5);
const ALIASES_MAX: usize = 20;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewZone {
    /// The URL or path of an MMDB file, which replaces the first of `geo.urls` or `geo.files`.
    geoip: Option<String>,
    /// The value of `dns.port`.
    port: Option<u16>,
}

pub(super) async fn list(api: Api) -> Answer<Json<ZonesReport>> {
    Ok(Json(report!(ZonesReport { zones: served(&api)? })))
}

pub(super) async fn enable(
    api: Api,
    Path(zone): Path<String>,
    JsonBody(NewZone { geoip, port }): JsonBody<NewZone>,
) -> Answer<Json<ZoneChange>> {
    let (name, mut change) = (plain(&zone), SettingsChange::default());
    let add_zone = |now: Option<&str>| {
        edited(now, "dns", |dns| {
            dns.extend(port.map(|port| ("port".to_owned(), i64::from(port).into())));
            let mut zones = take_list(dns, "zones");
            if !zones.iter().any(|zone| is_called(zone, &name)) {
                let keys =
                    [("name".to_owned(), name.as_str().into()), ("names".to_owned(), vec!["@", "*"].into())];
                zones.push(Table::from_iter(keys).into());
            }
            dns.insert("zones".to_owned(), zones.into());
        })
    };
    if let Some(source) = geoip {
        // An invalid zone must not leave half of the change behind.
        let text = add_zone(api.state.records.catalog().value(SETTING.name, "dns"))?;
        check(&api, text.unwrap_or_default()).await?;
        let key = if source.contains("://") { "urls" } else { "files" };
        let add_source = |geo: &mut Table| {
            let mut sources = take_list(geo, key);
            if !sources.iter().any(|known| known.as_str() == Some(source.as_str())) {
                sources =
                    [Value::from(source.as_str())].into_iter().chain(sources.into_iter().skip(1)).collect();
            }
            geo.insert(key.to_owned(), sources.into());
        };
        edit_section(&mut change, &api, "geo", None, &|now| edited(now, "geo", add_source)).await?;
    }
    edit_section(&mut change, &api, "dns", None, &add_zone).await?;
    let change = settled(change, &api).await;
    let mut catalog = api.state.records.watch();
    let listed = seen(&mut catalog, |catalog| {
        let roster = Roster::of(catalog);
        let mut nodes = roster.nodes.values().filter(|node| change.nodes.contains(&node.claim.name));
        nodes.all(|node| node.public.as_ref().is_some_and(|public| !public.dns.is_empty()))
    });
    // A node that cannot listen is among the departures, and is no name server.
    let _ = tokio::time::timeout(ROSTER_TIMEOUT, listed).await;
    api.state.applier()?.settle().await;
    let zones = served(&api)?.into_iter().filter(|zone| zone.name == name).collect();
    Ok(Json(ZoneChange { change, zones }))
}

pub(super) async fn disable(api: Api, Path(zone): Path<String>) -> Answer<Json<SettingsChange>> {
    let (name, mut change) = (plain(&zone), SettingsChange::default());
    let edit = |now: Option<&str>| {
        let (mut before, mut after) = (0, 0);
        let text = edited(now, "dns", |dns| {
            let mut zones = take_list(dns, "zones");
            before = zones.len();
            zones.retain(|zone| !is_called(zone, &name));
            after = zones.len();
            dns.insert("zones".to_owned(), zones.into());
        })?;
        match before == after {
            true => Err(ApiError::not_found(format!("the settings of the mesh have no zone {name}"))),
            false => Ok(text.filter(|_| after > 0)),
        }
    };
    edit_section(&mut change, &api, "dns", None, &edit).await?;
    Ok(Json(settled(change, &api).await))
}

/// Changes a table of a text. The text keeps its comments only if nothing changes.
fn edited(text: Option<&str>, table: &str, edit: impl FnOnce(&mut Table)) -> Answer<Option<String>> {
    let text = text.unwrap_or_default();
    let root: Table =
        text.parse().map_err(|_| ApiError::invalid(format!("the section {table} is not TOML")))?;
    let mut keys = root.get(table).and_then(Value::as_table).cloned().unwrap_or_default();
    edit(&mut keys);
    let new = Table::from_iter([(table.to_owned(), keys.into())]);
    Ok(Some(if new == root { text.to_owned() } else { new.to_string() }))
}

/// A single value counts as a list of one.
fn take_list(table: &mut Table, key: &str) -> Vec<Value> {
    match table.remove(key) {
        Some(Value::Array(items)) => items,
        other => Vec::from_iter(other),
    }
}

fn is_called(zone: &Value, name: &str) -> bool {
    zone.get("name").and_then(Value::as_str).is_some_and(|written| plain(written) == name)
}

fn served(api: &Api) -> Answer<Vec<ZoneStatus>> {
    let services = api.state.service_views();
    let mut hosts = Vec::from_iter(services.sorted().flat_map(|service| &service.hosts));
    let pending = api.state.certificates.pending();
    let live = BTreeSet::from_iter(pending.iter().filter(|one| one.certificate_first).map(|one| &one.host));
    hosts.retain(|host| !live.contains(host));
    Ok(api.state.applier()?.zones().iter().map(|zone| status(zone, &hosts)).collect())
}

fn status(zone: &ZoneSettings, hosts: &[&String]) -> ZoneStatus {
    let name = plain(&zone.name);
    let line = |owner: &str, kind: &str, data: String| {
        format!("{}. {} IN {kind} {data}", plain(owner), zone.zone_ttl_s)
    };
    let mut delegation =
        Vec::from_iter(zone.nameservers.iter().map(|server| line(&name, "NS", plain(&server.name) + ".")));
    for server in &zone.nameservers {
        let glue = server.addresses.iter();
        delegation.extend(
            glue.map(|ip| line(&server.name, if ip.is_ipv4() { "A" } else { "AAAA" }, ip.to_string())),
        );
    }
    let is_below = |one: &str, other: &str| format!(".{one}").ends_with(&format!(".{other}"));
    // The apex of a domain cannot be an alias (RFC 1034 section 3.6.2).
    let may_be_alias = |host: &str| {
        host.matches('.').count() > 1
            && host.parse::<std::net::IpAddr>().is_err()
            && !is_below(host, &name)
            && !is_below(&name, host)
    };
    let alias = |host: &&String| Some(line(host, "CNAME", zone.cname_target(host)? + "."));
    let aliases =
        hosts.iter().filter(|host| may_be_alias(host)).filter_map(alias).take(ALIASES_MAX).collect();
    report!(ZoneStatus { name, delegation, aliases })
}

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}
