//! The mesh downloads a GeoIP file once, from servers that behave as the vendors' do.

use std::{fs, sync::OnceLock};

use serde_json::json;
use starling_tests::{Mesh, Node, Reply, TestOrigin, mmdb, starling, until};

const KEY: &str = "very-secret";
/// The account 42 with that key.
const BASIC: &str = "Basic NDI6dmVyeS1zZWNyZXQ=";
const TARGET: &str = "/geoip/databases/GeoLite2-City/download?suffix=tar.gz";

fn database() -> Vec<u8> {
    mmdb::database([([10, 0, 0, 0].into(), 8, json!({ "country": { "iso_code": "GB" } }))])
}

/// Returns what the command prints.
async fn set_url(node: &Node, url: &str) -> String {
    let file = node.dir().join("settings.toml");
    fs::write(&file, format!("[geo]\nurls = ['{url}']")).unwrap();
    let output = starling(&["settings", "set", file.to_str().unwrap(), "--admin", &node.admin_url()]).await;
    output.stdout + &output.stderr
}

async fn gets_the_file(node: &Node) {
    until(&format!("{} has the file", node.name()), async || {
        let has_file = fs::read(node.data().join("geo/0.mmdb")).is_ok_and(|file| file == database());
        if has_file { Ok(()) } else { Err(node.stderr()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_download_serves_all_nodes_and_its_key_goes_only_to_the_vendor() {
    let storage = TestOrigin::start(|request| match request.header("authorization") {
        Some(_) => Reply::new(400),
        None => Reply::cacheable(database()),
    })
    .await;
    let signed = format!("{}/file?signature=1", storage.url());
    let vendor = TestOrigin::start(move |request| match request.header("authorization") {
        Some(BASIC) => Reply::new(302).header("location", &signed),
        _ => Reply::new(401),
    })
    .await;
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let mut mesh = Mesh::builder().patient().origin(origin.url()).pop("eu", "lon", 3).start().await;
    mesh.settled().await;
    mesh.converged().await;

    let url = |account: u8| format!("http://{account}:{KEY}@{}{TARGET}", vendor.address());
    let node = mesh.node("lon-1");
    let mut shown = set_url(node, &url(42).replace("http:", "ftp:")).await;
    shown += &set_url(node, &url(41)).await;
    until("the refusal is reported", async || {
        let log = node.stderr();
        if log.contains("401 Unauthorized") { Ok(()) } else { Err(log) }
    })
    .await;
    for path in ["/v1/status", "/v1/audit"] {
        let response = node.admin_json(path).await.to_string();
        assert!(!response.contains(KEY), "{path}: {response}");
    }
    shown += &starling(&["settings", "--admin", &node.admin_url()]).await.stdout;

    shown += &set_url(node, &url(42)).await;
    for node in mesh.running() {
        gets_the_file(node).await;
    }
    mesh.restart("lon-2").await;
    mesh.join("ams-1", "eu", "ams", "lon-1").await;
    gets_the_file(mesh.node("ams-1")).await;
    assert_eq!(storage.total(), 1);
    shown.extend(mesh.running().map(Node::stderr));
    assert!(!shown.contains(KEY), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_downloads_when_the_first_dies_in_the_middle() {
    let vendor =
        TestOrigin::start(|request| if request.path() == "/file" { Reply::hang() } else { Reply::new(404) })
            .await;
    let mut mesh = Mesh::builder().origin(vendor.url()).pop("eu", "lon", 3).start().await;
    mesh.converged().await;
    set_url(mesh.node("lon-1"), &format!("{}/file", vendor.url())).await;
    vendor.asked("/file", 1).await;
    mesh.converged().await;
    let first = until("a node logs its download", async || {
        let found = mesh.running().find(|node| node.stderr().contains("downloads a GeoIP file"));
        found.map(|node| node.name().to_owned()).ok_or_else(String::new)
    })
    .await;

    vendor.answer(|_| Reply::cacheable(database()));
    mesh.kill9(&first).await;
    for node in mesh.running() {
        gets_the_file(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_month_serves_until_the_current_one_is_published() {
    let current = OnceLock::new();
    let vendor = TestOrigin::start(move |request| {
        let current: &String = current.get_or_init(|| request.path().to_owned());
        if request.path() < current.as_str() { Reply::cacheable(database()) } else { Reply::new(404) }
    })
    .await;
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let node = Node::builder().origin(origin.url()).start().await;
    set_url(&node, &format!("{}/free/dbip-city-lite-{{yyyy-mm}}.mmdb.gz", vendor.url())).await;
    gets_the_file(&node).await;
    assert_eq!(vendor.total(), 2);
}
