//! `/v1/connectors`: the tokens with which origins without a public address dial the nodes.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, extract::Path};
use futures_util::FutureExt;
use http::{HeaderName, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use starling_analytics::Missing;
use starling_api::connectors::{ConnectorInstance, ConnectorList, ConnectorStatus};
use starling_base::access_log::timestamp;
use starling_connector::{CONNECTORS_MAX, Hub, LEVEL, Presence, Registration, Report};
use starling_proto::{
    purge::{Catalog, EntryId, kinds::CONNECTOR},
    ticket::is_name,
};

use super::{
    AdminState, Answer, Api, ApiError, JsonBody, audit,
    auth::permit::Permit,
    calls::NodeCall,
    levels::demand_level,
    operations::SET_TIMEOUT,
    people::issued::{IssuedKind, attribute},
};

const SERVICES_MAX: usize = 64;
/// Each connector holds sockets at the nodes, which all services share.
const PER_SERVICE_MAX: usize = 8;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewConnector {
    /// Services name it as the origin `connector://NAME`.
    name: String,
    /// The services that may use it. They need not exist yet.
    services: BTreeSet<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ConnectorRevocation {
    name: String,
    /// Whether all nodes have applied it.
    complete: bool,
    /// The nodes that have not.
    missing: Vec<String>,
}

/// Asks a node what it knows of these connectors.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ConnectorsCall(BTreeSet<String>);

impl NodeCall for ConnectorsCall {
    const PATH: &[&str] = &["connectors"];
    type Reply = Vec<Report>;

    async fn run(self, state: &AdminState) -> Answer<Vec<Report>> {
        let reports = state.connectors.iter().flat_map(Hub::reports);
        Ok(reports.filter(|report| self.0.contains(&report.name)).collect())
    }
}

pub(super) async fn list(api: Api, permit: Permit) -> Json<ConnectorList> {
    let mut visible: BTreeMap<_, _> = Registration::all(&api.state.records.catalog()).collect();
    visible.retain(|_, registration| {
        registration.services.retain(|service| permit.covers(service));
        !registration.services.is_empty()
    });
    if visible.is_empty() {
        return Json(ConnectorList { connectors: Vec::new(), missing: Vec::new() });
    }

    let (mut reports, missing) = gather_reports(&api.state, visible.keys().cloned().collect()).await;
    let connectors = visible.into_iter().map(|(name, registration)| {
        let reports = reports.remove(&name).unwrap_or_default();
        describe(name, registration, reports)
    });
    Json(ConnectorList { connectors: connectors.collect(), missing })
}

/// Asks all nodes about these connectors. It returns the reports on each, with the names of their nodes.
pub(super) async fn gather_reports(
    state: &AdminState,
    names: BTreeSet<String>,
) -> (BTreeMap<String, Vec<(String, Report)>>, Vec<Missing>) {
    let (replies, missing) = state.ask_all(ConnectorsCall(names)).await;
    let mut reports = BTreeMap::<String, Vec<_>>::new();
    for (claim, reply) in replies {
        for report in reply {
            reports.entry(report.name.clone()).or_default().push((claim.name.clone(), report));
        }
    }
    (reports, missing)
}

pub(super) async fn create(
    api: Api,
    permit: Permit,
    JsonBody(new): JsonBody<NewConnector>,
) -> Answer<(StatusCode, ([(HeaderName, &'static str); 1], Json<ConnectorStatus>))> {
    new.check()?;
    let name = new.name.clone();
    let services = Vec::from_iter(new.services.clone());
    demand_editor(&permit, &services)?;
    note(&name, &services);
    demand_level(&api.state, LEVEL, "take connectors").await?;
    let seeds = api.state.connectors.as_ref().map(Hub::seeds).unwrap_or_default();
    if seeds.is_empty() {
        let message = "a connector dials the nodes' HTTPS port, and no node has one: set `node.https`";
        return Err(ApiError::conflict("unsupported", message));
    }

    let (registration, token) = Registration::issue(&name, services, seeds, api.state.clock.wall_ms());
    let value = json!(registration).to_string();
    let entry =
        edit(&api, name.clone(), move |catalog| new.demand_room(catalog).map(|()| Some(value.clone())))
            .await?;
    api.applied(attribute(&api, &permit, IssuedKind::Connector, &name).await?.unwrap_or(entry)).await;
    let status =
        ConnectorStatus { token: Some(token.to_string()), ..describe(name, registration, Vec::new()) };
    Ok((StatusCode::CREATED, ([(header::CACHE_CONTROL, "no-store")], Json(status))))
}

pub(super) async fn revoke(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
) -> Answer<Json<ConnectorRevocation>> {
    note(&name, &revocable(&api.state.records.catalog(), &name, &permit)?.services);
    let revoked = name.clone();
    let entry =
        edit(&api, name.clone(), move |catalog| revocable(catalog, &revoked, &permit).map(|_| None)).await?;
    let (complete, missing) = api.applied(entry).await;
    Ok(Json(ConnectorRevocation { name, complete, missing }))
}

impl NewConnector {
    fn check(&self) -> Answer<()> {
        if !starling_connector::is_name(&self.name) {
            let message =
                "a name has up to 63 lower-case letters, digits and inner hyphens, and begins with a letter";
            return Err(ApiError::field("name", message));
        }
        if !(1..=SERVICES_MAX).contains(&self.services.len()) || !self.services.iter().all(|one| is_name(one))
        {
            return Err(ApiError::field(
                "services",
                format!("give the names of 1 to {SERVICES_MAX} services"),
            ));
        }
        Ok(())
    }

    fn demand_room(&self, catalog: &Catalog) -> Answer<()> {
        if catalog.value(CONNECTOR.name, &self.name).is_some() {
            let message = format!("the connector {} exists: revoke it, or choose another name", self.name);
            return Err(ApiError::conflict("exists", message));
        }
        let all: Vec<_> = Registration::all(catalog).map(|(_, registration)| registration).collect();
        if all.len() >= CONNECTORS_MAX {
            return Err(ApiError::invalid(format!("the mesh has {CONNECTORS_MAX} connectors: revoke one")));
        }
        for service in &self.services {
            if all.iter().filter(|one| one.serves(service)).count() >= PER_SERVICE_MAX {
                let message = format!("the service {service} has {PER_SERVICE_MAX} connectors: revoke one");
                return Err(ApiError::field("services", message));
            }
        }
        Ok(())
    }
}

async fn edit(
    api: &Api,
    name: String,
    change: impl FnMut(&Catalog) -> Answer<Option<String>> + Send + 'static,
) -> Answer<EntryId> {
    let records = api.state.records.clone();
    let edit = async move { records.edit(CONNECTOR.name, &name, change).await }.boxed();
    api.state.operations.run(SET_TIMEOUT, edit).await
}

fn revocable(catalog: &Catalog, name: &str, permit: &Permit) -> Answer<Registration> {
    let registration = Registration::of(catalog, name)
        .filter(|found| found.services.iter().any(|service| permit.covers(service)))
        .ok_or_else(|| ApiError::not_found(format!("there is no connector {name:?}")))?;
    demand_editor(permit, &registration.services)?;
    Ok(registration)
}

fn demand_editor(permit: &Permit, services: &[String]) -> Answer<()> {
    if services.iter().all(|service| permit.may_edit(service)) {
        return Ok(());
    }
    Err(ApiError::forbidden("only somebody who may edit all services of a connector can create or revoke it"))
}

fn note(name: &str, services: &[String]) {
    let only = if let [service] = services { Some(service.as_str()) } else { None };
    audit::note(only, format!("{name} for {}", services.join(", ")));
}

/// Merges the reports of nodes, each of which comes with its node's name.
fn describe(name: String, registration: Registration, reports: Vec<(String, Report)>) -> ConnectorStatus {
    let departure = reports.iter().find_map(|(_, report)| report.departure.clone());
    let refusal = reports.iter().find_map(|(_, report)| report.refusal.clone());
    let mut instances = BTreeMap::new();
    for (node, report) in reports {
        for Presence { instance, address } in report.present {
            let first = ConnectorInstance {
                address: address.to_string(),
                to: instance.target,
                version: instance.version,
                nodes: Vec::new(),
            };
            instances.entry(instance.id).or_insert(first).nodes.push(node.clone());
        }
    }
    let (state, cause) = match departure {
        _ if !instances.is_empty() => ("connected", refusal),
        Some(why) => ("away", Some(why)),
        None => ("waiting", None),
    };
    ConnectorStatus {
        name,
        services: registration.services,
        created_at: timestamp(registration.created_ms),
        state: state.to_owned(),
        cause,
        instances: instances.into_values().collect(),
        token: None,
    }
}
