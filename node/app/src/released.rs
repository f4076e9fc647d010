//! The types and functions that programs know from earlier releases. The node uses none of them.
//!
//! A program may build a [`Config`] by a literal, so that type cannot get fields. Its [`Outline`] is opaque, and carries the
//! configuration as it was read. The conversion for the node lays the public fields over that, so their edits take effect, and a
//! new key needs no change here.

use std::{
    collections::BTreeSet,
    fmt,
    mem::take,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use starling_admin::admin::Examine;
use starling_anycast::{self as anycast, dns};
use starling_api::doctor::Finding;
use starling_base::{clock::Clock, identity::NodeSettings};
use starling_link::Link;
use starling_proto::settings::{
    Declared, Key, Section,
    released::{each, each_shared},
};
use starling_service::released::{Rule, ServiceSettings};
use starling_state::lists;
use tokio::runtime::Runtime;
use tokio_util::task::TaskTracker;

use crate::{
    app::{self, Addresses},
    config::{self, ConfigError, Limits, LogSettings, Sources},
    doctor,
    mesh::MeshSettings,
    routing::{self, Announcers, DnsSettings, Reloader, Routing},
    status::Reporter,
};

/// The whole configuration of a node. [`config::Config`] describes the fields.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeSettings,
    pub front: starling_front::Settings,
    pub store: starling_store::Settings,
    pub buckets: starling_bucket::Settings,
    pub services: Vec<ServiceSettings>,
    pub rules: Arc<[Arc<Rule>]>,
    pub lists: lists::Settings,
    pub overload: starling_edge::OverloadSettings,
    pub outline: Outline,
    pub functions: starling_functions::Settings,
    pub admin: starling_admin::released::Settings,
    pub admin_certificate: Option<starling_front::CertificateSettings>,
    pub acme: Option<starling_acme::released::Settings>,
    pub log: LogSettings,
    pub telemetry: starling_telemetry::Settings,
    pub purge_forward: Vec<starling_forward::Target>,
    pub mesh: Option<MeshSettings>,
    pub prefetch: starling_prefetch::Settings,
    pub relay: starling_relay::Settings,
    pub anycast: Option<anycast::Settings>,
    pub dns: Option<dns::Settings>,
    pub capacity: anycast::Capacity,
    pub notes: Vec<String>,
    pub connections_wanted: usize,
    pub services_digest: u64,
}

/// The keys that a configuration sets, without their secrets.
#[derive(Clone, Default)]
pub struct Outline {
    keys: config::Outline,
    /// The configuration as it was read, without its services and rules.
    loaded: Option<Arc<config::Config>>,
}

impl From<config::Config> for Config {
    fn from(mut config: config::Config) -> Self {
        let services = each(take(&mut config.services));
        let rules = each_shared(take(&mut config.rules));
        let outline = Outline { keys: config.outline.clone(), loaded: Some(Arc::new(config.clone())) };
        Self {
            node: config.node,
            front: config.front,
            store: config.store,
            buckets: config.buckets,
            services,
            rules,
            lists: config.lists,
            overload: config.limits.overload,
            outline,
            functions: config.functions,
            admin: config.admin.into(),
            admin_certificate: config.admin_certificate,
            acme: config.acme.map(Into::into),
            log: config.log,
            telemetry: config.telemetry,
            purge_forward: config.purge_forward,
            mesh: config.mesh,
            prefetch: config.prefetch,
            relay: config.relay,
            anycast: config.anycast,
            dns: config.dns.map(|dns| dns.server),
            capacity: config.capacity,
            notes: config.notes,
            connections_wanted: config.connections_wanted,
            services_digest: config.services_digest,
        }
    }
}

impl From<Config> for config::Config {
    fn from(released: Config) -> Self {
        let mut loaded = released.outline.loaded.map(Arc::unwrap_or_clone).unwrap_or_default();
        let acme = loaded.acme.take().unwrap_or_default();
        let dns = loaded.dns.take().unwrap_or_default();
        Self {
            node: released.node,
            front: released.front,
            store: released.store,
            buckets: released.buckets,
            services: each(released.services),
            rules: each_shared(released.rules),
            lists: released.lists,
            limits: Limits { overload: released.overload, ..loaded.limits },
            outline: released.outline.keys,
            functions: released.functions,
            admin: released.admin.into(),
            admin_certificate: released.admin_certificate,
            acme: released.acme.map(|edited| edited.over(acme)),
            log: released.log,
            telemetry: released.telemetry,
            purge_forward: released.purge_forward,
            mesh: released.mesh,
            prefetch: released.prefetch,
            relay: released.relay,
            anycast: released.anycast,
            dns: released.dns.map(|server| DnsSettings { server, ..dns }),
            capacity: released.capacity,
            notes: released.notes,
            connections_wanted: released.connections_wanted,
            services_digest: released.services_digest,
            ..loaded
        }
    }
}

impl Config {
    /// Takes the services, with the rules for all of them in the form of one more.
    pub fn take_services(&mut self) -> Vec<ServiceSettings> {
        let mut config = config::Config {
            services: each(take(&mut self.services)),
            rules: each_shared(take(&mut self.rules)),
            ..config::Config::default()
        };
        each(config.take_services())
    }
}

impl Default for Config {
    fn default() -> Self {
        config::Config::default().into()
    }
}

impl Declared for Config {
    const DOC: &str = config::Config::DOC;

    fn read(section: &Section<'_>) -> Self {
        config::Config::read(section).into()
    }

    fn describe(path: &str, keys: &mut Vec<Key>) {
        config::Config::describe(path, keys);
    }
}

impl Outline {
    /// One `path = value` for each setting.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.keys.lines()
    }

    /// The keys that were added, removed or changed.
    pub fn changed_since(&self, earlier: &Self) -> BTreeSet<&'static str> {
        self.keys.changed_since(&earlier.keys)
    }

    /// The file that a key names.
    pub fn file(&self, path: &str) -> Option<PathBuf> {
        self.keys.file(path)
    }

    pub fn files(&self) -> BTreeSet<PathBuf> {
        self.keys.files()
    }
}

/// It leaves out the loaded configuration, which holds secrets.
impl fmt::Debug for Outline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.keys.fmt(out)
    }
}

/// Reads and checks a whole configuration.
pub fn load(sources: &Sources) -> Result<Config, ConfigError> {
    config::load(sources).map(Into::into)
}

/// Checks a text that takes the place of the file.
pub fn parse(name: &str, text: &str, sources: &Sources) -> Result<Config, ConfigError> {
    config::parse(name, text, sources).map(Into::into)
}

/// Lists the keys of a configuration that may be invalid. It is empty if the file is not TOML.
pub fn load_outline(sources: &Sources) -> Outline {
    Outline { keys: config::load_outline(sources), loaded: None }
}

/// Reads the table of one `[[services]]` as a document of its own.
pub fn parse_service(name: &str, text: &str, lifetime_max_ms: u64) -> Result<ServiceSettings, ConfigError> {
    config::parse_service(name, text, lifetime_max_ms).map(Into::into)
}

/// Reads the services, rules and lists of a node's file, one service, or rules alone.
pub fn parse_draft(source: &str, text: &str) -> Result<(Vec<ServiceSettings>, lists::Settings), ConfigError> {
    let (services, lists) = config::parse_draft(source, text)?;
    Ok((each(services), lists))
}

/// Runs a node until it is told to stop by SIGTERM or SIGINT, and drains it.
pub async fn run(config: Config, sources: Sources) -> anyhow::Result<()> {
    app::run(config.into(), sources).await
}

/// Waits for [`run`].
pub fn run_on(runtime: &Runtime, config: Config, sources: Sources) -> anyhow::Result<()> {
    app::run_on(runtime, config.into(), sources)
}

/// A running node. End it with [`stop`](Self::stop). If it is dropped instead, it runs as long as its runtime.
pub struct Running(app::Running);

impl Running {
    /// Starts a node. On return it serves requests and is joining the mesh. An error leaves nothing open.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        app::Running::start(config.into()).await.map(Self)
    }

    pub fn addresses(&self) -> &Addresses {
        self.0.addresses()
    }

    /// Reloads the certificates, and reopens the access log.
    pub async fn reload(&self) {
        self.0.reload().await;
    }

    /// Drains and stops the node.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}

/// One node's part of `starling doctor`.
pub struct Examiner(doctor::Examiner);

impl Examiner {
    pub fn new(
        config: &Config,
        reporter: Arc<Reporter>,
        link: Option<Link>,
        sources: Option<Sources>,
    ) -> Self {
        Self(doctor::Examiner::new(&config.clone().into(), reporter, link, sources))
    }

    pub fn into_handle(self) -> Examine {
        self.0.into_handle()
    }
}

/// What a configuration asks of the machine.
pub struct Needs(doctor::Needs);

impl Needs {
    pub fn of(config: &Config) -> Self {
        Self(doctor::Needs::of(&config.clone().into()))
    }

    /// Checks memory and disk. `used_bytes` is the present size of the disk cache, if that is known.
    pub fn sizes(&self, used_bytes: Option<u64>) -> Vec<Finding> {
        self.0.sizes(used_bytes)
    }
}

/// Finds those among `file` and the files that it names which root can read and the node's user cannot.
pub fn unreadable_files(config: &Config, file: Option<&Path>) -> Vec<Finding> {
    doctor::unreadable_files(&config.clone().into(), file)
}

/// The settings of routes that need a restart, by section, in a comparable form. Those of DNS need none.
pub fn fixed(anycast: Option<&anycast::Settings>, _: Option<&dns::Settings>) -> [(&'static str, String); 5] {
    let [speaker, bird, exabgp, ask] = routing::fixed(anycast);
    [speaker, bird, exabgp, ask, ("dns", String::new())]
}

impl Announcers {
    /// Binds the DNS listener and starts the BGP sessions, without routes. Dropping the result stops them.
    pub fn open(
        settings: Option<anycast::Settings>,
        dns: Option<&dns::Settings>,
        clock: Clock,
        tasks: &TaskTracker,
    ) -> anyhow::Result<Self> {
        Self::bind(settings, dns.map(at_default_port), clock, tasks)
    }

    /// The handle of the DNS server, which every node has.
    pub fn names(&self) -> Option<dns::Names> {
        Some(self.dns_server())
    }
}

impl Routing {
    /// The addresses of `dns.listen` at the start.
    pub fn dns_addresses(&self) -> &[SocketAddr] {
        &self.dns_addresses
    }

    pub fn dns_counters(&self) -> Option<Arc<dns::Counters>> {
        self.dns_server().is_serving().then(|| Arc::clone(&self.counters))
    }
}

impl Reloader {
    /// Applies the reloadable settings, and returns the rest. Call it on a blocking thread of the runtime.
    pub fn run(&self, settings: Option<anycast::Settings>, dns: Option<&dns::Settings>) -> Vec<String> {
        let configured = self.configure(settings, dns.map(at_default_port));
        configured.err().into_iter().chain(self.failure()).collect()
    }
}

fn at_default_port(server: &dns::Settings) -> DnsSettings {
    DnsSettings { server: server.clone(), ..DnsSettings::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        node.https = "127.0.0.1:8443"
        node.tcp_congestion = "bbr"
        node.acme_hook = "/bin/sh"
        node.public_addresses = ["192.0.2.1"]
        node.shared_dirs = ["/srv"]
        limits = { output_rate_max = "1MiB", misses_max = 100 }
        store = { volumes = ["/mnt/a"] }
        geo = { urls = ["https://geo.example/a.mmdb"] }
        access = { require_token = true }
        acme = { email = "ops@example.org", resolvers = ["192.0.2.53"] }
        dns = { port = 5353, zones = [{ name = "cdn.example." }] }
        requests = { keep = false }
        services = [{ name = "shop", hosts = ["shop.example"], origins = ["http://127.0.0.1:8000"] }]
    "#;

    fn loaded() -> Config {
        parse("node.toml", FILE, &Sources::default()).unwrap()
    }

    #[test]
    fn the_keys_without_a_field_reach_the_node_together_with_the_edits_of_a_program() {
        let mut released = loaded();
        released.node.name = "edited".to_owned();
        released.overload.misses_max = 200;
        released.acme.as_mut().unwrap().email = "edited@example.org".to_owned();
        released.dns.as_mut().unwrap().udp_sockets = 2;
        released.services[0].hosts = vec!["edited.example".to_owned()];

        let config = config::Config::from(released);
        assert_eq!(config.node.name, "edited");
        assert_eq!(config.services[0].hosts, ["edited.example"]);
        assert_eq!((config.limits.overload.misses_max, config.limits.output_rate_max), (200, Some(1 << 20)));
        let acme = config.acme.unwrap();
        assert_eq!((&*acme.email, acme.dns.resolvers.len()), ("edited@example.org", 1));
        let dns = config.dns.unwrap();
        assert_eq!((dns.server.udp_sockets, dns.port), (2, 5353));
        assert_eq!(config.machine.tcp_congestion.as_deref(), Some("bbr"));
        assert_eq!(config.machine.acme_hook, Some("/bin/sh".into()));
        assert_eq!(config.machine.public_addresses[0].to_string(), "192.0.2.1");
        assert_eq!(config.machine.shared_dirs, [Path::new("/srv")]);
        assert_eq!(config.disks.volumes[0].path, Path::new("/mnt/a"));
        assert_eq!(config.geo_source.urls, ["https://geo.example/a.mmdb"]);
        assert!(config.access.require_token && !config.requests.keep);
    }

    #[test]
    fn a_section_that_a_program_removes_stays_off() {
        let config = config::Config::from(Config { acme: None, dns: None, ..loaded() });
        assert!(config.acme.is_none() && config.dns.is_none());
    }

    #[test]
    fn a_literal_with_an_outline_of_its_own_has_the_defaults_of_the_newer_keys() {
        let config = config::Config::from(Config { outline: Outline::default(), ..loaded() });
        assert_eq!((config.dns.unwrap().port, config.limits.output_rate_max), (53, None));
        assert_eq!(config.services[0].name, "shop");
    }
}
