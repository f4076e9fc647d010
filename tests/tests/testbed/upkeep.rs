//! `up`, commands on a running testbed, and `down`.

use super::*;

#[tokio::test]
async fn a_testbed_comes_up_serves_and_leaves_nothing() {
    let bed = Testbed::new(11_000);
    bed.up("three-regions").await;
    let status = bed.status().await;
    assert_eq!(names(&status, |node| node["ready"] == true).len(), 9, "{status:#}");

    let second = bed.run(&["up", "laptop", "--first-port", "11200"]).await;
    assert_eq!(second.code, Some(1), "{}", second.stdout);
    assert!(second.stderr.contains("down"), "it says what to do: {}", second.stderr);

    bed.done(&["node", "kill", "lon-1"]).await;
    let status = bed.status().await;
    assert_eq!(names(&status, |node| node["ready"] == true).len(), 8, "{status:#}");
    bed.done(&["node", "restart", "lon-1"]).await;
    bed.done(&["node", "stop", "lon-2"]).await;
    bed.done(&["node", "cont", "lon-2"]).await;
    let unknown = bed.run(&["node", "kill", "lon-77"]).await;
    assert_ne!(unknown.code, Some(0));
    assert!(unknown.stderr.contains("lon-77") && unknown.stderr.contains("lon-1"), "{}", unknown.stderr);
    let nonsense = bed.run(&["fault", "clock", "lon-1", "sideways"]).await;
    assert_ne!(nonsense.code, Some(0));
    assert!(
        nonsense.stderr.lines().last().is_some_and(|line| line.contains("sideways")),
        "{}",
        nonsense.stderr
    );

    bed.down().await;
    assert!(!bed.dir().exists());
    bed.done(&["down"]).await;
    assert_eq!(bed.processes(), Vec::<String>::new());
    for port in 11_000..11_100_u16 {
        let taken = std::net::TcpStream::connect(("127.0.0.1", port));
        assert!(taken.is_err(), "something listens on {port}");
    }
}

#[tokio::test]
async fn a_failed_start_reports_why_and_leaves_nothing() {
    let bed = Testbed::new(11_400);
    let _taken = std::net::TcpListener::bind(("127.0.0.1", 11_421)).expect("the port is free");
    let output = bed.run(&["up", "laptop", "--first-port", "11400"]).await;
    assert_eq!(output.code, Some(1), "{}", output.stdout);
    assert!(output.stderr.contains("11421"), "{}", output.stderr);
    assert_eq!(bed.processes(), Vec::<String>::new());
    assert!(!bed.dir().exists());
}

#[tokio::test]
async fn a_network_of_namespaces_comes_up_and_goes() {
    require("namespaces");
    let bed = Testbed::new(11_600);
    bed.done(&["up", "--netns", "laptop"]).await;
    let kept = std::fs::read(bed.dir().join("cluster.json")).expect("it is kept what there is");
    let net = serde_json::from_slice::<Value>(&kept).expect("it is JSON")["net"].clone();
    assert_eq!(left(&net).len(), net["namespaces"].as_array().expect("a network has namespaces").len());
    let status = bed.status().await;
    assert_eq!(names(&status, |node| node["ready"] == true).len(), 3, "{status:#}");
    bed.done(&["fault", "cut", "lon-1", "from", "lon-2+lon-3"]).await;
    bed.done(&["fault", "heal"]).await;
    bed.down().await;
    assert_eq!(bed.processes(), Vec::<String>::new());
    assert_eq!(left(&net), Vec::<String>::new());
}

/// The nodes in a status that match the predicate.
fn names(status: &Value, holds: impl Fn(&Value) -> bool) -> Vec<String> {
    let nodes = status["nodes"].as_array().unwrap_or_else(|| panic!("no nodes: {status:#}"));
    nodes.iter().filter(|node| holds(node)).map(|node| node["name"].to_string()).collect()
}

/// The namespaces of this network that are there. Others come and go meanwhile, and once its names are free another
/// network may have them.
fn left(net: &Value) -> Vec<String> {
    let listed = std::process::Command::new("ip").args(["netns", "list"]).output().expect("there is an ip");
    let prefix = net["prefix"].as_str().expect("a network has a prefix");
    let record = std::fs::read(format!("/run/starling-testbed/{prefix}net.json")).ok();
    let record = record.and_then(|text| serde_json::from_slice::<Value>(&text).ok());
    if record.is_some_and(|record| record["state"]["wan_socket"] != net["wan_socket"]) {
        return Vec::new();
    }
    let listed = String::from_utf8_lossy(&listed.stdout);
    listed.lines().filter(|name| name.starts_with(prefix)).map(str::to_owned).collect()
}
