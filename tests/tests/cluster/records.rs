//! Concurrent changes of records: both hold, one is refused, or the loser is reported.

use std::{process::Command, sync::Arc};

use futures_util::future::join_all;
use serde_json::{Value, json};
use starling_tests::{
    Cluster, Mesh, Node, Reply, Request, Response, TestOrigin, fault_library, netns::Net, send, starling,
    until,
};

const SHOP: &str = "/v1/services/shop";

async fn call(node: &Node, request: Request, body: Value) -> Response {
    let mut request = request.header("content-type", "application/json").body(body.to_string());
    if let Some(token) = node.token() {
        request = request.header("authorization", &format!("Bearer {token}"));
    }
    send(node.admin(), request).await
}

async fn change(node: &Node, method: &str, path: &str, body: Value) {
    let response = call(node, Request::new(method, path), body).await;
    assert!(matches!(response.status, 200 | 201), "{method} {path} at {}: {}", node.name(), response.text());
}

async fn edit_list(node: &Node, list: &str, verb: &str, entries: &[&str]) {
    change(node, "POST", &format!("/v1/lists/{list}"), json!({ verb: entries })).await;
}

/// Waits until the items of an array have these values of a field, at every node.
async fn all_show(mesh: &Mesh, path: &str, (array, field): (&str, &str), wanted: &[&str]) {
    for node in mesh.running() {
        until(&format!("{path} at {} has {wanted:?}", node.name()), async || {
            let answer: Value = serde_json::from_slice(&node.admin_get(path).await.body).expect("JSON");
            let items = answer[array].as_array().into_iter().flatten();
            let mut found: Vec<_> = items.filter_map(|item| item[field].as_str()).collect();
            found.sort_unstable();
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }
}

async fn all_list(mesh: &Mesh, list: &str, wanted: &[&str]) {
    all_show(mesh, &format!("/v1/lists/{list}"), ("entries", "entry"), wanted).await;
}

fn shop(host: &str) -> Value {
    json!({ "hosts": [host], "origins": ["http://127.0.0.1:1"] })
}

/// Two nodes change one list, service and token at the same time.
async fn race(mesh: &Mesh, names: [&str; 2], round: usize) {
    let (nodes, name) = (names.map(|name| mesh.node(name)), format!("r{round}"));
    edit_list(nodes[0], &name, "add", &["192.0.2.1", "192.0.2.2"]).await;
    tokio::join!(
        edit_list(nodes[0], &name, "add", &["192.0.2.3"]),
        edit_list(nodes[1], &name, "remove", &["192.0.2.1"])
    );
    all_list(mesh, &name, &["192.0.2.2", "192.0.2.3"]).await;

    let statuses = |responses: Vec<Response>| {
        let mut statuses: Vec<_> = responses.iter().map(|response| response.status).collect();
        statuses.sort_unstable();
        statuses
    };
    let read = nodes[0].admin_get(SHOP).await;
    let put = || Request::new("PUT", SHOP).header("if-match", read.header("etag").expect("an ETag"));
    let saved = nodes.map(|node| call(node, put(), shop(&format!("{name}.{}.example", node.name()))));
    assert_eq!(statuses(join_all(saved).await), [200, 412]);
    let token = json!({ "name": name, "scopes": ["read"] });
    let issued = nodes.map(|node| call(node, Request::new("POST", "/v1/tokens"), token.clone()));
    assert_eq!(statuses(join_all(issued).await), [201, 409]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_log_orders_the_edits_of_three_regions_also_with_one_away() {
    let builder = Mesh::builder().patient().token("the-token-of-the-operator");
    let mut mesh = builder.pop("ap", "sin", 1).pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    mesh.converged().await;
    change(mesh.node("lon-1"), "PUT", SHOP, shop("shop.example")).await;
    let rounds_per_pair = if starling_tests::long_mode() { 4 } else { 2 };
    for round in 0..3 * rounds_per_pair {
        if round == 2 * rounds_per_pair {
            mesh.stop("sin-1").await;
        }
        race(&mesh, ["nyc-1", if round < rounds_per_pair { "sin-1" } else { "lon-1" }], round).await;
    }
    all_show(&mesh, "/v1/records", ("conflicts", "key"), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn across_a_partition_entries_merge_and_a_lost_service_is_reported() {
    let (net, cluster) = (Arc::new(Net::create()), Arc::new(Cluster::init().await));
    let mesh =
        Mesh::builder().net(&net).cluster(&cluster).pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    mesh.converged().await;
    let [lon, nyc] = ["lon-1", "nyc-1"].map(|name| mesh.node(name));
    change(lon, "PUT", SHOP, shop("shop.example")).await;
    edit_list(lon, "bad", "add", &["192.0.2.1", "192.0.2.2"]).await;
    net.cut(lon.http().ip(), nyc.http().ip());
    net.cut(nyc.http().ip(), lon.http().ip());
    tokio::join!(
        edit_list(lon, "bad", "add", &["192.0.2.3"]),
        edit_list(nyc, "bad", "remove", &["192.0.2.1"])
    );
    change(lon, "PUT", SHOP, shop("lost.example")).await;
    change(nyc, "PUT", SHOP, shop("won.example")).await;
    net.heal();

    all_list(&mesh, "bad", &["192.0.2.2", "192.0.2.3"]).await;
    all_show(&mesh, "/v1/records", ("conflicts", "key"), &["shop"]).await;
    mesh.converged().await;
    assert!(nyc.admin_get("/v1/status").await.text().contains("RecordConflict"));
    assert!(nyc.admin_get("/v1/services/shop/history").await.text().contains("lost.example"));
    lon.metric_is("starling_record_conflicts", &[], 1.0).await;
    let client = ["--admin", &lon.admin_url(), "--token", lon.token().expect("a closed mesh has one")];
    for command in [&["records"][..], &["records", "dismiss", "service/shop"]] {
        let output = starling(&[command, &client].concat()).await;
        assert!(output.stdout.contains("service/shop"), "{output:?}");
    }
    all_show(&mesh, "/v1/records", ("conflicts", "key"), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_addition_on_an_old_disk_takes_back_no_entry() {
    let mut mesh = Mesh::builder().pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    mesh.converged().await;
    let (data, snapshot) = (mesh.node("lon-1").data(), mesh.node("lon-1").dir().join("snapshot"));
    edit_list(mesh.node("lon-1"), "bad", "add", &["192.0.2.1"]).await;
    mesh.freeze("lon-1").await;
    assert!(Command::new("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());
    mesh.thaw("lon-1").await;
    edit_list(mesh.node("lon-1"), "bad", "add", &["192.0.2.2"]).await;
    all_list(&mesh, "bad", &["192.0.2.1", "192.0.2.2"]).await;
    mesh.kill9_all().await;
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(snapshot, data).unwrap();
    mesh.restart("lon-1").await;
    mesh.led("eu", 1).await;
    edit_list(mesh.node("lon-1"), "bad", "add", &["192.0.2.3"]).await;
    mesh.restart("nyc-1").await;
    all_list(&mesh, "bad", &["192.0.2.1", "192.0.2.2", "192.0.2.3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_from_an_outdated_version_is_refused() {
    let node = Node::builder().origin("http://127.0.0.1:1").start().await;
    change(&node, "PUT", SHOP, shop("shop.example")).await;
    edit_list(&node, "bad", "add", &["192.0.2.1"]).await;
    for (method, path, body) in [
        ("PUT", SHOP, shop("next.example")),
        ("PUT", "/v1/rules", json!({ "rules": [{ "respond": 403 }] })),
        ("POST", "/v1/lists/bad", json!({ "add": ["192.0.2.2"] })),
    ] {
        let read = node.admin_get(path).await;
        let etag = read.header("etag").expect("an ETag");
        let (weak, several) = (format!("W/{etag}"), format!("\"other\", {etag}"));
        let tries = [
            (method, &*weak, 412),
            (method, &several, 200),
            (method, etag, 412),
            ("DELETE", etag, 412),
            (method, "*", 200),
        ];
        for (method, tag, status) in tries {
            call(&node, Request::new(method, path).header("if-match", tag), body.clone())
                .await
                .expect_status(status);
        }
    }
    let (admin, file) = (node.admin_url(), node.dir().join("shop.json").display().to_string());
    let origin = TestOrigin::start(|_| Reply::new(200)).await;
    std::fs::write(&file, json!({ "hosts": ["last.example"], "origins": [origin.url()] }).to_string())
        .unwrap();
    let shown = starling(&["services", "show", "shop", "--admin", &admin]).await.stdout;
    let etag = shown.lines().find_map(|line| line.strip_prefix("  etag ")).expect("an etag");
    for code in [0, 1] {
        let output =
            starling(&["services", "set", "shop", &file, "--if-match", etag, "--admin", &admin]).await;
        assert_eq!(output.code, Some(code), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomers_forgotten_deletions_erase_nothing_of_the_mesh() {
    let mesh = Mesh::builder().pop("eu", "lon", 1).start().await;
    mesh.converged().await;
    edit_list(mesh.node("lon-1"), "old", "add", &["192.0.2.1"]).await;
    let mut lone = Node::builder().origin("http://127.0.0.1:1").faulty(&fault_library()).start().await;
    let hosts = Vec::from_iter((0..20_000).map(|number| format!("h{number:050}.example")));
    change(&lone, "POST", "/v1/lists/large", json!({ "add": hosts })).await;
    edit_list(&lone, "gone", "add", &["192.0.2.2"]).await;
    edit_list(&lone, "gone", "remove", &["192.0.2.2"]).await;
    lone.stop().await;
    std::fs::write(lone.dir().join("fault"), format!("clock {}", 40 * 86_400_000_u64)).unwrap();
    lone.restart().await;
    until("the deletion is forgotten", async || {
        let records = lone.admin_get("/v1/backup").await.expect_status(200).text();
        (!records.contains("list/gone")).then_some(()).ok_or_else(String::new)
    })
    .await;
    lone.stop().await;

    let dir = tempfile::tempdir().unwrap();
    std::fs::rename(lone.data(), dir.path().join("data")).unwrap();
    let peer = format!("--peer={}", mesh.mesh_address("lon-1"));
    let joined =
        Node::builder().args(&["--region=eu", "--pop=lon", "--mesh=127.0.0.1:0", &peer]).start_in(dir).await;
    until("the newcomer has the mesh's list", async || {
        (joined.admin_get("/v1/lists/old").await.status == 200).then_some(()).ok_or_else(String::new)
    })
    .await;
    all_show(&mesh, "/v1/lists", ("lists", "name"), &["large", "old"]).await;
}
