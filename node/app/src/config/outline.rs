//! The keys that a configuration sets, from any source, in a form that holds no secret.
//!
//! A value is kept only if its key is on a list, so a new key is hidden until somebody adds it there.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

pub use starling_inputs::urls::without_url_details;
use starling_proto::settings::{Content, Value, join};

use super::{
    HIDDEN,
    schema::{SCHEMA, split},
};

/// Keys with these endings hold sizes, times and counts.
const SHOWN_ENDINGS: [&str; 6] = ["_ms", "_s", "_max", "_min", "_bytes", "_percent"];
const SHOWN: &str = "node.name node.region node.pop node.data node.http node.https node.http3 node.admin node.mesh \
    node.peers node.weight node.region_expect node.trusted_proxies node.proxy_protocol mesh.advertise mesh.link_quic \
    mesh.connections_target admin.hosts admin.tokens.scopes admin.tokens.services acme.challenges acme.on_demand_hosts \
    log.level log.format log.access logs.format services.name services.hosts services.preset services.maintenance \
    services.https services.freshness services.shield_region services.origin.sni services.origin.tls_verify \
    services.origin.host_header services.origins.priority services.origins.weight services.bucket.copies \
    services.key.query services.policy.store_set_cookie anycast.prefixes anycast.capacity anycast.bgp.asn \
    anycast.rpki.asn access.require_token purge_forward.api purge_forward.service purge_forward.name requests.keep \
    anycast.bgp.peers.address anycast.bgp.peers.asn anycast.pops.pop anycast.pops.ipv4 anycast.pops.ipv6 dns.listen \
    dns.zones.name dns.zones.names dns.port logs.name metrics.allow metrics.port node.public_addresses node.tcp_congestion";
/// These show their scheme, host and port.
const SHOWN_URLS: [&str; 2] = ["services.origins", "services.origins.url"];
/// These name files that the node reads, as do the keys that end in `_file`.
const FILES: [&str; 6] =
    ["node.cert", "node.key", "node.ticket", "node.cluster_key", "node.cluster_key_pub", "geo.files"];
const WRITTEN_FILES: [&str; 2] = ["log.access_file", "anycast.bird.file"];

/// The settings, sorted by their path. Clones share them. A node keeps several for each service, so they are compact.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    settings: Arc<Vec<Setting>>,
}

#[derive(Debug)]
struct Setting {
    /// Such as `services[0].hosts[1]`.
    path: Box<str>,
    /// The path without indexes.
    key: &'static str,
    shown: Option<Box<str>>,
    file: Option<Box<Path>>,
    /// It detects changes of hidden values, and never leaves the process.
    hash: blake3::Hash,
}

impl Outline {
    pub(super) fn of(root: &Value) -> Self {
        let mut settings = Vec::new();
        collect(root, "", "", &mut settings);
        settings.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        Self { settings: Arc::new(settings) }
    }

    /// One `path = value` for each setting. Those of services come last, because they may be many.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let part = move |wanted| {
            self.settings.iter().filter(move |setting| setting.path.starts_with("services") == wanted)
        };
        let line = |Setting { path, shown, .. }: &Setting| {
            format!("{path} = {}", shown.as_deref().unwrap_or(HIDDEN))
        };
        part(false).chain(part(true)).map(line)
    }

    /// The keys that were added, removed or changed.
    pub fn changed_since(&self, earlier: &Self) -> BTreeSet<&'static str> {
        let hash = |outline: &Self, path: &str| outline.get(path).map(|setting| setting.hash);
        let all = self.settings.iter().chain(earlier.settings.iter());
        all.filter(|setting| hash(self, &setting.path) != hash(earlier, &setting.path))
            .map(|setting| setting.key)
            .collect()
    }

    /// The file that a key names.
    pub fn file(&self, path: &str) -> Option<PathBuf> {
        self.get(path)?.file.as_deref().map(Path::to_owned)
    }

    pub fn files(&self) -> BTreeSet<PathBuf> {
        self.settings.iter().filter_map(|setting| setting.file.as_deref().map(Path::to_owned)).collect()
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.get(path).is_some()
    }

    fn get(&self, path: &str) -> Option<&Setting> {
        self.settings.binary_search_by(|setting| (*setting.path).cmp(path)).ok().map(|at| &self.settings[at])
    }
}

/// Unknown keys are left out, because a line that was pasted by mistake may be one.
fn collect(value: &Value, key: &'static str, path: &str, settings: &mut Vec<Setting>) {
    match &value.content {
        Content::Table(entries) => {
            for entry in entries {
                if let Some(known) = SCHEMA.keys(key).iter().find(|known| split(&known.path).1 == entry.name)
                {
                    collect(&entry.value, &known.path, &join(path, &entry.name), settings);
                }
            }
        }
        Content::List(items) if items.is_empty() => settings.push(Setting::new(path, key, "[]")),
        Content::List(items) => {
            for (index, item) in items.iter().enumerate() {
                collect(item, key, &format!("{path}[{index}]"), settings);
            }
        }
        Content::Text(text) | Content::Bare(text) => settings.push(Setting::new(path, key, text)),
        Content::Date => {}
    }
}

impl Setting {
    fn new(path: &str, key: &'static str, text: &str) -> Self {
        let is_shown = SHOWN_ENDINGS.iter().any(|ending| key.ends_with(ending))
            || SHOWN.split(' ').any(|shown| shown == key);
        // A password with a slash in it would pass for a host.
        let is_url = SHOWN_URLS.contains(&key) && text.contains("://") && !text.contains('@');
        let is_file = key.ends_with("_file") || key.ends_with(".file") || FILES.contains(&key);
        Self {
            path: path.into(),
            key,
            shown: (is_shown || is_url).then(|| without_url_details(text).escape_debug().to_string().into()),
            file: (is_file && !WRITTEN_FILES.contains(&key)).then(|| Path::new(text).into()),
            hash: blake3::hash(text.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shown_key_exists() {
        for key in SHOWN.split(' ').chain(SHOWN_URLS).chain(WRITTEN_FILES) {
            assert!(SCHEMA.keys(split(key).0).iter().any(|known| known.path == key), "{key}");
        }
    }

    #[test]
    fn a_url_keeps_its_scheme_host_and_port() {
        let text = r#"at https://me:pass@a.example:8/hook?key=1 and {origin="http://[::1]/p"} or http://b?k"#;
        let expected = r#"at https://a.example:8 and {origin="http://[::1]"} or http://b"#;
        assert_eq!(without_url_details(text), expected);
    }
}
