//! The values that come from the machine: the node's membership of a mesh, and sizes that are given as shares.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use nix::{errno::Errno, sys::statvfs::statvfs};
use starling_base::{identity::NodeSettings, listen, metrics};
use starling_proto::settings::{Content, Declared, Reader, Source, Value};

use super::{
    Config, ConfigError, Place, Problem, Sources,
    document::Document,
    overrides::{self, find, set},
    services::canonical,
};
use crate::join::{Membership, config_file::PACKAGED};

/// What the operator has said about the machine, in a configuration that need not be valid yet.
pub struct Given {
    /// These have their defaults where nothing is set.
    pub node: NodeSettings,
    pub name: Option<String>,
    pub region: Option<String>,
    pub pop: Option<String>,
    /// Whether a ticket or a cluster key is set.
    pub has_credentials: bool,
}

pub fn given(sources: &Sources) -> Result<Given, ConfigError> {
    let (name, text) = super::file(sources)?;
    let mut root = Document::parse(&name, &text, "")?.root;
    overrides::apply(&mut root, sources);
    let text = |path| match &find(&root, path)?.content {
        Content::Text(text) | Content::Bare(text) => Some(text.clone()),
        _ => None,
    };
    let [name, region, pop] = ["node.name", "node.region", "node.pop"].map(text);
    let credentials = ["node.ticket", "node.cluster_key", "node.cluster_key_pub"];
    let has_credentials = credentials.iter().any(|path| find(&root, path).is_some());
    Ok(Given { node: node(&root), name, region, pop, has_credentials })
}

/// Sets the keys of the membership that nothing else has set, and turns shares into sizes.
pub(super) fn apply(root: &mut Value) -> Option<Problem> {
    let data = node(root).data;
    resolve_share(root, "store.memory_bytes_max", metrics::memory_limit);
    resolve_share(root, "store.disk_bytes_max", || Some(Disk::of(&data)?.bytes));

    let membership = Membership::of(&data);
    let file = membership.file().display().to_string();
    let has_listeners = ["node.http", "node.https"].iter().any(|path| find(root, path).is_some());
    let listeners = if has_listeners { Ok(Vec::new()) } else { membership.listeners() };
    if listeners.as_ref().is_ok_and(|keys| !keys.is_empty()) {
        remove_example(root);
    }
    let keys = match listeners.and_then(|listeners| Ok([membership.keys()?, listeners].concat())) {
        Ok(keys) => keys,
        Err(error) => {
            return Some(Problem::new(Place::Named(file), "", &format!("the file cannot be read: {error}")));
        }
    };
    for (path, texts) in keys {
        if find(root, path).is_none() {
            let value = |content| Value { content, source: Source::Named(file.clone()) };
            let mut items: Vec<Value> = texts.into_iter().map(|text| value(Content::Text(text))).collect();
            set(root, path, if items.len() == 1 { items.remove(0) } else { value(Content::List(items)) });
        }
    }
    None
}

/// A new member's file has `[::]:PORT` beside `:PORT`, which must also start on a machine without IPv6.
pub(super) fn skip_missing_ipv6(config: &mut Config) {
    let socket = listen::udp((Ipv6Addr::UNSPECIFIED, 0).into());
    if socket.is_err_and(|error| error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32)) {
        for listeners in [&mut config.front.http, &mut config.front.https] {
            config.notes.extend(remove_ipv6_twins(listeners).iter().map(|address| {
                format!("this machine has no IPv6, so the node skips {address}: turn IPv6 on, or remove that listener")
            }));
        }
    }
}

/// Removes and returns each wildcard of IPv6 whose port also has the wildcard of IPv4.
fn remove_ipv6_twins(listeners: &mut Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (twins, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
        listeners.iter().copied().partition(|address| {
            address.ip() == Ipv6Addr::UNSPECIFIED
                && listeners.contains(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        });
    *listeners = others;
    twins
}

/// The package's example serves a local port for all hosts, which the mesh's listeners must not make public.
fn remove_example(root: &mut Value) {
    let services = |root: &Value| find(root, "services").map(|all| all.items().to_vec()).unwrap_or_default();
    let examples = Document::parse("", PACKAGED, "").map(|file| services(&file.root)).unwrap_or_default();
    let Content::Table(entries) = &mut root.content else { return };
    entries.retain_mut(|entry| match &mut entry.value.content {
        Content::List(all) if entry.name == "services" => {
            all.retain(|service| examples.iter().all(|example| canonical(example) != canonical(service)));
            !all.is_empty()
        }
        _ => true,
    });
}

fn node(root: &Value) -> NodeSettings {
    NodeSettings::read(&Reader::new(root, true).root().at("node"))
}

/// Replaces a value from "1%" to "100%" by whole mebibytes. Any other is left to the key's own check.
fn resolve_share(root: &mut Value, path: &str, whole: impl FnOnce() -> Option<u64>) {
    let Some(Value { content: Content::Text(text), source }) = find(root, path) else { return };
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<u64>().ok());
    let Some(percent) = percent.filter(|percent| (1..=100).contains(percent)) else { return };
    if let Some(whole) = whole() {
        let content = Content::Text(format!("{}MiB", (whole >> 20) * percent / 100));
        set(root, path, Value { content, source: source.clone() });
    }
}

/// The size of a file system.
#[derive(Clone, Copy)]
pub struct Disk {
    pub bytes: u64,
    pub free_bytes: u64,
}

impl Disk {
    /// The file system on which a directory lies, or will lie.
    pub fn of(dir: &Path) -> Option<Self> {
        let disk = std::path::absolute(dir).ok()?.ancestors().find_map(|dir| statvfs(dir).ok())?;
        #[allow(clippy::useless_conversion, reason = "their width differs from system to system")]
        let [all, free, unit]: [u64; 3] =
            [disk.blocks().into(), disk.blocks_available().into(), disk.fragment_size().into()];
        Some(Self { bytes: all.saturating_mul(unit), free_bytes: free.saturating_mul(unit) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ipv6_a_listener_is_skipped_only_if_ipv4_serves_its_port() {
        let all =
            ["[::]:80", "0.0.0.0:80", "[::]:81", "[::1]:80"].map(|at| at.parse::<SocketAddr>().unwrap());
        let mut listeners = all.to_vec();
        assert_eq!(remove_ipv6_twins(&mut listeners), &all[..1]);
        assert_eq!(listeners, &all[1..]);
    }
}
