//! Whether a key describes one machine or the whole mesh. A machine that joins takes only those of the mesh.

use std::{collections::BTreeMap, path::Path};

use starling_proto::settings::{Key, Shape, join};
use toml::{Table, Value};

use self::Scope::{Machine, Mesh, Serving};
use super::{schema::split, spelling};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// The key names an address, a device, a size or a credential of one machine.
    Machine,
    /// All nodes share the key. A machine that lacks a file which it names joins without the key.
    Mesh,
    /// All nodes share the key, and it decides what a visitor may get. A machine that lacks its files cannot join.
    Serving,
}

/// A table, a scope, and the keys of that table which have it, as the manual spells them. A key includes all below it.
const SCOPES: &[(&str, Scope, &str)] = &[
    ("", Machine, "log"),
    ("", Mesh, "certificates"),
    ("", Mesh, "access acme alerts logs mail metrics prefetch purge_forward region relay requests tracing"),
    ("", Serving, "geo lists rules services"),
    ("node", Machine, "name region pop data admin mesh peers public_addresses weight region_expect"),
    ("node", Machine, "ticket cluster_key cluster_key_pub tcp_congestion"),
    ("node", Mesh, "cert key acme_hook"),
    ("node", Mesh, "http https http3 trusted_proxies proxy_protocol shared_dirs"),
    ("node", Mesh, "drain_timeout overlap_timeout"),
    ("mesh", Machine, "secret_file advertise link_quic"),
    ("mesh", Mesh, "connect_timeout ack_timeout silence_timeout connections_max requests_max"),
    ("mesh", Mesh, "heartbeat suspect_after dead_after forget_after previous_ring"),
    ("mesh", Mesh, "connections_target messages_per_s_max shard_bytes hedge_min ticket_lifetime"),
    ("limits", Machine, "connections_max misses_max output_rate_max"),
    ("limits", Mesh, "head_bytes_max request_line_bytes_max headers_max body_bytes_max"),
    ("limits", Mesh, "connections_per_address_max streams_max requests_per_connection_max"),
    ("limits", Mesh, "head_timeout handshake_timeout idle_timeout tunnel_idle_timeout"),
    ("limits", Mesh, "body_idle_timeout body_rate_min_bytes write_idle_timeout write_rate_min_bytes"),
    ("store", Machine, "memory_bytes_max disk_bytes_max volumes"),
    ("store", Machine, "write_queue_bytes_max write_bytes_per_day_max"),
    ("store", Mesh, "object_bytes_max slice_bytes variants_max object_lifetime_max shares"),
    ("buckets", Machine, "disk_bytes_max"),
    ("buckets", Mesh, "gc_grace"),
    ("dns", Machine, "listen udp_sockets"),
    ("dns", Mesh, "port udp_bytes_max client_bits_v4 client_bits_v6 cookies nsid zones rate tcp"),
    ("functions", Machine, "calls_max worker_bytes_max wasm_program allow_unsandboxed"),
    ("functions", Mesh, "allow_networks gateway ca_file"),
    ("admin", Machine, "cert_file key_file"),
    ("admin", Mesh, "hosts tokens"),
    ("anycast", Machine, "prefixes communities large_communities local_preference med med_step"),
    ("anycast", Machine, "prepends prepends_max level_communities level_attributes"),
    ("anycast", Machine, "fail_after healthy_after without_address stop_limit"),
    ("anycast", Machine, "capacity in_flight_max queue bandwidth_bytes load damping drain"),
    ("anycast", Machine, "providers failover_pops overrides bgp bird exabgp ask rpki blackhole"),
    ("anycast", Mesh, "pops"),
    ("flows", Machine, "helper"),
    ("flows", Mesh, "enabled search_rate drop_list"),
];

/// The keys of a node's file, sorted by whether this machine can take them.
#[derive(Default)]
pub(crate) struct SortedKeys {
    /// The keys of the mesh, as a configuration.
    pub table: Table,
    /// The keys of `table`, by path.
    pub of_mesh: BTreeMap<String, Value>,
    /// The keys of that node's machine, by path.
    pub of_machine: BTreeMap<String, Value>,
    /// The other keys, each with the reason why this machine cannot take it.
    pub unusable: BTreeMap<String, String>,
}

impl SortedKeys {
    pub fn of(file: Table) -> Self {
        let mut sorted = Self::default();
        let table = sorted.sort(file, "");
        Self { table, ..sorted }
    }

    /// Returns the mesh's part of the table at `parent`.
    fn sort(&mut self, table: Table, parent: &str) -> Table {
        // The keys of a file's only service may stand at its top.
        let is_service = parent.is_empty() && table.contains_key("hosts");
        let mut kept = Table::new();
        for (name, value) in table {
            let of_service = if is_service { spelling::find("services", &name) } else { None };
            let Some((key, _)) = spelling::find(parent, &name).or(of_service) else {
                self.unusable.insert(join(parent, &name), "this release does not know it".to_owned());
                continue;
            };

            let path = spelling::path(key).to_owned();
            match (scope_of(&path), value) {
                (None, Value::Table(mixed)) => {
                    let part = self.sort(mixed, &key.path);
                    if !part.is_empty() {
                        kept.insert(name, Value::Table(part));
                    }
                }
                (None | Some(Machine), value) => {
                    self.of_machine.insert(path, value);
                }
                (Some(scope), value) => {
                    if scope == Mesh
                        && let Some(file) = missing_file(key, &value)
                    {
                        self.unusable.insert(path, format!("this machine lacks {file}"));
                        continue;
                    }
                    self.of_mesh.insert(path, value.clone());
                    kept.insert(name, value);
                }
            }
        }
        kept
    }
}

/// Returns `None` for a table whose keys choose one by one.
fn scope_of(path: &str) -> Option<Scope> {
    if path.is_empty() {
        return None;
    }
    let (table, name) = split(path);
    let row = SCOPES.iter().find(|(of, _, names)| *of == table && names.split(' ').any(|one| one == name));
    row.map(|(_, scope, _)| *scope).or_else(|| scope_of(table))
}

/// The first file that a value names, and that does not exist here.
fn missing_file(key: &Key, value: &Value) -> Option<String> {
    // The directories in a list such as `node.shared_dirs` need not exist.
    let is_file = key.shape == Shape::Value && key.values.ends_with("a path");
    match value {
        Value::String(file) if is_file && !Path::new(file).exists() => Some(file.clone()),
        Value::Array(items) => items.iter().find_map(|item| missing_file(key, item)),
        Value::Table(table) => {
            table.iter().find_map(|(name, value)| missing_file(spelling::find(&key.path, name)?.0, value))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::schema::SCHEMA;

    fn without_scope(table: &str) -> Vec<&'static str> {
        let mut paths = Vec::new();
        for key in SCHEMA.keys(table).iter().filter(|key| scope_of(spelling::path(key)).is_none()) {
            match key.shape {
                Shape::Hidden => {}
                Shape::Table => paths.extend(without_scope(&key.path)),
                Shape::Value | Shape::List | Shape::Tables => paths.push(spelling::path(key)),
            }
        }
        paths
    }

    #[test]
    fn every_key_belongs_to_the_machine_or_to_the_mesh() {
        let paths = without_scope("");
        assert!(paths.is_empty(), "add these keys to SCOPES: {paths:?}");
    }

    #[test]
    fn a_missing_file_never_costs_a_guard() {
        let file = "rules = [{ basic_auth = { file = 'absent' } }]\nalerts = { ca_file = 'absent' }\n\
                    node = { shared_dirs = ['absent'] }";
        let sorted = SortedKeys::of(file.parse().unwrap());
        assert_eq!(Vec::from_iter(sorted.of_mesh.into_keys()), ["node.shared_dirs", "rules"]);
        assert_eq!(sorted.unusable["alerts"], "this machine lacks absent");
    }
}
