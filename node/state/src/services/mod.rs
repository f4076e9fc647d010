//! Adds, changes and removes services at run time.
//!
//! ```text
//!   admin ──check──▶ registry           file ──▶ registry ──▶ edge (table, health checks), admin (what is served)
//!   admin ──set────▶ setter ──▶ region log ──▶ store's catalog ──▶ ▲
//! ```
//!
//! [`begin`] builds the initial services from the file and the stored catalog. [`Reconciler::run`] then follows the
//! catalog, and a [`Setter`] proposes changes.

pub mod diff;
mod editor;
mod file;
pub mod history;
pub mod limits;
mod registry;
pub mod staging;
#[cfg(test)]
mod tests;
mod views;

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
pub use starling_api::{outcomes, services::ServiceSource};
use starling_base::{
    clock::Clock,
    records::{Commit, EditError, Follower, Records},
    tasks::{Tasks, spawn_blocking},
};
use starling_edge::{Edge, Service, ServiceSettings, Services, ServicesError};
pub use starling_inputs::definition;
use starling_origin::Pool;
use starling_proto::{
    NodeId,
    purge::{
        Catalog, EntryId,
        kinds::{Reader, SERVICE},
    },
};
use tokio::sync::{Notify, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    definition::Definition,
    registry::{Listed, Parse, Registry},
};
use crate::grants::{self, GrantRecord};

pub use self::{
    definition::FROM_FILE,
    editor::{Edit, Editor},
    file::FileServices,
    views::{ServiceView, ServiceViews, id_of},
};

/// Validates a service's name and TOML. The error is a message for the operator.
pub type CheckService = Arc<dyn Fn(&str, &str) -> Result<(), String> + Send + Sync>;

/// Keeps the edge's services in step with the catalog.
pub struct Reconciler {
    registry: Arc<Mutex<Registry>>,
    catalog: watch::Receiver<Arc<Catalog>>,
    views: watch::Sender<Arc<ServiceViews>>,
    follower: Follower,
    /// Notified after a change of the registry that does not come from the catalog, such as a reload.
    file_changed: Arc<Notify>,
    turns: Arc<[tokio::sync::Mutex<()>]>,
}

/// Sets services for the whole mesh.
pub struct Setter {
    pub(crate) records: Records,
    follower: Follower,
}

/// Returns the initial services and their reconciler.
///
/// Fails if a service of the file cannot be built. A service set at run time never prevents startup.
pub fn begin(
    file: Vec<ServiceSettings>,
    parse: Parse,
    catalog: watch::Receiver<Arc<Catalog>>,
) -> Result<(Services, Reconciler), ServicesError> {
    let registry = Arc::new(Mutex::new(Registry::new(file, parse)));
    // By name, so that the same services have counters of their own on all nodes and after each start.
    let mut of_file: Vec<_> = registry.lock().file().values().cloned().collect();
    of_file.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let Update { services, views, catalog: known, .. } =
        update(&registry, &catalog, &Services::build(of_file)?, ServiceViews::default());
    let views = watch::Sender::new(Arc::new(views));
    let follower = Follower::new(Reader::Services);
    services.directory().set_nodes(grants::nodes_of(&known));
    follower.settle(known);
    let turns = (0..editor::TURNS).map(|_| Default::default()).collect();
    Ok((services, Reconciler { registry, catalog, views, follower, file_changed: Arc::default(), turns }))
}

impl Reconciler {
    pub fn editor(&self) -> Editor {
        Editor {
            registry: Arc::clone(&self.registry),
            catalog: self.catalog.clone(),
            follower: self.follower.clone(),
            changed: Arc::clone(&self.file_changed),
            turns: Arc::clone(&self.turns),
            read: |_, text| Ok(Definition::new(text.to_owned())),
            cannot_steer: Arc::new(|_| false),
        }
    }

    /// Serves the changes that are staged on this PoP from now on.
    pub fn serve_staged(&self, region: &str, pop: &str) {
        self.registry.lock().place_at(region, pop);
        self.file_changed.notify_one();
    }
    pub fn views(&self) -> watch::Receiver<Arc<ServiceViews>> {
        self.views.subscribe()
    }

    /// Returns a check of whether the edge serves all services of the catalog.
    pub fn is_settled(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let catalog = self.catalog.clone();
        let follower = self.follower.clone();
        move || follower.is_at(&catalog.borrow())
    }

    pub fn follower(&self) -> &Follower {
        &self.follower
    }

    pub fn of_file(&self) -> FileServices {
        FileServices { registry: Arc::clone(&self.registry), changed: Arc::clone(&self.file_changed) }
    }

    /// Returns the admin API's check of a definition, which includes the catalog's limits.
    pub fn check(&self) -> CheckService {
        let registry = Arc::clone(&self.registry);
        let catalog = self.catalog.clone();
        Arc::new(move |name, definition| {
            let mut registry = registry.lock();
            let latest = Arc::clone(&catalog.borrow());
            latest.room_for(name, Some(definition))?;
            registry.apply(&latest);
            let settings = registry.check(name, definition)?;
            drop(registry);
            Service::check(settings).map_err(|error| error.to_string())
        })
    }

    /// Returns a setter whose changes carry `me` as their author.
    pub fn setter(&self, me: NodeId, clock: Clock, propose: Commit) -> Setter {
        Setter {
            records: Records::new(self.catalog.clone(), me, clock, propose),
            follower: self.follower.clone(),
        }
    }

    /// Follows the catalog until `stop`. Health checks run on `tracker`, for as long as their service is served.
    #[starling_base::boxed]
    pub async fn run(mut self, edge: Edge, tracker: TaskTracker, stop: CancellationToken) {
        let directory = edge.current_services().directory().clone();
        tracker.keep_until("origin addresses", &stop, directory.clone().run());
        tracker.keep_until("node addresses", &stop, grants::follow_nodes(directory, self.catalog.clone()));
        let mut checks = HealthChecks { running: HashMap::new(), tracker, stop: stop.clone() };
        for service in edge.current_services().iter() {
            checks.follow(&service.name, Some(service));
        }
        loop {
            edge.note_followed(self.follower.clone(), self.catalog.clone());
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.file_changed.notified() => {}
                Ok(()) = self.catalog.changed() => {
                    let now = Arc::clone(&self.catalog.borrow_and_update());
                    if self.follower.is_at(&now) {
                        continue;
                    }
                }
            }
            let registry = Arc::clone(&self.registry);
            let catalog = self.catalog.clone();
            let services = edge.current_services();
            let views = ServiceViews::clone(&self.views.borrow());
            // The update reads certificate files.
            match spawn_blocking(move || update(&registry, &catalog, &services, views)).await {
                Ok(Update { services, views, names, catalog }) => {
                    for name in &names {
                        checks.follow(name, services.by_name(name));
                    }
                    let sets = services.firewalls().map(|(_, waf)| waf.rules.clone()).collect();
                    edge.firewall().require(sets, self.catalog.clone()).await;
                    edge.replace_services(services);
                    self.views.send_replace(Arc::new(views));
                    self.follower.settle(catalog);
                }
                Err(error) => tracing::error!(%error, "the services stay as they were"),
            }
        }
    }
}

/// The services after a change.
struct Update {
    services: Services,
    views: ServiceViews,
    /// Those that may differ from before.
    names: Vec<String>,
    /// The catalog that they follow.
    catalog: Arc<Catalog>,
}

/// Brings services and views up to date, at the cost of what changed.
fn update(
    registry: &Mutex<Registry>,
    catalog: &watch::Receiver<Arc<Catalog>>,
    services: &Services,
    mut views: ServiceViews,
) -> Update {
    let (catalog, list, wanted, names) = {
        let mut registry = registry.lock();
        // Read under the lock, so that the registry never goes back to an earlier catalog.
        let catalog = Arc::clone(&catalog.borrow());
        registry.apply(&catalog);
        let names = registry.take_changed();
        let list = registry.list_of(&names);
        let mut wanted = Vec::new();
        for settings in list.iter().filter_map(|listed| listed.settings.clone()) {
            let of_file = match registry.wanted(&settings.name) {
                Some((None, _)) => settings.named_servers(),
                _ => Default::default(),
            };
            let grant = GrantRecord::of(&catalog, &settings.name);
            wanted.push(registry.with_staged(grant.confine(settings, of_file, services.directory())));
        }
        (catalog, list, wanted, names)
    };
    let (services, errors) = services.update(&names, wanted);
    let errors: HashMap<&str, String> =
        errors.iter().map(|error| (error.service(), error.to_string())).collect();
    for name in errors.keys() {
        registry.lock().retry(name);
    }
    for name in &names {
        views.remove(name);
        services
            .directory()
            .set_origins(name, services.settings_of(name).map(grants::reserved_by).unwrap_or_default());
    }
    for listed in list {
        let view = view(listed, &services, &errors);
        if let Some(problem) = &view.problem {
            tracing::error!(service = view.name, problem, "a service is not served as configured");
        }
        views.insert(view);
    }
    Update { services, views, names, catalog }
}

fn view(listed: Listed, services: &Services, errors: &HashMap<&str, String>) -> ServiceView {
    let problem = errors.get(listed.name.as_str()).cloned().or(listed.problem);
    let source = if listed.definition.is_some() { ServiceSource::Mesh } else { ServiceSource::File };
    let served =
        services.by_name(&listed.name).map(|service| &*service.unstaged.as_ref().unwrap_or(service).settings);
    let origins = |settings: &ServiceSettings| settings.pool.origins.iter().map(|o| o.url.clone()).collect();
    ServiceView {
        hosts: served.map(|settings| settings.hosts.clone()).unwrap_or_default(),
        origins: served.map(origins).unwrap_or_default(),
        bucket: served.and_then(|settings| settings.bucket.clone()),
        https_only: served.is_some_and(|settings| settings.https_only),
        maintenance: served.is_some_and(|settings| settings.maintenance),
        key: served.map(|settings| settings.key.clone()).unwrap_or_default(),
        purge_ids: served.map(|settings| settings.purge_ids.clone()).unwrap_or_default(),
        name: listed.name,
        source,
        definition: listed.definition,
        problem,
    }
}

struct HealthChecks {
    /// By service.
    running: HashMap<String, Vec<(Pool, CancellationToken)>>,
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl HealthChecks {
    /// Starts checks for a service's new pools, and stops those of removed pools.
    fn follow(&mut self, name: &str, service: Option<&Arc<Service>>) {
        let mut before = self.running.remove(name).unwrap_or_default();
        if let Some(service) = service {
            let definitions = std::iter::once(service).chain(&service.unstaged);
            let running = definitions.flat_map(|service| service.with_routes()).map(|route| {
                let host = service.settings.hosts.iter().find(|host| *host != "*");
                route.pool.set_public_host(host.map(|host| host.replace('*', "www")));
                match before.iter().position(|(pool, _)| route.pool.is(pool)) {
                    Some(at) => before.swap_remove(at),
                    None => {
                        let stop = self.stop.child_token();
                        route.pool.spawn_health_checks(&self.tracker, stop.clone());
                        (route.pool.clone(), stop)
                    }
                }
            });
            let running = running.collect();
            self.running.insert(name.to_owned(), running);
        }
        for (_, stop) in before {
            stop.cancel();
        }
    }
}

impl Setter {
    /// Sets or deletes a service if it is still as in `basis`, and returns the entry's id.
    #[doc(hidden)]
    pub async fn compare_and_set(
        &self,
        basis: &Catalog,
        name: &str,
        definition: Option<String>,
    ) -> Result<EntryId, EditError> {
        let id = self.records.compare_and_set(basis, SERVICE.name, name, definition).await?;
        Ok(self.settle(name, id).await)
    }

    /// Waits briefly for the local edge, so that the next request sees the change.
    pub(crate) async fn settle(&self, name: &str, id: EntryId) -> EntryId {
        if !self.follower.reach(&self.records.catalog(), SERVICE.name, name).await {
            tracing::warn!(service = name, entry = %id, "a service that was set has not reached this node yet");
        }
        id
    }
}
