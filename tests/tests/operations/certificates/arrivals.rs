//! Names that come while the mesh runs: customers' domains, and sites that move here.

use std::{path::Path, time::Duration};

use starling_tests::Received;

use super::*;

/// Three nodes of which the CA reaches the first. Returns the name of one that does not order.
pub async fn three_nodes(pebble: &Pebble, dir: &Path, acme: &str, services: &str) -> (Mesh, String) {
    let secret = dir.join("cluster.secret");
    std::fs::write(&secret, "s".repeat(40)).unwrap();
    std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).unwrap();
    // The leader orders, so a busy machine must not depose it.
    let steady = "[region]\nelection_ms = '10s'\n";
    let toml = pebble.toml(acme) + steady + &format!("[mesh]\nsecret_file = {secret:?}\n") + services;
    let mut mesh = Mesh::builder().pop("eu", "n", 3).toml(&toml);
    for number in 1..=3 {
        let [http, https] = [pebble.http, pebble.tls].map(|port| format!("127.0.0.{number}:{port}"));
        mesh = mesh.args_of(&format!("n-{number}"), &["--http", &http, "--https", &https]);
    }
    let mesh = mesh.start().await;
    let leader = mesh.led("eu", 3).await;
    let follower = mesh.others_of_pop(&leader).remove(0);
    (mesh, follower)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_at_any_node_orders_a_name_that_the_list_or_the_endpoint_allows() {
    let (mut pebble, dir) = (Pebble::prepare(), tempfile::tempdir().unwrap());
    pebble.start().await;
    let origin = TestOrigin::start(|request: &Received| match &*request.target {
        "/ask?key=1&domain=customer.test" | "/" => Reply::cacheable("x"),
        "/ask?key=1&domain=broken.test" => Reply::new(500),
        _ => Reply::new(404),
    })
    .await;
    let acme = format!("on_demand_hosts = ['*.shops.test']\non_demand_ask = '{}/ask?key=1'\n", origin.url());
    let patient = "[limits]\nhandshake_timeout_ms = 30000\n".to_owned();
    let (mut mesh, follower) =
        three_nodes(&pebble, dir.path(), &acme, &(patient + &service("all", "'*'", &origin))).await;
    let (roots, node) = (pebble.roots().await, mesh.node(&follower));
    let mut leaves = Vec::new();
    for name in ["a.shops.test", "customer.test"] {
        let (mut conn, leaf) =
            shown(&roots, node.https(), name).await.expect("the first handshake waits for it");
        conn.send(&Request::get("/").host(name)).await.unwrap().expect_status(200);
        leaves.push((name, leaf));
    }
    for name in ["stranger.test", "stranger.test", "a.b.shops.test", "broken.test"] {
        shown(&roots, node.https(), name).await.err().expect(name);
    }
    assert_eq!(origin.count("/ask?key=1&domain=a.shops.test"), 0);
    status_reports(node, &["acme.on_demand_ask cannot be used: it answers 500"]).await;
    let metrics = node.metrics().await;
    let demands = ["allowed", "refused"]
        .map(|result| metrics.get("starling_acme_demands_total", &[("result", result)]));
    assert_eq!(demands, [Some(2.0), Some(4.0)]);

    pebble.stop().await;
    mesh.restart(&follower).await;
    for node in mesh.running() {
        for (name, leaf) in &leaves {
            assert_eq!(&trusted(&roots, node.https(), name).await, leaf, "{name} at {}", node.name());
        }
        on_disk(node, &["a.shops.test.pem", "account", "customer.test.pem"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_names_the_cause_of_a_failure_and_its_reload_retries() {
    let (mut pebble, dir) = (Pebble::prepare(), tempfile::tempdir().unwrap());
    pebble.start().await;
    pebble.lead("moving.test", "127.0.0.77").await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (mesh, follower) =
        three_nodes(&pebble, dir.path(), "", &service("site", "'moving.test'", &origin)).await;
    let node = mesh.node(&follower);
    status_reports(node, &["HTTPS for moving.test is refused", "refuses"]).await;
    pebble.lead("moving.test", "127.0.0.1").await;
    reload(node).await;
    issued(node).await;
    trusted(&pebble.roots().await, node.https(), "moving.test").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_of_the_operator_is_replaced_without_a_gap() {
    let (mut pebble, dir) = (Pebble::prepare(), tempfile::tempdir().unwrap());
    pebble.start().await;
    let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
    params.not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(15);
    let key = KeyPair::generate().unwrap();
    let own = params.self_signed(&key).unwrap();
    let file = dir.path().join("own.pem");
    std::fs::write(&file, key.serialize_pem() + &own.pem()).unwrap();
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let files = format!("[[certificates]]\ncert_file = {file:?}\nkey_file = {file:?}\n");
    let site = service("site", "'a.test'", &origin) + "https = 'redirect'\n";
    let node = node(&pebble, &(files + &site)).start().await;
    node.get_with("/", &[("host", "a.test")]).await.expect_status(301);
    assert_ne!(trusted(&pebble.roots().await, node.https(), "a.test").await, own.der().to_vec());
}
