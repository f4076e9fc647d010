//! Pushed content, on a lone node and in meshes: releases, single files, and what happens when nodes and disks fail.

mod atomic;
mod away;
mod durable;
mod files;
mod restore;
mod site;

use std::{
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde_json::Value;
use starling_tests::{
    Mesh, MeshBuilder, Node, Output, Request, Response, TEST_TIMEOUT, send, starling_within, until,
};
use tempfile::TempDir;

const SITE: &str = "[[services]]\nname = \"site\"\nhosts = [\"*\"]\nbucket = {}\n";
const API: &str = "/v1/buckets/site";
const HOST: &str = "www.example.org";

/// A node with the service `site`; `more` continues that service's table.
async fn lone_node(more: &str) -> Node {
    Node::builder().toml(format!("{SITE}{more}")).start().await
}

/// One region of three nodes, two of which share a PoP.
fn three_nodes() -> MeshBuilder {
    let mesh = Mesh::builder().pop("eu", "lon", 2).pop("eu", "ams", 1).toml(SITE);
    ["lon-1", "lon-2", "ams-1"].iter().fold(mesh, |mesh, name| mesh.args_of(name, &["--region-expect", "3"]))
}

async fn ready(mesh: &Mesh) {
    mesh.settled().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
}

fn directory(files: impl IntoIterator<Item = (impl AsRef<Path>, impl AsRef<[u8]>)>) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (path, bytes) in files {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    dir
}

fn path(dir: &TempDir) -> &str {
    dir.path().to_str().unwrap()
}

async fn try_push(admin: &str, arguments: &[&str]) -> Output {
    starling_within(
        10 * TEST_TIMEOUT,
        &[&["push", "--service", "site", "--admin", admin], arguments].concat(),
    )
    .await
}

/// Runs `starling push`, which must succeed, and returns its JSON.
async fn push(node: &Node, arguments: &[&str]) -> Value {
    let output = try_push(&node.admin_url(), &[&["--json"], arguments].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

fn file_request(method: &str, path: &str) -> Request {
    Request::new(method, &format!("{API}/files{path}"))
}

async fn put(node: &Node, path: &str, body: impl Into<Bytes>) -> Response {
    send(node.admin(), file_request("PUT", path).body(body)).await
}

async fn delete(node: &Node, path: &str) {
    send(node.admin(), file_request("DELETE", path)).await.expect_status(200);
}

async fn visit(node: &Node, target: &str) -> Response {
    node.send(Request::get(target).host(HOST)).await
}

fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap()
}

/// The files of the blocks of this length on a node's disk.
fn blocks_of_length(node: &Node, length: usize) -> Vec<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let blocks = list(node.data().join("buckets/site.v1")).flat_map(list);
    blocks.filter(|path| path.to_str().unwrap().ends_with(&format!("-{length}"))).collect()
}

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    until(what, async || holds().then_some(()).ok_or_else(String::new)).await;
}
