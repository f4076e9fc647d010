//! One node's part of `starling doctor`. The admin API asks all nodes for it, and compares their clocks and addresses.

mod congestion;
mod files;
mod listeners;
mod machine;
mod origins;
mod ports;
mod problems;
mod sockets;
mod startup;
mod volumes;

use std::{
    net::{IpAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use serde_json::{Value, json};
use starling_admin::admin::{Examination, ExaminationRequest, Examine};
use starling_api::{doctor::Finding, status::StatusReport};
use starling_base::{clock::unix_ms, tasks::spawn_blocking};
use starling_link::Link;
use starling_service::{
    rules::{ALL, effect::Flaws},
    service::Services,
};
use tokio::{sync::Semaphore, time::timeout};

pub use self::{
    files::unreadable_files,
    machine::Needs,
    startup::{Preflight, ensure_no_failure, obstacles, obstacles_of_service},
};
use crate::{
    config::{self, Config, Sources},
    status::Reporter,
};

/// The checks run side by side, and each has this time.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
const EXAMINATIONS_MAX: usize = 4;
const FINDINGS_MAX: usize = 200;
const SETTINGS_MAX: usize = 2_000;

pub struct Examiner {
    reporter: Arc<Reporter>,
    link: Option<Link>,
    sources: Option<Sources>,
    needs: Needs,
    has_https: bool,
    permits: Arc<Semaphore>,
}

impl Examiner {
    pub fn new(
        config: &Config,
        reporter: Arc<Reporter>,
        link: Option<Link>,
        sources: Option<Sources>,
    ) -> Self {
        Self {
            reporter,
            link,
            sources,
            needs: Needs::of(config),
            has_https: !config.front.https.is_empty(),
            permits: Arc::new(Semaphore::new(EXAMINATIONS_MAX)),
        }
    }

    pub fn into_handle(self) -> Examine {
        let this = Arc::new(self);
        Arc::new(move |request| Arc::clone(&this).examine(request).boxed())
    }

    async fn examine(self: Arc<Self>, request: ExaminationRequest) -> Result<Examination, String> {
        let began_ms = unix_ms();
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = Arc::new(permit.map_err(|_| "it is busy with other examinations, or its disk hangs")?);
        let (status, service) = (self.reporter.report(), request.service.as_deref());
        let (this, held, used_bytes) =
            (Arc::clone(&self), Arc::clone(&permit), self.reporter.store.data_dir_body_bytes());
        let addresses = request.addresses;
        // A disk that hangs keeps the thread, and with it the permit.
        let of_machine = spawn_blocking(move || {
            let _held = held;
            this.of_machine(used_bytes, addresses)
        });
        let of_ports = async {
            let Some((mesh, link)) = self.reporter.mesh.as_ref().zip(self.link.as_ref()) else {
                return Vec::new();
            };
            let view = Arc::clone(&mesh.view.borrow());
            let mut findings = ports::findings(link, &view).await;
            findings.extend(congestion::of_paths(self.needs.tcp_congestion.as_deref(), link, &view));
            findings
        };
        let services = self.reporter.edge.current_services();
        let (of_machine, of_ports, of_origins) =
            tokio::join!(timeout(CHECK_TIMEOUT, of_machine), of_ports, origins::findings(&services, service));
        let (mut findings, addresses, machine) = of_machine.ok().and_then(Result::ok).unwrap_or_else(|| {
            let problem = "the data directory or the configuration could not be read in time";
            let finding = Finding::failure("limits", problem, "look for a disk that hangs, with `dmesg`");
            (vec![finding], Vec::new(), Value::Null)
        });
        findings.extend(of_ports.into_iter().chain(of_origins));
        findings.extend(problems::findings(&self.reporter, &status, service, self.has_https));
        findings.extend(self.of_guards(service));
        findings.extend(of_idle_rules(services, service.map(str::to_owned)).await);
        findings.extend(self.reporter.settings.findings());
        findings.sort();
        findings.dedup();
        if findings.len() > FINDINGS_MAX {
            findings.truncate(FINDINGS_MAX);
            findings.push(Finding::warning(
                "nodes",
                "there are more findings",
                "mend these, or use --service",
            ));
        }
        let version = crate::VERSION.to_owned();
        let details = request.details.then(|| self.details(status, machine));
        Ok(Examination { version, findings, addresses, times_ms: (began_ms, unix_ms()), details })
    }

    /// Returns the findings, this node's share of `addresses`, and the machine's limits. It blocks.
    fn of_machine(&self, used_bytes: u64, mut addresses: Vec<IpAddr>) -> (Vec<Finding>, Vec<IpAddr>, Value) {
        let mut findings = self.needs.sizes(Some(used_bytes));
        findings.extend(self.needs.of_process());
        findings.extend(congestion::of_key(self.needs.tcp_congestion.as_deref()));
        let announced = self.reporter.settings.announced();
        match self.sources.as_ref().map(config::load) {
            Some(Ok(config)) => findings.extend(self.of_configuration(&config)),
            // The messages quote values, which a token that may only read must not see.
            Some(Err(error)) => findings.push(Finding::failure(
                "configuration",
                format!(
                    "the node would not start again, because of a mistake at {}",
                    error.problems[0].place
                ),
                "run `starling config check FILE` on its machine, as the node's user",
            )),
            None => {}
        }
        addresses.retain(|address| {
            announced.iter().any(|network| network.contains(address))
                || UdpSocket::bind((*address, 0)).is_ok()
        });
        (findings, addresses, self.needs.limits())
    }

    /// The rewrites and functions that lead around a guard.
    fn of_guards(&self, wanted: Option<&str>) -> Vec<Finding> {
        let (services, protection) = (self.reporter.edge.current_services(), self.reporter.edge.protection());
        let mut findings = Vec::new();
        for service in services.iter().filter(|service| wanted.is_none_or(|name| name == &*service.name)) {
            let mut notes = service.settings.warnings(&[]);
            notes.extend(services.wide_shared_ttl_warnings(&service.settings));
            findings.extend(notes.iter().map(|note| of_note(note)));
            let functions = protection.functions.get(&*service.name).map_or(&[][..], Vec::as_slice);
            let has_guards =
                service.rules.judges_names || functions.iter().any(|function| function.when.is_some());
            for function in functions.iter().filter(|function| has_guards && function.skips_guards) {
                let problem = format!(
                    "the function {} of {} skips guards, so another name of a protected URL may pass",
                    function.name, service.name
                );
                let remedy = format!(
                    "unless it must, run `starling functions set {} --service {} --skip-guards=false`",
                    function.name, service.name
                );
                findings.push(Finding::warning("configuration", problem, remedy));
            }
        }
        findings
    }

    fn of_configuration(&self, config: &Config) -> Vec<Finding> {
        let mut findings: Vec<_> = config.notes.iter().map(|note| of_note(note)).collect();
        let changed = Vec::from_iter(
            config.outline.changed_since(&self.reporter.applied.outline()).into_iter().map(config::spelled),
        );
        if !changed.is_empty() {
            let problem = format!("the file has changes that are not loaded: {}", changed.join(", "));
            findings.push(Finding::warning("configuration", problem, "run `starling reload`"));
        }
        findings
    }

    /// Texts of the status are left out. The findings have those that hold no secret.
    fn details(&self, status: StatusReport, machine: Value) -> Value {
        let StatusReport {
            uptime_ms,
            ready,
            draining,
            versions,
            caught_up,
            fence_valid,
            cache,
            store,
            mesh,
            group,
            ..
        } = status;
        let outline = self.reporter.applied.outline();
        json!({
            "status": {
                "uptime_ms": uptime_ms, "ready": ready, "draining": draining, "versions": versions, "caught_up": caught_up,
                "fence_valid": fence_valid, "cache": cache, "store": store, "mesh": mesh, "group": group,
            },
            "machine": machine,
            "settings": outline.lines().take(SETTINGS_MAX).collect::<Vec<_>>(),
        })
    }
}

/// A note has its remedy after a colon or a semicolon.
/// The stored rules that cannot act.
async fn of_idle_rules(services: Arc<Services>, wanted: Option<String>) -> Vec<Finding> {
    let search = spawn_blocking(move || {
        let chosen =
            services.iter().filter(|service| wanted.as_deref().is_none_or(|name| name == &*service.name));
        let mut notes =
            Vec::from_iter(chosen.flat_map(|service| service.flaws().warnings(&service.settings)));
        notes.extend(services.settings_of(ALL).into_iter().flat_map(|all| Flaws::of_shared(&all.rules)));
        notes.iter().map(|note| of_note(note)).collect()
    });
    search.await.unwrap_or_default()
}

fn of_note(note: &str) -> Finding {
    let parts = note.split_once(": ").or_else(|| note.split_once("; "));
    let (problem, remedy) = parts.unwrap_or((note, "correct or remove that setting"));
    Finding::warning("configuration", problem, remedy)
}
