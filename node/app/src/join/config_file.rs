//! The configuration file of a new member. Only a file that no operator has touched is replaced.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use toml::{Table, Value};

use crate::config::scope::SortedKeys;

/// The file that the package installs. It serves a local port for all hosts, which a public node must not do.
pub(crate) const PACKAGED: &str = include_str!("../../../packaging/node.toml");

const HEADING: &str = "\
# This machine's node. Its name, place and keys are in mesh/ of the data directory. Services, ACME, DNS, alerts and
# logs are set for all nodes at once, with `starling services set` and `starling settings set`.
";

const LISTENERS: [&str; 2] = ["http", "https"];

pub fn is_untouched(text: &str) -> bool {
    text.trim().is_empty() || text == PACKAGED
}

/// The file of a cluster's first node.
pub fn first(data: &Path, acme_email: Option<&str>) -> String {
    let acme =
        acme_email.map(|email| format!("\n[acme]\nemail = {}\n", Value::from(email))).unwrap_or_default();
    format!(
        r#"{HEADING}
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

/// The file of a machine that joins: the defaults for a machine, and the mesh's keys from another node's file.
pub fn adopted(text: &str, data: &Path) -> Result<String, toml::de::Error> {
    let usual_text = first(data, None);
    let usual: Table = usual_text.parse()?;
    let SortedKeys { table: mut ours, unusable, .. } = SortedKeys::of(text.parse()?);
    // Without its tokens, the API would be open to every user of this machine.
    if unusable.contains_key("admin.tokens")
        && let Value::Table(access) = ours.entry("access").or_insert(Table::new().into())
    {
        access.insert("require_token".to_owned(), true.into());
    }
    for (path, value) in SortedKeys::of(usual.clone()).of_machine {
        if let Some((table, key)) = path.split_once('.')
            && let Value::Table(table) = ours.entry(table).or_insert(Table::new().into())
        {
            table.insert(key.to_owned(), value);
        }
    }
    for key in LISTENERS {
        if let Some(listeners) = ours.get_mut("node").and_then(|node| node.get_mut(key))
            && has_foreign_address(listeners)
        {
            widen(listeners);
        }
    }
    Ok(if ours == usual { usual_text } else { format!("{HEADING}\n{ours}") })
}

/// Describes what another node's file sets, and this machine's file does not.
pub fn omissions(theirs: &str, ours: &str) -> Result<Vec<String>, toml::de::Error> {
    let mut theirs = SortedKeys::of(theirs.parse()?);
    let ours = SortedKeys::of(ours.parse()?);
    theirs.of_machine.retain(|path, _| !ours.of_machine.contains_key(path));
    theirs.unusable.retain(|path, _| !ours.of_mesh.contains_key(path));
    // The membership supplies these to a file that lacks them.
    let inherited = ["node.http", "node.https", "acme"];
    theirs
        .of_mesh
        .retain(|path, value| !inherited.contains(&path.as_str()) && ours.of_mesh.get(path) != Some(&*value));

    let mut lines = Vec::new();
    for (path, reason) in theirs.unusable {
        lines.push(format!("the other node's `{path}` is left out, because {reason}"));
    }
    for (keys, what) in [
        (theirs.of_machine, "these keys of the other node describe its machine, and are left out"),
        (theirs.of_mesh, "all nodes should agree on these keys, but your file differs from the other node's"),
    ] {
        if !keys.is_empty() {
            lines.push(format!("{what}: {}", Vec::from_iter(keys.into_keys()).join(", ")));
        }
    }
    Ok(lines)
}

fn has_foreign_address(listeners: &Value) -> bool {
    match listeners {
        Value::Array(all) => all.iter().any(has_foreign_address),
        one => parsed(one).is_some_and(|at| UdpSocket::bind((at.ip(), 0)).is_err()),
    }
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
