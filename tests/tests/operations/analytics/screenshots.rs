//! Three nodes for `node/dashboard/test/screenshots.js`, which takes the pictures of the guides.

use std::{fs, os::unix::fs::PermissionsExt, sync::Arc};

use serde_json::json;
use starling_tests::{Cluster, Mesh, TestCa, binary};

use super::{TOKEN, browser::Browser, origin, service, tokens};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it rewrites docs/images"]
async fn renew_the_pictures_of_the_guides() {
    let browser = Browser::find();
    let origin = origin().await;
    let dir = tempfile::tempdir().expect("a directory");
    let files = TestCa::new().issue(dir.path(), "site", &["www.example.org", "shop.example.org"]);
    let secret = dir.path().join("cluster.secret");
    fs::write(&secret, "s".repeat(40)).expect("the secret can be written");
    fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("its mode can be set");

    let pops = Mesh::builder().pop("eu", "lon", 1).pop("eu", "ams", 1).pop("eu", "fra", 1);
    let mesh = pops
        .cluster(&Arc::new(Cluster::init().await))
        .patient()
        .toml(&format!("secret_file = {secret:?}\n[node]\nhttps = \"127.0.0.1:0\"\n"))
        .toml(&[service("blog", &origin.url()), tokens()].concat())
        .token(TOKEN)
        .start()
        .await;
    mesh.converged().await;

    let nodes = Vec::from_iter(mesh.running().map(|node| format!("http://{}", node.http())));
    let given = json!({
        "admin": mesh.node("lon-1").admin_url(),
        "token": TOKEN,
        "nodes": nodes,
        "origin": origin.url(),
        "binary": binary(),
        "dir": dir.path(),
        "certificate": files.cert,
        "key": files.key,
    });
    browser.play("screenshots.js", &given).await;
}
