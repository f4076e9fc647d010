//! The list of problems that need an operator's attention.

use std::collections::HashMap;

use starling_base::problem::Problem;
use starling_proto::{NodeId, members::View};

use super::Reporter;
use crate::{
    admin::{ServiceView, without_rules},
    anycast::Routes,
    front::{CertificateValidity, Certificates},
    identity::warning_of_ticket,
    roster::RosterManager,
    services::limits,
    store::Stats,
};

impl Reporter {
    /// The problems that modules report.
    fn of_modules(&self) -> Vec<Problem> {
        let mut problems = self.tasks.diagnosis();
        problems.extend(crate::admin::RecordsReport::diagnosis(&self.records.catalog()));
        problems.extend(self.edge.firewall().kept_sets());
        problems.extend(self.buckets.diagnosis());
        problems.extend(self.roster.iter().flat_map(RosterManager::diagnosis));
        problems.extend(self.store.space_problem());
        problems
    }

    pub(super) fn problems(&self, store: &Stats) -> Vec<String> {
        let mut problems: Vec<_> = store.disk_problem.iter().chain(&store.index_problem).cloned().collect();
        if let Some(mesh) = &self.mesh {
            let (group, region) = (mesh.group.borrow(), &self.labels.region);
            problems.extend(group.problem.iter().filter(|_| group.role == "failed").map(|problem| {
                format!("this node is out of the group of region {region}, and tries again: {problem}")
            }));
        }
        problems.extend(Problem::lines(self.of_modules()));
        problems.extend(self.buckets.problems());
        problems.extend(self.relays.iter().flat_map(crate::relay::Relays::problems));
        problems.extend(self.applied.pending());
        problems.extend(self.file.overridden(true));
        problems.extend(limits::warnings(&self.store));
        if let Some(mesh) = &self.mesh {
            let view = mesh.view.borrow().clone();
            let expires_ms = view.members.get(&view.me).map(|me| me.profile.ticket.claim.expires_ms);
            problems.extend(expires_ms.and_then(|ms| warning_of_ticket(ms, self.clock.wall_ms())));
            problems.extend(shared_name(&view));
            if self.edge.services().has_written_rules() || !self.functions.is_empty() {
                let lacking = without_rules(&view, &self.store.catalog().borrow().clone());
                let lacking = lacking.iter().filter(|id| view.members[*id].status.is_in_ring());
                problems.extend(
                    lacking
                        .map(|id| format!("{} is not known to enforce rules: upgrade it", view.name_of(id))),
                );
            }
        }
        let certificates = self.certificates.iter().flat_map(Certificates::validity);
        problems.extend(certificates.filter_map(|certificate| ending_certificate(&certificate)));
        problems.extend(self.acme.problems());
        problems.extend(self.routes.iter().filter_map(Routes::now).flat_map(|now| now.problems.clone()));
        problems.extend(self.telemetry.problems());
        problems.extend(self.edge.steering().problems(|name| self.zones.cannot_steer(name)));
        problems.extend(self.lists.problems());
        problems.extend(self.functions.problems());
        problems.extend(self.edge.firewall().problems(self.edge.services().firewalls()));
        let services = self.services.borrow().clone();
        problems.extend(self.forwarder.problems(|name| services.get(name).is_some()));
        problems.extend(
            services
                .shared
                .iter()
                .flat_map(|shared| &shared.problem)
                .map(|text| format!("the rules for all services: {text}")),
        );
        for service in services.iter() {
            problems.extend(service.problem.iter().map(|text| format!("service {}: {text}", service.name)));
            problems.extend(
                service
                    .maintenance
                    .then(|| format!("service {} is in maintenance, and answers 503", service.name)),
            );
        }
        problems.extend(
            services.iter().filter_map(|service| missing_certificate(service, &self.certificates[0])),
        );
        problems
    }
}

pub fn ending_certificate(certificate: &CertificateValidity) -> Option<String> {
    Some(format!("the certificate in {} {}", certificate.file.display(), certificate.warning.as_ref()?))
}

pub fn missing_certificate(service: &ServiceView, certificates: &Certificates) -> Option<String> {
    let host =
        service.hosts.iter().find(|host| service.https_only && *host != "*" && certificates.lacks(host))?;
    Some(format!("service {} sends clients of {host} to HTTPS, and no certificate is for them", service.name))
}

/// Finds two nodes of this region with the same name, which would make receipts ambiguous.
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
