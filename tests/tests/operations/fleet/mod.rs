//! The commands of `docs/start/three-machines.md`, on three hosts behind firewalls.

mod identity;

use starling_tests::{TestCa, binary, log_dir, mmdb, require, workspace};
use tokio::process::Command;

#[tokio::test]
async fn the_page_leads_from_three_machines_to_a_hit_at_the_nearest_pop() {
    ["namespaces", "nftables", "pebble", "unbound", "dig", "curl"].into_iter().for_each(require);
    let (dir, ca) = (tempfile::tempdir().unwrap(), TestCa::new());
    std::fs::write(dir.path().join("ca.pem"), ca.pem()).unwrap();
    let files = ca.issue(dir.path(), "servers", &["ca.example.org", "origin.example.org"]);
    // Oxford, Utrecht and Mainz. The network of the hosts lies in Utrecht too.
    let places = [
        ([198, 18, 0, 0], 51.8, -1.3),
        ([198, 18, 1, 0], 52.1, 5.1),
        ([198, 18, 2, 0], 50.0, 8.3),
        ([203, 0, 113, 0], 52.1, 5.1),
    ];
    let places = places.map(|(network, north, east): ([u8; 4], f64, f64)| {
        (network.into(), 24, serde_json::json!({ "location": { "latitude": north, "longitude": east } }))
    });
    std::fs::write(dir.path().join("city.mmdb"), mmdb::database(places)).unwrap();
    // The script is the first process of its own namespaces, so all that it starts ends with it.
    let mut script = Command::new("unshare");
    script.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "python3", "-B"]);
    script.arg("tests/tests/operations/fleet/page.py").args([
        binary(),
        dir.path().to_owned(),
        files.cert,
        files.key,
        log_dir(),
    ]);
    assert!(script.current_dir(workspace()).kill_on_drop(true).status().await.unwrap().success());
}
