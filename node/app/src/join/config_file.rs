//! The configuration file of a new member. Only a file that no operator has touched is replaced.

use std::path::Path;

use toml::{Table, Value};

/// The file that the package installs. It serves a local port for all hosts, which a public node must not do.
const PACKAGED: &str = include_str!("../../../packaging/node.toml");

/// The keys that describe one machine, by table.
const OWN_KEYS: [(&str, &[&str]); 2] = [
    ("node", &["name", "region", "pop", "data", "mesh", "peers", "ticket", "cluster_key", "cluster_key_pub"]),
    ("mesh", &["advertise", "link_quic", "secret_file"]),
];

pub fn is_untouched(text: &str) -> bool {
    text.trim().is_empty() || text == PACKAGED
}

/// The file of a cluster's first node.
pub fn first(data: &Path, acme_email: Option<&str>) -> String {
    let acme = match acme_email {
        Some(email) => format!("[acme]\nemail = {}", Value::from(email)),
        None => "# [acme]\n# email = \"ops@example.org\"".to_owned(),
    };
    format!(
        r#"# Every node of the mesh has this file, and `starling join` copies it to new ones. The node's name, place and keys
# are in mesh/ of the data directory. Services are set for all nodes at once, with `starling services set`.

[node]
data = {}
http = [":80", "[::]:80"]
https = [":443", "[::]:443"]

[store]
memory_bytes_max = "25%"
disk_bytes_max = "50%"

# With this table, the mesh orders a certificate for each host of its services.
{acme}
"#,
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
    }
    Ok(if ours == theirs { text.to_owned() } else { ours.to_string() })
}
