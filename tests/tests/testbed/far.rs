//! One region whose three voters stand on three continents, with the default settings.

use futures_util::{StreamExt, stream};
use serde_json::json;
use starling_testbed::cluster::Cluster;

use super::*;

const AT_A_TIME: usize = 20;

#[tokio::test]
async fn voters_at_a_round_trip_of_400_ms_take_every_purge_despite_loss() {
    require("namespaces");
    let bed = Testbed::new(0);
    let topology = bed.home.path().join("far.toml");
    let pops =
        ["lon", "sao", "syd"].map(|name| format!(r#"{{ name = "{name}", region = "world", nodes = 1 }}"#));
    let paths = [["lon", "sao"], ["lon", "syd"], ["sao", "syd"]]
        .map(|between| format!("{{ between = {between:?}, delay_ms = 200.0, loss_percent = 5.0 }}"));
    let text = format!(
        r#"
        title = "Three continents"
        pops = [{}]
        paths = [{}]
        origin.pop = "lon"
        node.services = [{{ name = "site", hosts = ["*"], origins = ["{{ORIGIN}}"] }}]
        "#,
        pops.join(", "),
        paths.join(", ")
    );
    fs::write(&topology, text).expect("it is written");
    bed.done(&["up", &topology.to_string_lossy(), "--netns"]).await;

    let cluster = Cluster::attach(&bed.dir()).expect("it runs");
    let admins = ["lon-1", "sao-1", "syd-1"].map(|node| cluster.admin(node).expect("it is there"));
    let purge = async |number: usize| {
        let order = json!({ "service": "site", "tags": [number.to_string()], "wait": "applied", "timeout_ms": 60_000 });
        let response = admins[number % admins.len()].post("/v1/purge", &order).await.expect("it answers");
        let receipt: Value = response.json().expect("it is JSON");
        assert_eq!(receipt["complete"], true, "{receipt}");
    };
    stream::iter(0..if long_mode() { 1_000 } else { 60 }).for_each_concurrent(AT_A_TIME, purge).await;
    bed.down().await;
}
