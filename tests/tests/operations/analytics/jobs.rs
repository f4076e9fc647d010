//! Three nodes and an origin for `node/dashboard/test/jobs.js`, which is both the operator and the visitor.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use starling_tests::{Mesh, Reply, TestOrigin};

use super::{
    TOKEN,
    browser::{Browser, four_colours},
    service, tokens,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_team_does_ten_jobs_without_toml() {
    let (browser, count) = (Browser::find(), AtomicUsize::new(0));
    let origin = TestOrigin::start(move |request| match request.path() {
        "/" => Reply::cacheable("home"),
        "/photo.png" => Reply::cacheable(four_colours()).header("content-type", "image/png"),
        path if path.starts_with("/broken/") => Reply::new(500),
        _ => Reply::new(200).body(count.fetch_add(1, Ordering::Relaxed).to_string()),
    })
    .await;
    let blog = service("blog", &origin.url()).replace("example.org", "test");
    let pops = Mesh::builder().pop("eu", "lon", 1).pop("eu", "ams", 1).pop("eu", "fra", 1);
    let mesh = pops.patient().toml(&blog).toml(&tokens()).token(TOKEN).start().await;
    mesh.converged().await;
    let nodes = ["lon-1", "ams-1", "fra-1"].map(|name| format!("http://{}", mesh.node(name).http()));
    let admin = mesh.node("lon-1").admin_url();
    let given = json!({ "admin": admin, "token": TOKEN, "origin": origin.url(), "nodes": nodes });
    browser.play("jobs.js", &given).await;
}
