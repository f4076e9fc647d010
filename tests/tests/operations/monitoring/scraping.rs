//! The listener that the section `metrics` opens.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
};

use serde_json::Value;
use starling_tests::{
    Mesh, Node, Output, RawConn, Reply, Request, TestOrigin, free_port, require, send, starling, try_send,
    until, workspace,
};
use tokio::process::{Child, Command};

use super::files::file;

/// Runs a command without a token.
async fn run(node: &Node, arguments: &[&str]) -> Output {
    starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await
}

#[track_caller]
fn printed(output: Output) -> String {
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout.trim().to_owned()
}

async fn allow(node: &Node, network: &str, port: u16) -> Output {
    let path = node.dir().join("settings.toml");
    fs::write(&path, format!("[metrics]\nallow = ['{network}']\nport = {port}\n")).unwrap();
    run(node, &["settings", "set", path.to_str().unwrap()]).await
}

async fn create_token(node: &Node, name: &str, flags: &[&str]) -> String {
    printed(run(node, &[&["tokens", "create", name], flags].concat()).await)
}

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port()))
}

fn with_token(path: &str, token: &str) -> Request {
    Request::get(path).header("authorization", &format!("Bearer {token}"))
}

/// Starts Prometheus with the manual's configuration, and shorter intervals.
fn start_prometheus(dir: &Path, web: SocketAddr, port: u16, token: &str) -> Child {
    let page = fs::read_to_string(workspace().join("docs/reference/monitoring.md")).unwrap();
    let (_, rest) = page.split_once("```yaml\n").unwrap();
    let (written, _) = rest.split_once("```").unwrap();
    let url = "http://10.0.0.11:9180/targets";
    assert!(written.contains(url), "{written}");
    let config = written
        .replace("/etc/prometheus/starling/", "")
        .replace(url, &format!("http://127.0.0.1:{port}/targets\n        refresh_interval: 3s"));
    fs::write(dir.join("prometheus.yml"), config + "global: {scrape_interval: 3s}\n").unwrap();
    fs::write(dir.join("prometheus.token"), token).unwrap();
    fs::copy(file("alerts.yml"), dir.join("alerts.yml")).unwrap();

    Command::new(workspace().join("target/tools/bin/prometheus"))
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"])
        .arg(format!("--web.listen-address={web}"))
        .current_dir(dir)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Waits until Prometheus has stored the metrics of just these nodes.
async fn has_scraped(web: SocketAddr, wanted: &[&str]) {
    until("Prometheus has scraped the nodes", async || {
        let query = Request::get("/api/v1/query?query=last_over_time(starling_node_info%5B5m%5D)");
        let text = try_send(web, query).await.map_err(|error| error.to_string())?.text();
        let reply: Value = serde_json::from_str(&text).unwrap_or_default();
        let series = reply["data"]["result"].as_array().into_iter().flatten();
        let mut nodes = Vec::from_iter(series.filter_map(|one| one["metric"]["node"].as_str()));
        nodes.sort_unstable();
        if nodes == wanted { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn targets(address: SocketAddr, token: &str) -> Vec<String> {
    let response = send(address, with_token("/targets", token)).await.expect_status(200);
    let groups: Vec<Value> = serde_json::from_slice(&response.body).unwrap();
    groups.iter().map(|group| group["targets"][0].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_discovers_all_nodes_also_later_ones() {
    require("prometheus");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mut mesh =
        Mesh::builder().distinct_addresses().origin(origin.url()).pop("eu", "lon", 2).start().await;
    mesh.converged().await;
    let first = free_address();
    let token = create_token(mesh.node("lon-1"), "prometheus", &["--scope", "read"]).await;
    printed(allow(mesh.node("lon-1"), "127.0.0.0/8", first.port()).await);

    let dir = tempfile::tempdir().unwrap();
    let web = free_address();
    let mut prometheus = start_prometheus(dir.path(), web, first.port(), &token);
    has_scraped(web, &["lon-1", "lon-2"]).await;
    mesh.join("lon-3", "eu", "lon", "lon-1").await;
    has_scraped(web, &["lon-1", "lon-2", "lon-3"]).await;
    prometheus.kill().await.unwrap();

    mesh.converged().await;
    mesh.kill9("lon-2").await;
    mesh.sees("lon-1", "lon-2", &["dead"]).await;
    assert_eq!(targets(first, &token).await.len(), 3, "an alert needs the target of a dead node");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_listener_serves_three_paths_to_readers_in_the_allowed_networks() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    let address = free_address();
    printed(allow(&node, "127.0.0.0/8", address.port()).await);
    let reader = create_token(&node, "reader", &["--scope", "read"]).await;
    let tenant = create_token(&node, "tenant", &["--scope", "read", "--service", "default"]).await;
    let purger = create_token(&node, "purger", &["--scope", "purge"]).await;

    for (path, of_reader, of_others, of_strangers) in [
        ("/metrics", 200, 403, 401),
        ("/targets", 200, 403, 401),
        ("/readyz", 200, 200, 200),
        ("/v1/status", 404, 404, 404),
        ("/", 404, 404, 404),
    ] {
        send(address, with_token(path, &reader)).await.expect_status(of_reader);
        send(address, with_token(path, &tenant)).await.expect_status(of_others);
        send(address, with_token(path, &purger)).await.expect_status(of_others);
        send(address, with_token(path, "wrong")).await.expect_status(of_strangers);
        send(address, Request::get(path)).await.expect_status(of_strangers);
    }
    assert_eq!(targets(address, &reader).await, [address.to_string()]);

    let request = Request::get("/readyz");
    let mut open = RawConn::connect(address).await.unwrap();
    open.send(&request).await.unwrap();
    printed(allow(&node, "127.0.0.2/32", address.port()).await);
    until("the open connection ends", async || match open.send(&request).await {
        Ok(response) => Err(response.text()),
        Err(_) => Ok(()),
    })
    .await;
    // An idle connection may have timed out before the change took effect.
    until("a new connection is closed", async || match try_send(address, Request::get("/readyz")).await {
        Ok(response) => Err(response.text()),
        Err(_) => Ok(()),
    })
    .await;

    printed(run(&node, &["settings", "delete", "metrics"]).await);
    until("the port is free", async || TcpListener::bind(address).map_err(|error| error.to_string())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_is_a_problem_until_it_is_free_and_prevents_no_start() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mut node = Node::before(&origin).await;
    let address = free_address();
    let taken = TcpListener::bind(address).unwrap();
    assert_eq!(allow(&node, "127.0.0.0/8", address.port()).await.code, Some(1));

    node.restart().await;
    let status = node.admin_get("/v1/status").await.text();
    let cause = format!("cannot listen on 0.0.0.0:{}: Address already in use", address.port());
    assert!(status.contains("SettingFailing") && status.contains(&cause), "{status}");

    drop(taken);
    until("the problem ends", async || {
        let status = node.admin_get("/v1/status").await.text();
        if status.contains("SettingFailing") { Err(status) } else { Ok(()) }
    })
    .await;
    send(address, Request::get("/readyz")).await.expect_status(200);
}
