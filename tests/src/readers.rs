//! Gives one text to every command that reads services.

use std::fs;

use crate::{Node, Request, send, starling};

/// The file of a service, to which a user appends what the manual or a command has printed.
pub const SERVICE_FILE: &str = "hosts = [\"www.example.org\"]\norigins = [\"http://127.0.0.1:1\"]\n";

/// Returns the refusals. Nothing is committed, so the node contacts none of the servers that the text names.
pub async fn refusals(node: &Node, text: &str) -> Vec<String> {
    let table: toml::Table = text.parse().unwrap_or_default();
    let first = table.get("services").and_then(|all| all.get(0)?.as_table()).unwrap_or(&table);
    let name = first.get("name").and_then(toml::Value::as_str).unwrap_or("shop");
    let host = first
        .get("hosts")
        .and_then(|hosts| hosts.get(0)?.as_str())
        .unwrap_or("www.example.org")
        .replace('*', "a");
    let temporary = tempfile::tempdir().expect("a directory can be made");
    let dir = temporary.path().display().to_string();
    let (file, log, url) =
        (format!("{dir}/{name}.toml"), format!("{dir}/access.log"), format!("https://{host}"));
    fs::write(&file, text).expect("the file can be written");
    fs::write(&log, "192.0.2.7 - - [02/Mar/2026:09:14:07 +0000] \"GET / HTTP/1.1\" 200 5 \"-\" \"curl\"\n")
        .expect("so can the log");
    let (admin, is_whole) = (node.admin_url(), first.contains_key("hosts") || table.is_empty());
    let commands: [&[&str]; 5] = [
        &["config", "check", &file],
        &["rules", "explain", &url, "--config", &file],
        &["rules", "test", &file, &log, "--base", &url],
        &["apply", &dir, "--dry-run", "--admin", &admin],
        // The condition fails after all checks.
        &["services", "set", name, &file, "--if-match", "0", "--admin", &admin],
    ];
    let mut refusals = Vec::new();
    for command in &commands[..if is_whole { 5 } else { 3 }] {
        let output = starling(command).await;
        if output.code != Some(0) && !output.stderr.contains("has changed since it was read") {
            refusals.push(format!("{} {}: {}", command[0], command[1], output.stderr));
        }
    }
    if is_whole {
        let put =
            Request::new("PUT", &format!("/v1/services/{name}")).header("content-type", "application/toml");
        let response = send(node.admin(), put.header("if-match", "\"0\"").body(text.to_owned())).await;
        refusals.extend((response.status != 412).then(|| format!("PUT: {}", response.text())));
    }
    refusals
}

/// The same for a part of a service: alone, and appended to both forms of a service.
pub async fn refusals_of_part(node: &Node, part: &str) -> Vec<String> {
    let mut all = Vec::new();
    for start in ["", SERVICE_FILE, &format!("[[services]]\nname = \"shop\"\n{SERVICE_FILE}")] {
        all.extend(refusals(node, &format!("{start}{part}\n")).await);
    }
    all
}
