//! Reloads services, rules, lists, volumes, certificates, the ticket, routes and routers, the sections that the mesh can set, and the file
//! of the access log.
//!
//! The sources are read as at startup. An invalid configuration is reported and changes nothing.

use std::sync::Arc;

use parking_lot::Mutex;
use starling_acme::Acme;
use starling_base::{
    access_log::AccessLog,
    identity::Identity,
    tasks::{Supervisor, spawn_blocking},
};
use starling_cluster::gossip::Gossip;
use starling_front::{CertificateError, Certificates, Managed};
use starling_state::services::{FileServices, Reconciler};
use starling_store::Store;

use super::{applied::Applied, core::Core, fixed, listeners::Listeners, settings::Settings};
use crate::{
    config::{self, Config, Sources},
    process::service_manager,
};

/// The sources of a node's configuration, and what they held at its start.
pub struct Started {
    pub sources: Sources,
    /// The configuration without its services.
    in_effect: Box<Config>,
    applied: Arc<Applied>,
}

impl Started {
    /// `config` lends out its services meanwhile, so that they are not copied.
    pub fn new(sources: Sources, config: &mut Config) -> Self {
        let services = config.take_services();
        let in_effect = Box::new(config.clone());
        config.services = services;
        Self { sources, in_effect, applied: Arc::new(Applied::new(config)) }
    }
}

/// Reads the configuration again.
pub struct Reload {
    pub sources: Option<Sources>,
    services: FileServices,
    services_digest: tokio::sync::watch::Sender<u64>,
    certificates: Certificates,
    admin_certificates: Certificates,
    acme: Acme,
    identity: Arc<Identity>,
    gossip: Option<Gossip>,
    access_log: AccessLog,
    store: Store,
    pub(crate) settings: Settings,
    pub applied: Arc<Applied>,
    /// The configuration in effect, without its services, which may be many.
    in_effect: Mutex<Option<Box<Config>>>,
    /// It covers the tasks that a reload starts.
    tasks: Supervisor,
    /// It serialises reloads.
    turn: Mutex<()>,
}

impl Reload {
    /// Without sources, a reload only reads the certificates again and reopens the access log.
    pub(super) fn new(
        started: Option<Started>,
        core: &Core,
        listeners: &Listeners,
        services: &Reconciler,
        acme: &Acme,
        settings: Settings,
    ) -> Self {
        let (sources, in_effect, applied) = match started {
            Some(Started { sources, in_effect, applied }) => (Some(sources), Some(in_effect), applied),
            None => (None, None, Arc::default()),
        };
        Self {
            sources,
            services: services.of_file(),
            services_digest: core.services_digest.clone(),
            certificates: listeners.front.certificates(),
            admin_certificates: listeners.admin_certificates.clone(),
            acme: acme.clone(),
            identity: Arc::clone(&core.identity),
            gossip: core.mesh.as_ref().map(|mesh| mesh.gossip.clone()),
            access_log: core.access_log.clone(),
            store: core.store.clone(),
            settings,
            applied,
            in_effect: Mutex::new(in_effect),
            tasks: Supervisor::current(),
            turn: Mutex::default(),
        }
    }

    /// Returns what starts the node again as it is, after a failed restart. Pending changes stay pending, since they may be the cause.
    pub(super) fn fallback(&self) -> Option<(Config, Started)> {
        let mut in_effect = self.in_effect.lock().clone()?;
        // The retired node keeps its own certificates.
        in_effect.front.managed = Arc::new(Managed::new(in_effect.front.managed.suffices()));
        let config = Config { services: self.services.settings(), ..Config::clone(&in_effect) };
        Some((
            config,
            Started { sources: self.sources.clone()?, in_effect, applied: Arc::clone(&self.applied) },
        ))
    }

    /// Records a reloaded configuration whose services are taken, and returns the changes that need a restart.
    fn record(&self, config: &Config) -> Vec<String> {
        let mut in_effect = self.in_effect.lock();
        let Some(running) = in_effect.as_deref_mut() else { return Vec::new() };
        let mut new = config.clone();
        let sections = fixed::hold_back(&mut new, running);
        *running = new;
        self.applied.update(config, sections)
    }

    /// Reloads on a blocking thread, and reports the result to the log and the service manager.
    pub async fn run(self: Arc<Self>) -> Result<Vec<String>, String> {
        service_manager::reloading();
        let reloaded = spawn_blocking(move || self.tasks.enter(|| self.apply())).await;
        let reloaded = reloaded.unwrap_or_else(|error| Err(format!("the reload task failed: {error}")));
        match &reloaded {
            Ok(notes) => {
                tracing::info!("the node has reloaded its configuration and reopened the access log");
                notes.iter().for_each(|note| tracing::warn!("{note}"));
            }
            Err(error) => tracing::error!(error, "the reload failed, so all stays as it was"),
        }
        service_manager::ready(match &reloaded {
            Ok(_) => "ready",
            Err(_) => "ready; the last reload failed, the log says why",
        });
        reloaded
    }

    /// Applies the reloadable settings, and returns the changes that need a restart.
    fn apply(&self) -> Result<Vec<String>, String> {
        let _turn = self.turn.lock();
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
        if let Some((file, gossip)) = mesh.and_then(|mesh| mesh.ticket.as_deref()).zip(self.gossip.clone()) {
            let view = Arc::clone(&gossip.view().borrow());
            let stored = starling_base::text::read(file).ok().and_then(|text| text.parse().ok());
            // The ticket in use may have expired, which must not block other changes.
            if view.members.get(&view.me).map(|me| &me.profile.ticket) != stored.as_ref() {
                let ticket = self.identity.renewed(file).map_err(|error| error.to_string())?;
                changes.push(Box::new(move || gossip.renew_ticket(ticket)));
            }
        }
        // Nothing can fail from here on.
        changes.into_iter().for_each(|change| change());
        self.acme.retry();
        let Some(mut config) = config else { return Ok(Vec::new()) };
        let services = config.take_services();
        let pending = self.record(&config);
        self.store.set_volumes(&config.disks.volumes);
        let digest = config.services_digest;
        let mut notes = self.settings.reload(config);
        self.services.reload(services);
        self.services_digest.send_replace(digest);
        notes.extend([true, false].into_iter().flat_map(|is_deleted| self.services.overridden(is_deleted)));
        notes.extend(pending);
        Ok(notes)
    }
}
