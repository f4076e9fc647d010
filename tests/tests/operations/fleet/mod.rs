//! The commands of the manual's guides, on hosts behind firewalls.

mod identity;
mod readme;

use serde_json::json;
use starling_tests::{TestCa, binary, expect_success, log_dir, mmdb, require, workspace};
use tokio::process::Command;

#[tokio::test]
async fn the_page_leads_from_three_machines_to_a_hit_at_the_nearest_pop() {
    follow("page.py").await;
}

#[tokio::test]
async fn the_guides_run_and_print_what_they_show() {
    ["bird", "crs", "nginx", "openssl"].into_iter().for_each(require);
    follow("guides.py").await;
}

#[tokio::test]
async fn the_page_of_each_reference_topic_shows_real_output() {
    follow("reference.py").await;
}

mod long {
    use super::{follow, require};

    #[tokio::test]
    async fn debian_hosts_follow_the_guides_from_the_repository_to_the_removal() {
        ["bird", "debian_hosts"].into_iter().for_each(require);
        follow("packages.py").await;
    }
}

async fn follow(name: &str) {
    ["namespaces", "nftables", "pebble", "unbound", "dig", "curl"].into_iter().for_each(require);
    run_script(name, &[]).await;
}

/// Runs a script of this folder, with these arguments after those that machines.py reads.
async fn run_script(name: &str, arguments: &[&str]) {
    let (dir, ca) = (tempfile::tempdir().unwrap(), TestCa::new());
    std::fs::write(dir.path().join("ca.pem"), ca.pem()).unwrap();
    let files = ca.issue(dir.path(), "servers", &["example.org", "*.example.org"]);
    // Oxford, Utrecht and Mainz. The network of the hosts lies in Utrecht too, and the last one in Antarctica.
    let places = [
        ([198, 18, 0, 0], "GB", 51.8, -1.3),
        ([198, 18, 1, 0], "NL", 52.1, 5.1),
        ([198, 18, 2, 0], "DE", 50.0, 8.3),
        ([203, 0, 113, 0], "NL", 52.1, 5.1),
        ([198, 51, 100, 0], "AQ", -77.8, 166.7),
    ];
    let places = places.map(|(network, country, north, east): ([u8; 4], &str, f64, f64)| {
        let location = json!({ "latitude": north, "longitude": east });
        (network.into(), 24, json!({ "country": { "iso_code": country }, "location": location }))
    });
    std::fs::write(dir.path().join("city.mmdb"), mmdb::database(places)).unwrap();
    // The script is the first process of its own namespaces, so all that it starts ends with it.
    let mut script = Command::new("unshare");
    script.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "python3", "-B"]);
    script.arg(format!("tests/tests/operations/fleet/{name}")).args([
        binary(),
        dir.path().to_owned(),
        files.cert,
        files.key,
        log_dir(),
    ]);
    expect_success(script.args(arguments).current_dir(workspace())).await;
}
