//! The list of problems that need an operator's attention.

use std::collections::{BTreeMap, HashMap};

use starling_acme::CERTIFY;
use starling_admin::admin::without_rules;
use starling_base::{
    clock::unix_now,
    metrics::{By, Collector, Scrape, expose},
    problem::Problem,
};
use starling_cluster::roster::RosterManager;
use starling_front::{CertificateValidity, Certificates};
use starling_proto::{NodeId, members::View};
use starling_relay::Relays;
use starling_state::services::{ServiceView, limits};
use starling_store::Stats;

use super::{Reporter, purge_senders};

impl Reporter {
    /// The problems that modules report.
    fn of_modules(&self) -> Vec<Problem> {
        let mut problems = self.tasks.diagnosis();
        problems.extend(starling_api::records::RecordsReport::diagnosis(&self.records.catalog()));
        problems.extend(self.edge.firewall().kept_sets());
        problems.extend(self.edge.issuer_problems());
        let refused = self.front_counters.clients_of_refused_connects();
        problems.extend(purge_senders::diagnosis(&self.edge.current_services(), &refused));
        problems.extend(self.of_origins());
        problems.extend(self.buckets.diagnosis());
        problems.extend(self.meter.diagnosis());
        problems.extend(self.checker.diagnosis());
        problems.extend(self.connectors.diagnosis());
        problems.extend(self.functions.diagnosis());
        let view = self.mesh.as_ref().map(|mesh| mesh.view.borrow().clone());
        problems
            .extend(self.moved.diagnosis(view).into_iter().map(|one| one.about("node", &self.labels.node)));
        problems.extend(self.settings.diagnosis());
        problems.extend(self.roster.iter().flat_map(RosterManager::diagnosis));
        problems.extend(self.store.space_problem());
        problems.extend(self.store.diagnosis());
        problems
    }

    fn of_origins(&self) -> Vec<Problem> {
        let services = self.edge.current_services();
        let routes = services.iter().flat_map(|service| service.with_routes());
        let mut problems = Vec::from_iter(routes.flat_map(|route| route.pool.diagnosis(&route.name)));
        // Routes may share the origins of their service.
        problems.sort_by(|one, other| one.text.cmp(&other.text));
        problems.dedup();
        problems
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        self.problems(&self.store.stats())
    }

    pub(super) fn problems(&self, store: &Stats) -> Vec<Problem> {
        let remedy =
            "free space on the disk of the data directory, or replace it; the node recovers by itself";
        let of_disk = store.disk_problem.iter().chain(&store.index_problem);
        let of_disk = of_disk.map(|text| Problem::failure("DiskFailing", text, remedy).terse());
        let mut problems: Vec<_> =
            of_disk.map(|one| one.about("node", &self.labels.node).in_check("limits")).collect();
        problems.extend(self.of_mesh());
        problems.extend(self.of_modules());
        problems.extend(limits::diagnosis(&self.store));
        let certificates = self.certificates.iter().flat_map(Certificates::validity);
        problems.extend(certificates.filter_map(|certificate| ending_certificate(&certificate)));
        let of_services = self.of_services();
        problems
            .extend(self.acme.diagnosis().into_iter().filter(|problem| !is_told_by(problem, &of_services)));
        problems.extend(self.of_lines());
        problems.extend(of_services);
        problems
    }

    fn of_mesh(&self) -> Vec<Problem> {
        let Some(mesh) = &self.mesh else { return Vec::new() };
        let (view, group) = (mesh.view.borrow().clone(), mesh.group.borrow().clone());
        let mut problems = self.standing.as_ref().map(|standing| standing.diagnosis()).unwrap_or_default();
        problems.extend(group.problem.iter().filter(|_| group.role == "failed").map(|why| {
            let region = &self.labels.region;
            let text = format!("this node is out of the group of region {region}, and tries again: {why}");
            let remedy = "check the disk of its data directory; its log has the errors";
            Problem::failure("GroupFailed", text, remedy).terse().about("node", &self.labels.node)
        }));
        problems.extend(shared_name(&view));
        if self.edge.current_services().has_written_rules() || !self.functions.is_empty() {
            let lacking = without_rules(&view, &self.store.catalog().borrow().clone());
            for id in lacking.iter().filter(|id| view.members[*id].status.is_in_ring()) {
                let text = format!("{} is not known to enforce rules", view.name_of(id));
                problems.push(
                    Problem::warning("RulesNotEnforced", text, "upgrade it").about("node", view.name_of(id)),
                );
            }
        }
        problems.into_iter().map(|problem| problem.in_check("nodes")).collect()
    }

    /// The problems of the modules whose lines all have one code.
    fn of_lines(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |code, lines: Vec<String>, remedy: &str, finish: fn(Problem) -> Problem| {
            problems
                .extend(lines.into_iter().map(|line| finish(Problem::warning(code, line, remedy).terse())));
        };
        let chosen: fn(Problem) -> Problem = |one| one.in_check("configuration").without_alert();
        add("RestartNeeded", self.applied.pending(), "restart the node, or undo the change", chosen);
        add("FileOverridden", self.file.overridden(true), "reset it, or remove it from the file", chosen);
        let remedy = "start the nodes that are away, and check the free space of all";
        add("BucketNotRepaired", self.buckets.problems(), remedy, |one| one);
        let lines = self.relays.iter().flat_map(Relays::problems).collect();
        add("PathBad", lines, "check the network on that path", |one| {
            one.quoting("fetches go around a bad path")
        });
        let lines = self.routes.now().map(|now| now.problems.clone()).unwrap_or_default();
        let remedy = "`starling routes` shows each session and its reason";
        add("RouteFaulty", lines, remedy, |one| one.quoting("the routes have a problem"));
        let remedy = "check the receiver, and its `url` and `headers` in the configuration";
        add("ReceiverFailing", self.telemetry.problems(), remedy, |one| {
            one.quoting("logs, traces or alerts do not reach their receiver").without_alert()
        });
        let remedy = "check the feeds in `starling lists`, and `geo.files`";
        add("ListUnavailable", self.lists.problems(), remedy, |one| {
            if one.text.starts_with("no crawler") {
                let mut one = one.quoting("no crawler counts as verified");
                one.remedy = "fill the list verified_crawlers with `starling lists follow`".into();
                return one;
            }
            one.quoting("a list or a database of places is missing or not current")
        });
        let services = self.services.borrow().clone();
        let lines = self.forwarder.problems(|name| services.get(name).is_some());
        let remedy = "check [[purge_forward]] in `starling settings show` or in the file";
        add("PurgesNotForwarded", lines, remedy, |one| one.quoting("purges do not reach another CDN"));
        problems
    }

    fn of_services(&self) -> Vec<Problem> {
        let invalid = |text: String| {
            let problem =
                Problem::warning("ServiceInvalid", text, "correct the definition, or upgrade this node");
            problem.terse().quoting("a definition is not in effect").in_check("configuration")
        };
        let services = self.services.borrow().clone();
        let lacks_dns = std::cell::LazyCell::new(|| {
            self.zones.all().is_empty() && !starling_admin::admin::mesh_serves_dns(&self.records.catalog())
        });
        let mut problems = self.edge.steering().diagnosis(|name| *lacks_dns || self.zones.cannot_steer(name));
        problems.extend(self.edge.firewall().diagnosis(self.edge.current_services().firewalls()));
        let shared = services.shared.iter().flat_map(|shared| &shared.problem);
        problems.extend(shared.map(|text| invalid(format!("the rules for all services: {text}"))));
        for service in services.iter() {
            let name = &service.name;
            let own = service.problem.iter().map(|text| invalid(format!("service {name}: {text}")));
            let own = own.chain(service.maintenance.then(|| {
                let text = format!("service {name} is in maintenance, and answers 503");
                Problem::warning("ServiceInMaintenance", text, "remove `maintenance` when the work is done")
                    .terse()
                    .without_alert()
            }));
            let own = own.chain(missing_certificate(service, &self.certificates[0]));
            problems.extend(own.map(|problem| problem.about("service", name)));
        }
        problems
    }
}

impl Collector for Reporter {
    fn collect(&self, out: &mut Scrape) {
        let mut counts = BTreeMap::<_, usize>::new();
        self.diagnosis().iter().for_each(|problem| *counts.entry(problem.code).or_default() += 1);
        expose! { out;
            /// Problems that this node reports now. A code without any has no series.
            gauge starling_problems = By("code", counts);
        }
    }
}

/// Whether a problem of the whole node only repeats that of a service, which the service's people can see too.
fn is_told_by(problem: &Problem, of_services: &[Problem]) -> bool {
    problem.subject.is_none()
        && of_services.iter().any(|other| other.code == problem.code && other.remedy == problem.remedy)
}

/// The alert rule of the same name also covers nodes of earlier releases.
fn ending_certificate(certificate: &CertificateValidity) -> Option<Problem> {
    let text = format!("the certificate in {} {}", certificate.file.display(), certificate.warning.as_ref()?);
    let remedy = "renew it, then run `starling reload`, or `starling certificates set` if it was uploaded";
    let is_valid = (certificate.begins..certificate.ends).contains(&unix_now().as_secs().cast_signed());
    Some(
        Problem::warning("CertificateExpiring", text, remedy)
            .failing_if(!is_valid)
            .terse()
            .about("hosts", certificate.names.join(", "))
            .in_check("certificates")
            .without_alert(),
    )
}

fn missing_certificate(service: &ServiceView, certificates: &Certificates) -> Option<Problem> {
    let host =
        service.hosts.iter().find(|host| service.https_only && *host != "*" && certificates.lacks(host))?;
    let text =
        format!("service {} sends clients of {host} to HTTPS, and no certificate is for them", service.name);
    Some(
        Problem::failure("CertificateMissing", text, CERTIFY)
            .terse()
            .about("host", host)
            .in_check("certificates"),
    )
}

/// Finds two nodes of this region with the same name, which would make receipts ambiguous.
fn shared_name(view: &View) -> Option<Problem> {
    let region = &view.members.get(&view.me)?.profile.ticket.claim.region;
    let mut known: HashMap<&str, &NodeId> = HashMap::new();
    view.members.of_region(region).filter(|(_, member)| member.status.is_in_ring()).find_map(
        |(id, member)| {
            let claim = &member.profile.ticket.claim;
            let other = known.insert(&claim.name, id)?;
            let text = format!("two nodes of this region are called {}: {other} and {id}", claim.name);
            let remedy = "give one another name";
            Some(
                Problem::warning("DuplicateName", &text, remedy)
                    .with_line(format!("{text}; {remedy}"))
                    .about("node", &claim.name),
            )
        },
    )
}
