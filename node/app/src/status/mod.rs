//! Builds `/v1/status` and the input of the alert rules, from the same counters that `/metrics` exports.

mod observation;
mod problems;
mod purge_senders;
pub(crate) mod recipients;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use starling_acme::Acme;
use starling_anycast::Routes;
use starling_api::status::{CacheStatus, MeshStatus, OriginStatus, RegionStatus, StatusReport, StoreStatus};
use starling_base::{clock::Clock, problem::Problem, tasks::Supervisor, trust::Trust};
use starling_bucket::Buckets;
use starling_cluster::{purges::Leases, region::GroupStatus, roster::RosterManager};
use starling_connector::Absence;
use starling_edge::Edge;
use starling_front as front;
use starling_origin::{Obstacle, OriginHealth, connector};
use starling_outcomes::cache_result::Outcome::{Hit, Miss, Pass, Revalidated, Stale, Uncacheable};
use starling_proto::{
    NodeId,
    members::{Status, View},
};
use starling_service::service::Service;
use starling_state::services::{FileServices, ServiceViews};
use starling_store::Store;
use starling_telemetry::{NodeLabels, Telemetry};
use tokio::sync::watch;

pub use self::observation::observer;

/// A node that has data but reaches no peer serves after this time, and revalidates its cache.
const ISOLATED_READY_MS: u64 = 60_000;

pub struct Reporter {
    pub labels: NodeLabels,
    pub clock: Clock,
    pub store: Store,
    /// The budgets of memory and disk, in bytes.
    pub store_limits: (u64, u64),
    pub edge: Edge,
    pub services: watch::Receiver<Arc<ServiceViews>>,
    /// The certificates for clients come first, then those of the admin API.
    pub certificates: Vec<front::Certificates>,
    pub(crate) front_counters: Arc<front::Counters>,
    pub acme: Acme,
    pub checker: starling_admin::admin::Checker,
    pub telemetry: Telemetry,
    pub draining: watch::Receiver<bool>,
    pub trust: Trust,
    pub mesh: Option<MeshReporter>,
    pub routes: Routes,
    pub(crate) moved: crate::flows::MovedConnections,
    pub zones: crate::routing::Zones,
    pub forwarder: starling_forward::Forwarder,
    pub roster: Option<RosterManager>,
    pub relays: Option<starling_relay::Relays>,
    pub buckets: Buckets,
    pub meter: starling_analytics::usage::Meter,
    pub file: FileServices,
    pub lists: starling_state::lists::Lists,
    pub functions: starling_functions::Functions,
    pub connectors: starling_connector::Hub,
    pub records: starling_base::records::Records,
    pub applied: Arc<crate::app::Applied>,
    pub(crate) settings: crate::app::Settings,
    pub tasks: Supervisor,
    pub(crate) standing: Option<Arc<crate::join::Standing>>,
    pub was_ready: AtomicBool,
}

pub struct MeshReporter {
    pub address: SocketAddr,
    pub is_open: bool,
    pub view: watch::Receiver<Arc<View>>,
    pub group: watch::Receiver<GroupStatus>,
    pub leases: Leases,
}

impl MeshReporter {
    fn report(&self) -> MeshStatus {
        let view = Arc::clone(&self.view.borrow());
        let count = |status| view.members.count(status);
        MeshStatus {
            id: view.me.to_string(),
            address: view
                .members
                .get(&view.me)
                .map_or(self.address, |me| me.profile.addresses.mesh)
                .to_string(),
            open: self.is_open,
            alive: count(Status::Alive),
            suspect: count(Status::Suspect),
            dead: count(Status::Dead),
            left: count(Status::Left),
            ring_nodes: view.ring.nodes().len(),
        }
    }

    fn group(&self, is_caught_up: bool) -> RegionStatus {
        let (view, group) = (Arc::clone(&self.view.borrow()), self.group.borrow().clone());
        let name = |node: &NodeId| match group.names.get(node) {
            Some(name) if !view.members.contains_key(node) => name.clone(),
            _ => view.name_of(node),
        };
        let names = |nodes: &[_]| nodes.iter().map(name).collect();
        let behind = "this node has not caught up with the mesh yet, so it revalidates its cache";
        RegionStatus {
            role: group.role.to_owned(),
            leader: group.leader.as_ref().map(name),
            term: group.term,
            epoch: format!("{:016x}", group.epoch),
            voters: names(&group.voters),
            learners: names(&group.learners),
            committed: group.committed.map(|at| at.to_string()),
            problem: group.problem.or_else(|| (!is_caught_up).then(|| behind.to_owned())),
        }
    }
}

impl Reporter {
    pub fn report(&self) -> StatusReport {
        let draining = *self.draining.borrow();
        let (stats, counters) = (self.store.stats(), self.store.counters());
        StatusReport {
            node: self.labels.node.clone(),
            region: self.labels.region.clone(),
            pop: self.labels.pop.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: Some(crate::COMMIT.to_owned()),
            uptime_ms: self.clock.up_ms(),
            ready: !draining
                && self.has_started()
                && !self.standing.as_ref().is_some_and(|own| own.is_withdrawn()),
            draining,
            versions: stats
                .versions
                .iter()
                .map(|(region, at)| (region.to_string(), at.to_string()))
                .collect(),
            caught_up: self.trust.is_caught_up(),
            fence_valid: self.trust.is_fenced(self.clock.up_ms()),
            // A standalone node needs no lease.
            fence_remaining_ms: self.mesh.as_ref().map_or(0, |mesh| mesh.leases.remaining_ms()),
            cache: self.cache(),
            store: StoreStatus {
                memory_objects: stats.memory_entries,
                memory_bytes: stats.memory_bytes,
                memory_bytes_max: self.store_limits.0,
                disk_objects: counters.disk_objects.get(),
                disk_bytes: counters.disk_bytes.get() + counters.index_bytes.get(),
                disk_bytes_max: self.store_limits.1.saturating_add(self.store.volume_bytes_max()),
                evictions: stats.memory_evictions + counters.slices_evicted.get(),
                damaged_slices: counters.slices_damaged.get(),
                purge_selectors: stats.purge_selectors,
            },
            mesh: self.mesh.as_ref().map(MeshReporter::report),
            problems: Problem::lines(self.problems(&stats)),
            group: self.mesh.as_ref().map(|mesh| mesh.group(self.trust.is_caught_up())),
            added_shields: self.roster.as_ref().map(RosterManager::added_shields).unwrap_or_default(),
            order: self.roster.as_ref().map(RosterManager::order),
            ..StatusReport::default()
        }
    }

    /// Whether the node has had all services, functions and certificates of the mesh. Losing the mesh later does not undo that, or a
    /// partition would take all nodes out of their load balancers.
    pub(crate) fn has_started(&self) -> bool {
        let is_ready = self.was_ready.load(Relaxed) || (self.is_ready() && self.functions.is_ready());
        self.was_ready.fetch_or(is_ready, Relaxed) || is_ready
    }

    fn is_ready(&self) -> bool {
        let (has_places, is_overdue) =
            (!self.settings.awaits_places(), self.clock.up_ms() > ISOLATED_READY_MS);
        let Some(mesh) = &self.mesh else { return has_places || is_overdue };
        let view = Arc::clone(&mesh.view.borrow());
        let is_alone = view.reachable().next().is_none();
        // A node that is cut off serves sooner than it asks for traffic, since the others are more current.
        let seems_cut_off = is_alone && !self.trust.is_fenced(self.clock.up_ms()) && is_outnumbered(&view);
        let is_current = self.trust.is_caught_up() && !seems_cut_off;
        let has_certificates = self.acme.has_compared() || is_alone;
        (is_current && self.records.is_followed() && has_places && has_certificates)
            || (is_overdue && !self.store.stamp().is_empty())
    }

    fn cache(&self) -> CacheStatus {
        let counters = self.edge.counters();
        CacheStatus {
            requests: counters.requests(),
            hits: counters.requests_with(&[Hit, Stale]),
            stale: counters.requests_with(&[Stale]),
            misses: counters.requests_with(&[Miss, Revalidated, Uncacheable, Pass]),
            errors: counters.statuses[5].get(),
            sent_bytes: counters.body_bytes(),
        }
    }

    /// The origins of all services, or only those that fail.
    pub fn origins(&self, only_failing: bool) -> Vec<OriginStatus> {
        let of_service = |service: &Service| {
            let absence = |origin: &OriginHealth| self.connectors.absence(connector::name_in(&origin.url)?);
            let fails = |origin: &OriginHealth| {
                !origin.healthy
                    || origin.circuit == "open"
                    || origin.problem.is_some()
                    || absence(origin).is_some()
            };
            let all = service.pool.health().into_iter().zip(service.pool.obstacles());
            let listed = all.filter(|(origin, _)| !only_failing || fails(origin));
            let status = |(origin, obstacle): (OriginHealth, Option<Obstacle>)| OriginStatus {
                service: service.settings.name.clone(),
                url: origin.url.to_string(),
                healthy: origin.healthy
                    && origin.circuit != "open"
                    && obstacle.is_none()
                    && absence(&origin).is_none(),
                reason: match (absence(&origin), obstacle, origin.healthy, origin.circuit) {
                    (Some(Absence::Unknown), ..) => Some("no such connector".to_owned()),
                    (Some(Absence::Away), ..) => Some("connector away".to_owned()),
                    (None, Some(obstacle), ..) => Some(obstacle.reason.to_owned()),
                    (None, None, false, _) => Some("health check".to_owned()),
                    (None, None, true, "closed") => None,
                    (None, None, true, circuit) => Some(format!("circuit {circuit}")),
                },
                problem: origin.problem.map(|problem| problem.to_string()),
                in_flight: origin.in_flight as u64,
            };
            Vec::from_iter(listed.map(status))
        };
        let mut all: Vec<_> = self
            .edge
            .current_services()
            .iter()
            .flat_map(|service| service.with_routes())
            .flat_map(of_service)
            .collect();
        all.sort_by(|one, other| one.service.cmp(&other.service));
        all
    }
}

/// Whether several other durable nodes may be running. If not, a node that reaches none is likely the last that can take visitors.
fn is_outnumbered(view: &View) -> bool {
    let others = view.members.iter().filter(|(id, _)| **id != view.me);
    others.filter(|(_, member)| member.is_durable() && member.status != Status::Left).count() > 1
}
