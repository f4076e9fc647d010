//! What the API needs of the registry to check several changes together, and to stage one.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use starling_base::records::Follower;
use starling_edge::{Service, ServiceSettings};
use starling_proto::purge::{
    Catalog, ServiceChange,
    kinds::{GRANT, SERVICE},
};
use tokio::sync::{Notify, watch};

use super::{
    definition::{Definition, FROM_FILE},
    registry::Registry,
    staging::STAGED,
};

/// Services share so many locks.
pub(super) const TURNS: usize = 64;

/// The name of a service, and its new definition or none to delete it.
pub type Edit = (String, Option<String>);

/// Gives a service's text its stored form. The error is a message for the operator.
type Read = fn(&str, &str) -> Result<Definition, String>;

/// A cheap handle.
#[derive(Clone)]
pub struct Editor {
    pub(super) registry: Arc<Mutex<Registry>>,
    pub(super) catalog: watch::Receiver<Arc<Catalog>>,
    pub(super) follower: Follower,
    pub(super) changed: Arc<Notify>,
    pub(super) turns: Arc<[tokio::sync::Mutex<()>]>,
    pub(super) read: Read,
    pub(super) cannot_steer: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl Editor {
    #[doc(hidden)]
    pub fn with_reader(self, read: Read) -> Self {
        Self { read, ..self }
    }

    /// Takes the test of whether this node's DNS zones lack a name.
    #[doc(hidden)]
    pub fn with_zones(self, cannot_steer: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { cannot_steer: Arc::new(cannot_steer), ..self }
    }

    /// Returns the stored form of a text, and the warnings about it.
    #[doc(hidden)]
    pub fn read(&self, name: &str, text: &str) -> Result<(String, Vec<String>), String> {
        let Definition { text, doubts, left_out } = (self.read)(name, text)?;
        let warnings = left_out.iter().chain(&doubts).map(|warning| format!("service {name}: {warning}"));
        Ok((text, warnings.collect()))
    }

    #[doc(hidden)]
    pub fn parse(&self, name: &str, definition: &str) -> Result<ServiceSettings, String> {
        self.registry.lock().parse(name, definition)
    }

    #[doc(hidden)]
    pub fn cannot_steer(&self, name: &str) -> bool {
        (self.cannot_steer)(name)
    }

    /// Serialises this node's changes of a service.
    pub async fn turn(&self, name: &str) -> tokio::sync::MutexGuard<'_, ()> {
        self.turns[usize::from(blake3::hash(name.as_bytes()).as_bytes()[0]) % TURNS].lock().await
    }

    /// The service as this node's file defines it, even if it is overridden.
    #[doc(hidden)]
    pub fn file_settings(&self, name: &str) -> Option<Arc<ServiceSettings>> {
        self.registry.lock().file().get(name).cloned()
    }

    /// The service as the catalog has it now, without a staged change.
    #[doc(hidden)]
    pub fn current(&self, name: &str) -> Option<Arc<ServiceSettings>> {
        self.registry().wanted(name).map(|(_, settings)| Arc::clone(settings))
    }

    /// Checks edits against the state that they lead to. Returns them in an order in which each host is free when it is
    /// claimed, or a line for each problem. It may read files.
    pub fn order(&self, edits: Vec<Edit>) -> Result<Vec<Edit>, Vec<String>> {
        let mut open = Vec::new();
        let mut problems = Vec::new();
        for edit in edits {
            match self.hosts_after(&edit) {
                Ok(hosts) => open.push((edit, hosts)),
                Err(why) => problems.push(why),
            }
        }
        let mut ordered = Vec::<Edit>::new();
        let mut done = HashSet::new();
        let mut claimed = HashMap::<String, String>::new();
        let mut catalog = Catalog::clone(&self.catalog.borrow());
        loop {
            let before = open.len();
            let mut conflicts = Vec::new();
            for ((name, definition), hosts) in std::mem::take(&mut open) {
                let registry = self.registry();
                let rival = |host: &String| {
                    let earlier =
                        registry.claimants(host).find(|owner| **owner != name && !done.contains(*owner));
                    Some(format!("{host:?} belongs to the service {:?}", earlier.or(claimed.get(host))?))
                };
                if let Some(conflict) = hosts.iter().find_map(rival) {
                    conflicts.push(format!("service {name}: hosts: {conflict}"));
                    open.push(((name, definition), hosts));
                    continue;
                }
                if let Err(why) = catalog.room_for(&name, definition.as_deref()) {
                    problems.push(format!("service {name}: {why}"));
                }
                let at = catalog.latest().next(Default::default(), 0);
                catalog.merge(&[ServiceChange { name: name.clone(), at, definition: definition.clone() }]);
                claimed.extend(hosts.into_iter().map(|host| (host, name.clone())));
                done.insert(name.clone());
                ordered.push((name, definition));
            }
            if open.len() == before {
                problems.extend(conflicts);
                return if problems.is_empty() { Ok(ordered) } else { Err(problems) };
            }
        }
    }

    /// Checks that one PoP can serve this definition while the others serve the current one.
    pub fn check_staged(&self, name: &str, definition: &str) -> Result<(), String> {
        let registry = self.registry();
        let Some((_, current)) = registry.wanted(name) else {
            return Err(format!("service {name}: it is new, and only a change of a service can be staged"));
        };
        match current.mesh_wide_difference(&registry.parse(name, definition)?) {
            Some(what) => {
                Err(format!("service {name}: a change of {what} concerns all PoPs, and cannot be staged"))
            }
            None => Ok(()),
        }
    }

    /// Stops serving a staged change at this node, whatever the catalog says.
    pub fn withdraw(&self, name: &str, id: &str) {
        if self.registry.lock().withdraw(name, id) {
            self.changed.notify_one();
        }
    }

    /// Waits briefly until the edge follows what the catalog has now for this service.
    pub async fn settle(&self, name: &str) {
        let catalog = Arc::clone(&self.catalog.borrow());
        for kind in [SERVICE.name, STAGED, GRANT.name] {
            self.follower.reach(&catalog, kind, name).await;
        }
    }

    fn hosts_after(&self, (name, definition): &Edit) -> Result<Vec<String>, String> {
        match definition.as_deref() {
            None => Ok(Vec::new()),
            Some(FROM_FILE) => {
                Ok(self.file_settings(name).map(|settings| settings.hosts.clone()).unwrap_or_default())
            }
            Some(definition) => {
                let settings = self.parse(name, definition)?;
                let hosts = settings.hosts.clone();
                Service::check(settings).map(|()| hosts).map_err(|error| error.to_string())
            }
        }
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        let mut registry = self.registry.lock();
        let latest = Arc::clone(&self.catalog.borrow());
        registry.apply(&latest);
        registry
    }
}
