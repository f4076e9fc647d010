//! Functions on one node.

mod commands;
mod examples;
mod limits;
mod pages;
mod parts;
mod projects;
mod requests;
mod storage;
mod wasm;
mod workers;
mod wrangler;

use std::path::{Path, PathBuf};

use serde_json::Value;
use starling_tests::{
    Node, NodeBuilder, Output, Received, Reply, Request, Response, TestOrigin, starling, until, workspace,
};

const HOST: &str = "www.example.org";
const OTHER: &str = "other.example.org";

/// Answers with the target and the body, or with a page.
fn echo(request: &Received) -> Reply {
    match request.path() {
        "/page" => Reply::cacheable("<p>text</p>".repeat(200) + "<b data-country></b>")
            .header("content-type", "text/html"),
        _ => Reply::cacheable([request.target.as_bytes(), &request.body].concat()),
    }
}

/// The services `site`, with these further keys, and `other`.
fn builder(origin: &TestOrigin, keys: &str) -> NodeBuilder {
    let service = |name, host| {
        format!("[[services]]\nname = \"{name}\"\nhosts = [\"{host}\"]\norigins = [{:?}]\n", origin.url())
    };
    Node::builder()
        .toml(service("other", OTHER) + &service("site", HOST) + keys)
        .args(&["--access-log", "full"])
}

async fn functions(node: &Node, arguments: &[&str]) -> Output {
    let service = if arguments.contains(&"--service") || arguments.is_empty() {
        &[][..]
    } else {
        &["--service", "site"]
    };
    starling(&[&["functions"], arguments, service, &["--admin", &node.admin_url()]].concat()).await
}

async fn succeed(node: &Node, arguments: &[&str]) -> String {
    let output = functions(node, arguments).await;
    assert_eq!(output.code, Some(0), "{arguments:?}: {}{}", output.stdout, output.stderr);
    output.stdout
}

async fn set_file(node: &Node, file: &Path, arguments: &[&str]) -> String {
    // A debug build on a busy machine is slow.
    let cpu = if arguments.contains(&"--cpu") { &[][..] } else { &["--cpu", "30s"] };
    succeed(node, &[&["set", "main", &file.display().to_string()], cpu, arguments].concat()).await
}

/// Runs this body of a `fetch` handler, which has `request`, `env`, `ctx`, `url` and `path`.
async fn set(node: &Node, body: &str, arguments: &[&str]) -> String {
    let script = format!(
        "export default {{ async fetch(request, env, ctx) {{ const url = new URL(request.url), path = url.pathname;\n{body}\n}} }};"
    );
    set_file(node, &write(node, "main.js", &script), arguments).await
}

fn write(node: &Node, name: &str, text: &str) -> PathBuf {
    std::fs::write(node.dir().join(name), text).expect("the file can be written");
    node.dir().join(name)
}

fn fixture(name: &str) -> PathBuf {
    workspace().join("tests/fixtures/functions").join(name)
}

async fn get(node: &Node, target: &str) -> Response {
    node.send(Request::get(target).host(HOST)).await
}

/// Expects a failure for this reason.
async fn fails(node: &Node, target: &str, reason: &str) {
    let response = get(node, target).await.expect_status(503);
    assert!(response.cache_status().contains(reason), "{target}: {}", response.cache_status());
}

/// Waits for a line of the access log whose console has this text.
async fn printed(node: &Node, text: &str) -> Value {
    let find = async || {
        let lines = node.stdout();
        let mut entries = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        entries
            .find(|entry| entry["console"].as_str().is_some_and(|console| console.contains(text)))
            .ok_or(lines.clone())
    };
    until(&format!("the log has {text:?}"), find).await
}

/// The function `site/main` on this node.
async fn status(node: &Node) -> Value {
    let report = node.admin_json("/v1/functions").await;
    let mut functions = report["functions"].as_array().into_iter().flatten();
    functions.find(|one| one["service"] == "site" && one["name"] == "main").expect("it is listed")["nodes"]
        [node.name()]
    .clone()
}
