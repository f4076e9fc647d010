//! The API's view of all services, indexed so that a purge costs the same however many there are.

use std::sync::Arc;

use starling_api::services::ServiceSource;
use starling_bucket::BucketSettings;
use starling_edge::ALL;
use starling_proto::{CowMap, cache::key::KeyRules};

/// The services of a node. Clones share their memory.
#[derive(Clone, Debug, Default)]
pub struct ServiceViews {
    by_name: CowMap<Arc<ServiceView>>,
    /// By each of their `hosts`, as it is written.
    by_host: CowMap<Arc<ServiceView>>,
    /// By the id that vendors' APIs show.
    by_id: CowMap<Arc<ServiceView>>,
    /// The rules for all services, which are stored like a service.
    pub shared: Option<Arc<ServiceView>>,
}

impl ServiceViews {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// All services, in no order.
    pub fn iter(&self) -> impl Iterator<Item = &ServiceView> {
        self.by_name.values().map(|view| &**view)
    }

    /// All services, ordered by name.
    pub fn sorted(&self) -> impl Iterator<Item = &ServiceView> {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_unstable_by_key(|view| view.name.as_str());
        all.into_iter()
    }

    /// The service of this name.
    pub fn get(&self, name: &str) -> Option<&ServiceView> {
        self.by_name.get(name).map(|view| &**view)
    }

    /// An exact host wins over `*.parent`, the longest parent over shorter ones, and these over `*`.
    pub fn for_host(&self, host: &str) -> Option<&ServiceView> {
        let mut parents = host.match_indices('.').map(|(at, _)| &host[at..]).chain([""]);
        let by_wildcard = || parents.find_map(|parent| self.by_host.get(&format!("*{parent}")));
        self.by_host.get(host).or_else(by_wildcard).map(|view| &**view)
    }

    /// The service that a vendor's client means by its name, its id, or one of its `purge_ids`.
    #[doc(hidden)]
    pub fn for_id(&self, id: &str) -> Option<&ServiceView> {
        let indexed = self.by_name.get(id).or_else(|| self.by_id.get(id)).map(|view| &**view);
        indexed.or_else(|| self.iter().find(|view| view.purge_ids.iter().any(|other| other == id)))
    }

    /// Adds or replaces a service. No other service may have one of its hosts.
    pub fn insert(&mut self, view: ServiceView) {
        self.remove(&view.name);
        let view = Arc::new(view);
        if view.name == ALL {
            self.shared = Some(view);
            return;
        }
        for host in &view.hosts {
            self.by_host.insert(host, Arc::clone(&view));
        }
        self.by_id.insert(&id_of(&view.name), Arc::clone(&view));
        self.by_name.insert(&view.name, Arc::clone(&view));
    }

    pub fn remove(&mut self, name: &str) {
        if name == ALL {
            self.shared = None;
        }
        let Some(view) = self.by_name.remove(name) else { return };
        self.by_id.remove(&id_of(name));
        for host in &view.hosts {
            self.by_host.remove(host);
        }
    }
}

impl FromIterator<ServiceView> for ServiceViews {
    fn from_iter<I: IntoIterator<Item = ServiceView>>(all: I) -> Self {
        let mut views = Self::default();
        for view in all {
            views.insert(view);
        }
        views
    }
}

/// The data that the API needs to describe a service and to normalise URLs like its cache keys.
#[derive(Clone, Debug, Default)]
pub struct ServiceView {
    pub name: String,
    /// The hosts it answers for; none when it is not served.
    pub hosts: Vec<String>,
    /// Its origins' URLs.
    pub origins: Vec<String>,
    pub bucket: Option<BucketSettings>,
    /// Whether it sends clients to HTTPS.
    pub https_only: bool,
    /// Whether it answers visitors with 503.
    pub maintenance: bool,
    pub key: KeyRules,
    /// Further ids for other CDNs' clients, besides the name and the hosts.
    pub purge_ids: Vec<String>,
    pub source: ServiceSource,
    /// The TOML definition, if the service was set at run time.
    pub definition: Option<String>,
    /// Why the service, or its latest definition, is not served.
    pub problem: Option<String>,
}

/// The service's id of 32 hexadecimal digits for vendor APIs. It is the same on all nodes.
pub fn id_of(name: &str) -> String {
    blake3::hash(name.as_bytes()).to_hex()[..32].to_owned()
}
