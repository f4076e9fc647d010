//! The node's status, as `/v1/status` and `starling status` tell it.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use starling_proto::{
    NodeId,
    members::{Status, View},
};
use tokio::sync::watch;

use crate::purges::Leases;
use crate::{
    acme::Acme,
    admin::{
        CacheStatus, MeshStatus, OriginStatus, RegionStatus, ServiceView, ServiceViews, StatusReport,
        StoreStatus,
    },
    anycast::Routes,
    clock::Clock,
    edge::Edge,
    front,
    identity::NodeSettings,
    identity::warning_of_ticket,
    region::GroupStatus,
    store::Store,
    telemetry::Telemetry,
    trust::Trust,
};

/// What a status is put together from.
pub struct Reporter {
    /// Who the node is.
    pub identity: NodeSettings,
    /// The node's clock.
    pub clock: Clock,
    /// What is stored.
    pub store: Store,
    /// The budgets of memory and disk, in bytes.
    pub store_limits: (u64, u64),
    /// What was served.
    pub edge: Edge,
    /// The services, and what is wrong with them.
    pub services: watch::Receiver<Arc<ServiceViews>>,
    /// What clients are shown, and callers of the admin API.
    pub certificates: Vec<front::Certificates>,
    /// Certificates that come while it runs.
    pub acme: Acme,
    /// Receivers of logs, traces and alerts.
    pub telemetry: Telemetry,
    /// Whether the node is being emptied.
    pub draining: watch::Receiver<bool>,
    /// How far it trusts what is stored.
    pub trust: Trust,
    /// Its part in a mesh.
    pub mesh: Option<MeshReporter>,
    /// Who decides of its routes.
    pub routes: Option<Routes>,
}

/// What the status of the mesh is put together from.
pub struct MeshReporter {
    /// Where other nodes are told to come.
    pub address: SocketAddr,
    /// Whether it lets in whoever reaches it.
    pub is_open: bool,
    /// The mesh as the node sees it.
    pub view: watch::Receiver<Arc<View>>,
    /// How the region's group stands.
    pub standing: watch::Receiver<GroupStatus>,
    /// For how long it knows the regions' heads.
    pub fence: Leases,
}

impl MeshReporter {
    fn report(&self) -> MeshStatus {
        let view = Arc::clone(&self.view.borrow());
        let count = |status| view.members.values().filter(|member| member.status == status).count();
        MeshStatus {
            id: view.me.to_string(),
            address: self.address.to_string(),
            open: self.is_open,
            alive: count(Status::Alive),
            suspect: count(Status::Suspect),
            dead: count(Status::Dead),
            left: count(Status::Left),
            ring_nodes: view.ring.nodes().len(),
        }
    }

    fn group(&self, is_caught_up: bool) -> RegionStatus {
        let (view, standing) = (Arc::clone(&self.view.borrow()), self.standing.borrow().clone());
        let name = |node: &NodeId| match standing.names.get(node) {
            Some(name) if !view.members.contains_key(node) => name.clone(),
            _ => view.name_of(node),
        };
        let names = |nodes: &[_]| nodes.iter().map(name).collect();
        let behind =
            "this node has not caught up with any other since it came: what it has stored is revalidated";
        RegionStatus {
            role: standing.role.to_owned(),
            leader: standing.leader.as_ref().map(name),
            term: standing.term,
            epoch: format!("{:016x}", standing.epoch),
            voters: names(&standing.voters),
            learners: names(&standing.learners),
            committed: standing.committed.map(|at| at.to_string()),
            problem: standing.problem.or_else(|| (!is_caught_up).then(|| behind.to_owned())),
        }
    }
}

impl Reporter {
    /// The status of now.
    pub fn report(&self) -> StatusReport {
        let draining = *self.draining.borrow();
        let stats = self.store.stats();
        StatusReport {
            node: self.identity.name.clone(),
            region: self.identity.region.clone(),
            pop: self.identity.pop.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: self.clock.up_ms(),
            ready: !draining,
            draining,
            versions: stats
                .versions
                .iter()
                .map(|(region, at)| (region.to_string(), at.to_string()))
                .collect(),
            caught_up: self.trust.is_caught_up(),
            fence_valid: self.trust.is_fenced(self.clock.up_ms()),
            // A node that stands alone needs no lease.
            fence_remaining_ms: self.mesh.as_ref().map_or(0, |mesh| mesh.fence.remaining_ms()),
            cache: self.cache(),
            store: StoreStatus {
                memory_objects: stats.memory_entries,
                memory_bytes: stats.memory_bytes,
                memory_bytes_max: self.store_limits.0,
                disk_objects: stats.disk_objects,
                disk_bytes: stats.disk_bytes + stats.index_bytes,
                disk_bytes_max: self.store_limits.1,
                evictions: stats.memory_evictions + stats.slices_evicted,
                damaged_slices: stats.slices_damaged,
                purge_selectors: stats.purge_selectors,
            },
            origins: self.origins(),
            mesh: self.mesh.as_ref().map(MeshReporter::report),
            problems: self.problems(stats.disk_problem.into_iter().chain(stats.index_problem)),
            group: self.mesh.as_ref().map(|mesh| mesh.group(self.trust.is_caught_up())),
        }
    }

    fn problems(&self, of_disk: impl Iterator<Item = String>) -> Vec<String> {
        let services = Arc::clone(&self.services.borrow());
        let told = |service: &ServiceView| {
            service.problem.as_ref().map(|problem| format!("service {}: {problem}", service.name))
        };
        let of_group = self.mesh.as_ref().and_then(|mesh| {
            let standing = mesh.standing.borrow();
            let problem = standing.problem.as_ref().filter(|_| standing.role == "failed")?;
            let region = &self.identity.region;
            Some(format!("this node is out of the group of region {region}, and tries again: {problem}"))
        });
        let certificates = self.certificates.iter().flat_map(front::Certificates::validity);
        let of_certificates = certificates.filter_map(|one| {
            let warning = one.warning?;
            Some(format!("the certificate in {} {warning}", one.file.display()))
        });
        let of_services = services.iter().filter_map(told);
        let shown = &self.certificates[0];
        let lacking = services.iter().filter(|service| service.https_only).filter_map(|service| {
            let host = service.hosts.iter().find(|host| *host != "*" && shown.lacks(host))?;
            let name = &service.name;
            Some(format!("service {name} sends clients of {host} to HTTPS, and no certificate is for them"))
        });
        let of_ticket = self.mesh.as_ref().and_then(|mesh| {
            let view = mesh.view.borrow();
            let ends_ms = view.members.get(&view.me)?.profile.ticket.claim.expires_ms;
            warning_of_ticket(ends_ms, self.clock.now_ms())
        });
        let of_names = self.mesh.as_ref().and_then(|mesh| shared_name(&mesh.view.borrow()));
        let of_routes = self.routes.as_ref().and_then(Routes::now).map(|news| news.problems.clone());
        let of_routes = of_routes.into_iter().flatten();
        of_disk
            .chain(of_group)
            .chain(crate::services::limits::warnings(&self.store))
            .chain(of_ticket)
            .chain(of_names)
            .chain(of_certificates)
            .chain(self.acme.problems())
            .chain(of_routes)
            .chain(self.telemetry.problems())
            .chain(of_services)
            .chain(lacking)
            .collect()
    }

    fn cache(&self) -> CacheStatus {
        let counters = self.edge.counters();
        let of = |words: &[&str]| {
            let chosen = counters.outcomes.iter().filter(|count| words.contains(&count.outcome));
            chosen.map(|count| count.requests).sum()
        };
        CacheStatus {
            requests: counters.requests(),
            hits: of(&["hit", "stale"]),
            stale: of(&["stale"]),
            misses: of(&["miss", "revalidated", "uncacheable", "pass"]),
            errors: counters.statuses[5],
            sent_bytes: counters.body_bytes(),
        }
    }

    fn origins(&self) -> Vec<OriginStatus> {
        let of_way = |service: &crate::edge::Service| {
            let name = service.settings.name.clone();
            service.pool.health().into_iter().map(move |origin| OriginStatus {
                service: name.clone(),
                url: origin.url.to_string(),
                healthy: origin.healthy && origin.circuit != "open",
                reason: match (origin.healthy, origin.circuit) {
                    (false, _) => Some("health check".to_owned()),
                    (true, "closed") => None,
                    (true, circuit) => Some(format!("circuit {circuit}")),
                },
                problem: origin.problem.map(|problem| problem.to_string()),
                in_flight: origin.in_flight as u64,
            })
        };
        let mut all: Vec<_> =
            self.edge.services().iter().flat_map(|service| service.ways()).flat_map(of_way).collect();
        all.sort_by(|one, other| one.service.cmp(&other.service));
        all
    }
}

/// Two nodes of the own region that have one name: receipts and status cannot tell them apart.
fn shared_name(view: &View) -> Option<String> {
    let region = &view.members.get(&view.me)?.profile.ticket.claim.region;
    let mut known: HashMap<&str, &NodeId> = HashMap::new();
    view.members.iter().find_map(|(id, member)| {
        let claim = &member.profile.ticket.claim;
        if !member.status.is_in_ring() || claim.region != *region {
            return None;
        }
        let other = known.insert(&claim.name, id)?;
        Some(format!(
            "two nodes of this region are called {}: {other} and {id}; give one another name",
            claim.name
        ))
    })
}
