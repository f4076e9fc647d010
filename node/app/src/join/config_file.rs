//! The configuration file of a new member. Only a file that no operator has touched is replaced.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use toml::{Table, Value};

/// The file that the package installs. It serves a local port for all hosts, which a public node must not do.
pub(crate) const PACKAGED: &str = include_str!("../../../packaging/node.toml");

/// The keys that describe one machine, by table.
const OWN_KEYS: [(&str, &[&str]); 2] = [
    (
        "node",
        &[
            "name",
            "region",
            "pop",
            "data",
            "mesh",
            "peers",
            "ticket",
            "cluster_key",
            "cluster_key_pub",
            "public_addresses",
        ],
    ),
    ("mesh", &["advertise", "link_quic", "secret_file"]),
];

const LISTENERS: [&str; 2] = ["http", "https"];

pub fn is_untouched(text: &str) -> bool {
    text.trim().is_empty() || text == PACKAGED
}

/// The file of a cluster's first node.
pub fn first(data: &Path, acme_email: Option<&str>) -> String {
    let acme =
        acme_email.map(|email| format!("\n[acme]\nemail = {}\n", Value::from(email))).unwrap_or_default();
    format!(
        r#"# Every node of the mesh has this file, and `starling join` copies it to new ones. The node's name, place and keys
# are in mesh/ of the data directory. Services, ACME, DNS, alerts and logs are set for all nodes at once, with
# `starling services set` and `starling settings set`.

[node]
data = {}
http = [":80", "[::]:80"]
https = [":443", "[::]:443"]

[store]
memory_bytes_max = "25%"
disk_bytes_max = "50%"
{acme}"#,
        Value::from(data.display().to_string())
    )
}

/// Another node's file for this machine. It keeps its comments if no key has to change.
pub fn adopted(text: &str, data: &Path) -> Result<String, toml::de::Error> {
    let theirs: Table = text.parse()?;
    let mut ours = theirs.clone();
    for (table, keys) in OWN_KEYS {
        if let Some(Value::Table(table)) = ours.get_mut(table) {
            table.retain(|key, _| !keys.contains(&key));
        }
    }
    if let Value::Table(node) = ours.entry("node").or_insert(Table::new().into()) {
        node.insert("data".to_owned(), data.display().to_string().into());
        for key in LISTENERS {
            let is_foreign = |one: &Value| parsed(one).is_some_and(super::address::is_lost);
            let listeners = node.get_mut(key);
            listeners
                .filter(|all| is_foreign(all) || all.as_array().is_some_and(|all| all.iter().any(is_foreign)))
                .into_iter()
                .for_each(widen);
        }
    }
    Ok(if ours == theirs { text.to_owned() } else { ours.to_string() })
}

/// The listeners of another node's file that serve the public, as keys for any machine.
pub(super) fn listeners(file: &Table) -> Option<Table> {
    let is_public = |address: &Value| {
        let text = address.as_str().unwrap_or_default();
        !text.ends_with(":0")
            && !text.starts_with("localhost")
            && !parsed(address).is_some_and(|at| at.ip().is_loopback())
    };
    let lists = LISTENERS.map(|key| {
        let mut value =
            file.get("node").and_then(|node| node.get(key)).cloned().unwrap_or(Value::Array(Vec::new()));
        widen(&mut value);
        let all = value
            .as_array()
            .map_or(std::slice::from_ref(&value), Vec::as_slice)
            .iter()
            .filter(|one| is_public(one));
        (
            key.to_owned(),
            Vec::from_iter(all.map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned))),
        )
    });
    lists
        .iter()
        .any(|(_, all)| !all.is_empty())
        .then(|| lists.into_iter().map(|(key, all)| (key, all.into())).collect())
}

/// Turns the addresses of another machine into wildcards.
fn widen(listeners: &mut Value) {
    if let Value::Array(all) = listeners {
        all.iter_mut().for_each(widen);
        let mut known = std::collections::BTreeSet::new();
        all.retain(|one| known.insert(one.to_string()));
    } else if let Some(at) =
        parsed(listeners).filter(|at| !at.ip().is_loopback() && !at.ip().is_unspecified())
    {
        let any =
            if at.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        *listeners = SocketAddr::new(any, at.port()).to_string().into();
    }
}

fn parsed(address: &Value) -> Option<SocketAddr> {
    address.as_str()?.parse().ok()
}
