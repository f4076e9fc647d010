//! What a node takes over of its configuration while it runs: services, certificates, its ticket, routes and routers,
//! DNS zones, the receivers of logs, traces and alerts, and the file of the access log.
//!
//! The sources are read as at the start. What is wrong with them is told, and everything stays as it was.

use std::{collections::BTreeMap, path::Path};

use parking_lot::Mutex;

use crate::{
    access_log::AccessLog,
    acme::Acme,
    config::{self, Config, Sources},
    front::{CertificateError, Certificates, Change},
    mesh::MeshSettings,
    routing::{self, Reloader},
    services::FileServices,
    telemetry::Telemetry,
};

/// Reads the configuration again.
pub struct Reload {
    sources: Option<Sources>,
    services: FileServices,
    certificates: Certificates,
    /// Those of the admin API.
    admin_certificates: Certificates,
    acme: Acme,
    ticket: RenewTicket,
    access_log: AccessLog,
    telemetry: Telemetry,
    routes: Reloader,
    /// What only a start takes over, by section, as it was when that was told last.
    fixed: Mutex<BTreeMap<&'static str, String>>,
}

/// Reads the ticket in this file; if it is good, the mesh is shown it once the change is made. The error is for people.
pub type RenewTicket = Box<dyn Fn(&Path) -> Result<Change, String> + Send + Sync>;

/// What a reload hands out.
pub struct Targets {
    /// Who serves the services of the file.
    pub services: FileServices,
    /// What clients are shown.
    pub certificates: Certificates,
    /// What callers of the admin API are shown.
    pub admin_certificates: Certificates,
    /// Certificates that come by themselves.
    pub acme: Acme,
    /// Who shows the ticket.
    pub ticket: RenewTicket,
    /// What is to open its file anew.
    pub access_log: AccessLog,
    /// Sends logs, traces and alerts.
    pub telemetry: Telemetry,
    /// Who announces, and answers queries.
    pub routes: Reloader,
}

/// The sections that only a start takes over, each in a form that shows a change.
pub fn fixed(config: &Config) -> BTreeMap<&'static str, String> {
    let Config {
        node, front, store, admin, admin_certificate, acme, log, mesh, anycast, capacity, dns, ..
    } = config;
    let mesh = mesh.as_ref().map(|mesh| MeshSettings { ticket: None, ..mesh.clone() });
    let listeners = (&front.http, &front.https, front.http3, &front.trusted_proxies, &front.secret);
    let mut fixed = BTreeMap::from([
        ("node", format!("{node:?} {listeners:?} {:?} {mesh:?}", admin.listen)),
        ("limits", format!("{:?}", front.limits)),
        ("store", format!("{store:?}")),
        ("buckets", format!("{:?}", config.buckets)),
        ("admin", format!("{:?} {:?} {}", admin.hosts, admin.tokens, admin_certificate.is_some())),
        ("acme", format!("{acme:?}")),
        ("log", format!("{log:?}")),
        ("anycast (capacity and limits)", format!("{capacity:?}")),
    ]);
    fixed.extend(routing::fixed(anycast.as_ref(), dns.as_ref()));
    fixed
}

impl Reload {
    /// For a node that was started with these. Without sources nothing but files is read again.
    pub fn new(
        started: Option<(Sources, BTreeMap<&'static str, String>)>,
        Targets { services, certificates, admin_certificates, acme, ticket, access_log, telemetry, routes }: Targets,
    ) -> Self {
        let (sources, fixed) = started.unzip();
        let fixed = fixed.unwrap_or_default();
        let fixed = Mutex::new(fixed);
        Self {
            sources,
            services,
            certificates,
            admin_certificates,
            acme,
            ticket,
            access_log,
            telemetry,
            routes,
            fixed,
        }
    }

    /// Takes over what can be. Answers with what waits for a restart; the error is for people.
    pub fn run(&self) -> Result<Vec<String>, String> {
        // One at a time, whoever asks.
        let mut before = self.fixed.lock();
        self.access_log.reopen();
        let config =
            self.sources.as_ref().map(config::load).transpose().map_err(|error| error.to_string())?;
        let read = |certificates: &Certificates, named| {
            certificates.read(named).map_err(|error: CertificateError| error.to_string())
        };
        let named = config.as_ref().map(|config| config.front.certificates.clone());
        let of_admin = config.as_ref().map(|config| config.admin_certificate.clone().into_iter().collect());
        let mut changes = vec![read(&self.certificates, named)?, read(&self.admin_certificates, of_admin)?];
        let mesh = config.as_ref().and_then(|config| config.mesh.as_ref());
        if let Some(file) = mesh.and_then(|mesh| mesh.ticket.as_deref()) {
            changes.push((self.ticket)(file)?);
        }
        // From here on nothing can be wrong.
        changes.into_iter().for_each(|change| change());
        self.acme.retry();
        let Some(config) = config else { return Ok(Vec::new()) };
        let now = fixed(&config);
        let mut notes = self.routes.run(config.anycast, config.dns.as_ref());
        self.telemetry.configure(&config.telemetry);
        self.services.replace(config.services);
        let changed = now.iter().filter(|(section, text)| before.get(*section) != Some(*text));
        notes.extend(changed.map(|(section, _)| format!("[{section}] has changed, which needs a restart")));
        *before = now;
        Ok(notes)
    }
}
