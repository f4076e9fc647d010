//! The sections of a node's file, and the rules that span several modules.

use std::{collections::HashSet, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use starling_acme as acme;
use starling_admin::admin;
use starling_anycast as anycast;
use starling_base::{access_log, identity::NodeSettings, tokens::Scope};
use starling_bucket as bucket;
use starling_edge::OverloadSettings;
use starling_forward as forward;
use starling_front::{self as front, CertificateSettings};
use starling_proto::settings::Section;
use starling_service::{
    rules::{Rule, effect::Flaws},
    settings::ServiceSettings,
};
use starling_state::lists;
use starling_store as store;
use starling_telemetry as telemetry;
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

use super::{Outline, services, shared::Own};
use crate::{mesh::MeshSettings, routing::DnsSettings};

starling_proto::settings! {
    /// The whole configuration of a node. The reference lists the sections and their keys in this order.
    #[derive(Clone, Debug)]
    pub struct Config {
        node: NodeSettings = table(),
        front: front::Settings = flatten(),
        machine as "node": MachineSettings = table(),
        store: store::Settings = table(),
        disks: store::DiskSettings = flatten(),
        buckets: bucket::Settings = table(),
        services: Vec<ServiceSettings> = tables(),
        /// These [rules](rules.md) apply to all services, before their own. They have the keys of
        /// `[[services.rules]]`, except for `origins`, `origin` and `health`.
        rules: Arc<[Arc<Rule>]> = Rule::list(),
        lists: lists::Settings = flatten(),
        geo_source: lists::GeoSource = flatten(),
        limits: Limits = flatten(),
        access: AccessSettings = flatten(),
        acme: Option<acme::Settings> = optional_table(),
        dns: Option<DnsSettings> = optional_table(),
        requests: RequestsSettings = table(),
        functions: starling_functions::Settings = table(),
        admin: admin::Settings = table(),
        admin_certificate: Option<CertificateSettings> = flatten().convert(AdminTls::build),
        metrics: admin::MetricsSettings = table(),
        log: LogSettings = table(),
        telemetry: telemetry::Settings = flatten(),
        mail: Option<telemetry::alerts::MailSettings> = optional_table(),
        purge_forward: Vec<forward::Target> = tables(),
        mesh: Option<MeshSettings> = table().convert(MeshSettings::if_enabled),
        prefetch: starling_prefetch::Settings = table(),
        relay: starling_relay::Settings = table(),
        anycast: Option<anycast::Settings> = optional_table(),
        flows: starling_flows::Settings = table(),
        /// A node without `[anycast]` also reports its load against a capacity.
        capacity: anycast::Capacity = internal(anycast::Capacity::default),
        /// Warnings about settings that are valid but probably unintended.
        notes: Vec<String> = internal(Vec::new),
        /// The keys that are set, for support bundles and for finding changes.
        outline: Outline = internal(Outline::default),
        own_sections: Own = internal(Own::default),
        /// `mesh.secret_file`, whose text a signer hands to new members.
        secret_file: Option<PathBuf> = internal(|| None),
        /// `limits.connections_max`, before the process lowers it to what its descriptors allow.
        connections_wanted: usize = internal(|| 0),
        /// A hash of the services as they are written, by which nodes compare their files.
        services_digest: u64 = internal(|| 0),
    }

    /// The keys of `[node]` that describe its machine.
    #[derive(Clone, Debug)]
    pub struct MachineSettings {
        /// The node sends to clients and peers with this [congestion control](long-links.md#congestion-control) of TCP,
        /// such as `"bbr"` or `"cubic"`.
        tcp_congestion: Option<String> = text().optional().shown("the system's"),
        /// This program [adds and removes the TXT records](certificates.md#a-hook) that prove a host to the certificate
        /// authority.
        acme_hook: Option<PathBuf> = file().try_map(acme::hook_program).optional(),
        /// Visitors reach the node at these addresses, and the mesh's DNS answers with them.
        public_addresses: Vec<IpAddr> = ip().list().shown("[found](settings.md#addresses)"),
        /// The [settings of the mesh](settings.md#secrets-and-files) may name files in these directories, and in no others.
        shared_dirs: Vec<PathBuf> = file().list_or(&["/etc/starling/shared", "/usr/share/GeoIP", "/var/lib/GeoIP"]),
        /// After [`starling restart`](restarts.md), the former process has this long to finish its responses.
        overlap_timeout as "overlap_timeout_ms": std::time::Duration = duration().default("1h"),
    }

    /// The keys of `[limits]` that bound all clients together. `front` has those for one client.
    #[derive(Clone, Debug)]
    pub struct Limits {
        overload: OverloadSettings = flatten(),
        /// All clients together get [at most so many body bytes a second](protection.md#bandwidth).
        output_rate_max as "limits.output_rate_max": Option<u64> = bytes(1_024..).optional().shown("no limit"),
    }

    /// The keys of `[access]`.
    #[derive(Clone, Debug)]
    pub struct AccessSettings {
        /// Clients of the admin API [need a token on loopback too](tokens.md#loopback).
        require_token as "access.require_token": bool = boolean().default(false),
    }

    /// Each node keeps its [recent requests](logs.md#recent-requests) in memory.
    #[derive(Clone, Debug)]
    pub struct RequestsSettings {
        /// With `false` the node keeps none, and forgets those that it has.
        keep: bool = boolean().default(true),
        /// The recent requests take at most this much memory, and at most a 256th of the node's
        /// [memory limit](memory.md).
        memory_bytes_max: u64 = bytes(1 << 20..=256 << 20).default("16MiB"),
    }

    /// The certificate that `front` loads for the listeners of `admin`.
    #[derive(Debug)]
    struct AdminTls {
        /// With this PEM certificate chain, the admin listeners also speak TLS. Callers on other machines
        /// must then use TLS, except for `/healthz` and `/readyz`. Cleartext stays allowed on the node's
        /// machine.
        cert as "admin.cert_file": Option<PathBuf> = file().optional(),
        /// This PEM file holds the private key of `cert_file`.
        key as "admin.key_file": Option<PathBuf> = file().optional(),
    }

    /// The node writes events to standard error, and requests to the [access log](logs.md).
    #[derive(Clone, Debug)]
    pub struct LogSettings {
        /// Events are logged at this level, or by a filter such as `starling=debug,info`. `openraft` is silent unless
        /// the filter names it. Released binaries have no events below `debug`.
        level: String = text().try_map(log_filter).default("info").flag("log-level", "LEVEL"),
        /// Events are written as `text` or `json`.
        format: LogFormat = choice(&[("text", LogFormat::Text), ("json", LogFormat::Json)])
            .default("text")
            .flag("log-format", "FORMAT"),
        access: access_log::Settings = flatten(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    /// Each line is one object.
    Json,
}

impl Config {
    /// Gives each module what it needs from other sections, and checks the sections against each other.
    pub(super) fn complete(mut self, root: &Section<'_>, catch_all: Option<ServiceSettings>) -> Self {
        self.complete_storage(root);
        self.complete_services(root, catch_all);
        self.complete_routes(root);
        self.check_admin(root);
        forward::Target::check_all(&self.purge_forward, root);
        self.note_mistakes();
        self.connections_wanted = self.front.limits.connections_max;
        if let Some(mesh) = &self.mesh {
            mesh.check_ticket(root, &self.node);
            let slice_bytes = u64::from(self.store.slice_bytes);
            let message = format!("the size is not a multiple of `store.slice_bytes` ({slice_bytes})");
            root.ensure(mesh.edge.shard_bytes.is_multiple_of(slice_bytes), "mesh.shard_bytes", message);
        }
        self
    }

    /// Takes the services, with the rules for all of them in the form of one more.
    pub fn take_services(&mut self) -> Vec<ServiceSettings> {
        let shared = (!self.rules.is_empty())
            .then(|| ServiceSettings::of_shared_rules(std::mem::take(&mut self.rules)));
        let mut services = std::mem::take(&mut self.services);
        services.extend(shared);
        services
    }

    fn complete_storage(&mut self, root: &Section<'_>) {
        self.store.dir.clone_from(&self.node.data);
        self.store.region.clone_from(&self.node.region);
        self.buckets.dir = self.node.data.join("buckets");
        // A commit has half of the grace period. Every node that collects must know of it within the other half.
        let least = 4 * self.mesh.as_ref().map_or(Duration::from_secs(1), |mesh| mesh.region.fence);
        if self.buckets.gc_grace < least && root.is_set("buckets.gc_grace_ms") {
            let message =
                format!("the time must be {least:?} at least; in a mesh that is four times `region.fence`");
            root.problem("buckets.gc_grace_ms", message);
        }
        self.buckets.gc_grace = self.buckets.gc_grace.max(least);
    }

    fn complete_services(&mut self, root: &Section<'_>, catch_all: Option<ServiceSettings>) {
        services::check_shared_rules(&self.rules, root);
        services::complete_all(&mut self.services, root, self.store.object_lifetime_max_ms);
        if let Some(mut service) = catch_all {
            service.policy.object_lifetime_max_ms = self.store.object_lifetime_max_ms;
            self.services.push(service);
        }
        // A node of a mesh may receive its services later.
        if self.mesh.is_some() {
            return;
        }
        let message =
            "there is nothing to serve: give --origin URL, or a file with [[services]] by --config FILE";
        root.ensure(!self.services.is_empty(), "services", message);
        let names: HashSet<_> = self.services.iter().map(|service| &service.name).collect();
        for token in &self.admin.tokens {
            for unknown in token.services.iter().flatten().filter(|name| !names.contains(name)) {
                let message =
                    format!("the token {:?} names the service {unknown:?}, which does not exist", token.name);
                root.problem("admin.tokens", message);
            }
        }
    }

    fn complete_routes(&mut self, root: &Section<'_>) {
        if let Some(Err(why)) = self.flows.drop_list.as_deref().map(starling_rules::list::check_name) {
            root.problem("flows.drop_list", why);
        }
        if let Some(anycast) = &mut self.anycast {
            anycast.complete(&root.at("anycast"), &self.node.region);
            self.capacity = anycast.capacity;
            if let Some(prefix) = anycast.routes.prefixes.first()
                && self.front.http.iter().chain(&self.front.https).all(|address| address.ip().is_loopback())
            {
                self.notes.push(format!(
                    "the node listens on loopback alone and refuses clients of {prefix}: set `http` or `https` in \
                     [node], such as http = \":80\""
                ));
            }
        }
        if let Some(DnsSettings { server: dns, .. }) = &mut self.dns {
            dns.node.clone_from(&self.node.name);
            dns.complete(&root.at("dns"), self.anycast.as_mut().map(|anycast| &mut anycast.routes));
        }
    }

    /// Whether `[geo]` names a file or a download.
    pub(crate) fn has_places(&self) -> bool {
        !self.lists.geo.files.is_empty() || !self.geo_source.urls.is_empty()
    }

    /// Says so if rules read the client's place, and this file names no source of it.
    pub fn missing_places(&self) -> Option<String> {
        let mut rules =
            self.rules.iter().chain(self.services.iter().flat_map(|service| service.rules.iter()));
        let rule =
            rules.find(|rule| rule.uses().flat_map(|uses| &uses.fields).any(|fact| fact.is_of_place()))?;
        (!self.has_places()).then(|| {
            format!(
                "{} reads the client's country or network, and [geo] names no GeoIP file: unless the mesh has one, every \
                 client is from the country XX",
                rule.name()
            )
        })
    }

    fn note_mistakes(&mut self) {
        self.notes.extend(self.services.iter().flat_map(|service| service.warnings(&self.rules)));
        self.notes
            .extend(self.services.iter().flat_map(|service| service.flaws(&self.rules).warnings(service)));
        self.notes.extend(Flaws::of_shared(&self.rules));
        self.notes.extend(self.lists.notes());
        let tokens = &self.admin.tokens;
        if !tokens.is_empty() && !tokens.iter().any(|token| token.scopes.contains(&Scope::Admin)) {
            let note = "with [[admin.tokens]] every command needs a token, also on loopback, and none of these can reload, \
                        drain or create tokens: add one with scopes = [\"admin\"]";
            self.notes.push(note.to_owned());
        }
        let mut hosts = self.services.iter().flat_map(|service| &service.hosts).peekable();
        let has_no_names = hosts.peek().is_some() && hosts.all(|host| host == "*");
        if has_no_names
            && self
                .acme
                .as_ref()
                .is_some_and(|acme| acme.on_demand_hosts.is_empty() && acme.on_demand_ask.is_none())
        {
            let note =
                "[acme] orders no certificate for the host \"*\": name the hosts of your services in `hosts`";
            self.notes.push(note.to_owned());
        }
    }

    fn check_admin(&self, root: &Section<'_>) {
        for address in &self.admin.listen {
            let message = format!(
                "{address} can be reached from other machines, so it needs [[admin.tokens]]; without tokens only \
                 loopback addresses are allowed"
            );
            root.ensure(address.ip().is_loopback() || !self.admin.tokens.is_empty(), "node.admin", message);
            if address.port() != 0
                && (self.front.http.contains(address) || self.front.https.contains(address))
            {
                root.problem("node.admin", format!("{address} is a listener for clients already"));
            }
        }
    }
}

impl AdminTls {
    fn build(self, root: &Section<'_>) -> Option<CertificateSettings> {
        CertificateSettings::of(&root.at("admin"), ["cert_file", "key_file"], self.cert.zip(self.key))
    }
}

fn log_filter(filter: String) -> Result<String, String> {
    // `tracing` would take a single word for the name of a module, and silence all others.
    let is_word = |part: &&str| {
        !part.contains(['=', '[', ':']) && *part != "starling" && part.parse::<LevelFilter>().is_err()
    };
    if let Some(word) = filter.split(',').map(str::trim).find(is_word) {
        return Err(format!("{word:?} is no level: take error, warn, info, debug, trace or off"));
    }
    let wanted = "a level (error, warn, info, debug, trace) or a filter such as \"starling=debug,info\"";
    EnvFilter::try_new(&filter)
        .map_err(|error| format!("found {filter:?}, but this is {wanted}: {error}"))?;
    Ok(filter)
}
