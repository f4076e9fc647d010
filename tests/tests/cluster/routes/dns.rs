//! Tests the DNS server with `dig` while PoPs come and go.

use std::{fmt::Write, net::IpAddr};

use futures_util::future::join_all;
use starling_tests::{MeshBuilder, Reply, TEST_TIMEOUT, netns::Net, require};
use tokio::time::timeout;

use super::*;

const LON: &str = "203.0.113.1\n";
const AMS: &str = "203.0.113.2\n";

/// Three PoPs, one of which has no nodes, each with its clients; and a zone.
pub(super) const DNS_CONFIG: &str = r#"
[[anycast.pops]]
pop = "lon"
ipv4 = ["203.0.113.1"]
ipv6 = ["2001:db8::1"]
clients = ["10.1.0.0/16", "2001:db8:1::/48"]
[[anycast.pops]]
pop = "ams"
ipv4 = ["203.0.113.2"]
clients = ["10.2.0.0/16"]
[[anycast.pops]]
pop = "tyo"
ipv4 = ["203.0.113.3"]
clients = ["10.3.0.0/16"]
[dns]
listen = ["127.0.0.1:0"]
[[dns.zones]]
name = "cdn.example."
names = ["www", "*.any"]
nameservers = [{ name = "ns1.cdn.example.", addresses = ["192.0.2.53"] }]
ttl_s = 7
negative_ttl_s = 11
fallback = "www.other.example."
"#;

/// One node in London, and two of this capacity in Amsterdam, which keep the region's quorum when it dies.
fn builder(origin: &TestOrigin, capacity: u64) -> MeshBuilder {
    let capacity = format!("anycast.capacity={capacity}");
    Mesh::builder()
        .node("lon-1", "eu", "lon")
        .pop("eu", "ams", 2)
        .args_of("lon-1", &["--set", "anycast.capacity=9000"])
        .args_of("ams-1", &["--set", &capacity])
        .args_of("ams-2", &["--set", &capacity])
        .origin(origin.url())
        .toml(&anycast(""))
        .toml(DNS_CONFIG)
}

/// Runs `dig` against this node.
///
/// `dig` draws a source port for each query, and shares it if it is taken. From the server's address it would sometimes
/// draw the server's port, and read its own query.
pub(super) async fn dig(node: &Node, arguments: &[&str]) -> String {
    let port = node.dns().port().to_string();
    let mut dig = Command::new("dig");
    dig.args(["@127.0.0.1", "-b", "127.0.0.9", "-p", &port, "+norec", "+tries=1", "+time=20"])
        .args(arguments)
        .kill_on_drop(true);
    let output = timeout(TEST_TIMEOUT, dig.output()).await.expect("dig ends").expect("dig runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The `+short` answer for a client in this subnet.
async fn short(node: &Node, subnet: &str) -> String {
    dig(node, &["+short", "www.cdn.example", "A", &format!("+subnet={subnet}")]).await
}

/// Waits until clients of this subnet are sent there.
async fn sends(node: &Node, subnet: &str, wanted: &str) {
    until(&format!("{} sends {subnet} to {wanted}", node.name()), async || match short(node, subnet).await {
        answer if answer == wanted => Ok(()),
        answer => Err(answer),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dig_is_steered_to_the_right_pop_and_gets_correct_answers_for_other_names() {
    require("dig");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mesh = builder(&origin, 500).start().await;
    for name in ["lon-1", "ams-1"] {
        settled(&mesh, name).await;
        let node = mesh.node(name);
        sends(node, "10.1.2.0/24", LON).await;
        sends(node, "10.2.2.0/24", AMS).await;
        let dead = short(node, "10.3.2.0/24").await;
        assert!([LON, AMS].contains(&dead.as_str()), "a PoP without nodes is answered with: {dead}");
        let over_tcp = ["+short", "+tcp", "www.cdn.example", "A", "+subnet=10.2.2.0/24"];
        assert_eq!(dig(node, &over_tcp).await, AMS);
        let v6 = ["+short", "www.cdn.example", "AAAA", "+subnet=2001:db8:1:2::/56"];
        assert_eq!(dig(node, &v6).await, "2001:db8::1\n");
        assert_eq!(dig(node, &["+short", "a.any.cdn.example", "A", "+subnet=10.1.0.0/24"]).await, LON);
    }
    let node = mesh.node("ams-1");
    let whole = dig(node, &["wWw.cdn.example", "A", "+subnet=10.1.2.128/25"]).await;
    for words in [
        "status: NOERROR",
        "flags: qr aa;",
        // The scope is no longer than the prefix that decided the answer.
        "CLIENT-SUBNET: 10.1.2.128/25/16",
        "wWw.cdn.example.\t7\tIN\tA\t203.0.113.1",
    ] {
        assert!(whole.contains(words), "{words:?} is not in {whole}");
    }
    assert!(!whole.to_lowercase().contains(";; warning"), "{whole}");
    let soa = "cdn.example.\t\t11\tIN\tSOA\tns1.cdn.example. hostmaster.cdn.example.";
    for (name, kind, words) in [
        ("nope.cdn.example", "A", ["status: NXDOMAIN", "ANSWER: 0, AUTHORITY: 1", soa]),
        ("www.cdn.example", "MX", ["status: NOERROR", "ANSWER: 0, AUTHORITY: 1", soa]),
        ("any.cdn.example", "A", ["status: NOERROR", "ANSWER: 0, AUTHORITY: 1", soa]),
        ("www.example.org", "A", ["status: REFUSED", "ANSWER: 0, AUTHORITY: 0", "flags: qr;"]),
        ("cdn.example", "NS", ["status: NOERROR", "ANSWER: 1", "ns1.cdn.example.\t3600\tIN\tA\t192.0.2.53"]),
    ] {
        let said = dig(node, &[name, kind]).await;
        for words in words {
            let said = said.replace('\t', " ");
            assert!(said.contains(&words.replace('\t', " ")), "{name} {kind}: {words:?} is not in {said}");
        }
    }
    assert!(dig(node, &["www.cdn.example", "AXFR"]).await.contains("Transfer failed"));

    // Unmapped clients are spread by weight, with a stable answer per client.
    routes(node, "that both nodes of ams count", |routes| {
        routes["weights"].to_string().contains("\"capacity 1000\"")
    })
    .await;
    let subnets: Vec<String> = (0..200).map(|number| format!("+subnet=172.16.{number}.0/24")).collect();
    let queries = subnets.iter().flat_map(|subnet| ["www.cdn.example", "A", "+short", subnet.as_str()]);
    let queries: Vec<&str> = queries.collect();
    let answers = dig(node, &queries).await;
    assert_eq!(dig(node, &queries).await, answers);
    let of = |wanted: &str| answers.lines().filter(|line| *line == wanted.trim()).count();
    assert_eq!(of(LON) + of(AMS), 200, "{answers}");
    assert!(of(LON) > 3 * of(AMS) && of(AMS) > 0, "9 to 1: {} and {}", of(LON), of(AMS));
}

/// Regression: such a PoP was never detected as empty, so its nodes never finished draining.
#[tokio::test(flavor = "multi_thread")]
async fn where_dns_alone_sends_clients_drains_end_too() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mesh = Mesh::builder()
        .node("lon-1", "eu", "lon")
        .node("ams-1", "eu", "ams")
        .args_of("ams-1", &["--set", "anycast.capacity=1000000"])
        .origin(origin.url())
        .toml("[anycast]\nqueue_ms = \"10s\"\n[anycast.drain]\nstep_ms = 10\n")
        .toml(DNS_CONFIG)
        .start()
        .await;
    let node = mesh.node("lon-1");
    for (what, drain, undrain) in [
        ("the PoP is drained", &["drain", "--pop", "--wait"][..], &["undrain", "--pop"][..]),
        ("the node is drained", &["drain", "--wait"], &["undrain"]),
    ] {
        routes(node, "that both PoPs are well", |routes| {
            let pops = routes["pops"].as_array().expect("pops");
            pops.len() == 2 && pops.iter().all(|pop| pop["fitness"] == "well")
        })
        .await;
        let drained = ask(node, drain).await;
        assert_eq!((drained.code, drained.stdout.trim()), (DONE, what), "{drained:?}");
        routes(mesh.node("ams-1"), "that lon is left", |routes| {
            routes["weights"].to_string().contains("others are fitter")
        })
        .await;
        assert_eq!(ask(node, undrain).await.code, DONE);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_that_drains_or_dies_is_not_answered_any_more_and_without_any_another_cdn_is() {
    require("dig");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let mut mesh = builder(&origin, 9000).start().await;
    settled(&mesh, "lon-1").await;
    settled(&mesh, "ams-1").await;
    let all = ["lon-1", "ams-1", "ams-2"];
    for (drain, undrain) in [(&["drain"][..], &["undrain"][..]), (&["drain", "--pop"], &["undrain", "--pop"])]
    {
        for name in all {
            sends(mesh.node(name), "10.1.2.0/24", LON).await;
        }
        assert_eq!(ask(mesh.node("lon-1"), drain).await.code, DONE);
        for name in all {
            sends(mesh.node(name), "10.1.2.0/24", AMS).await;
            sends(mesh.node(name), "10.2.2.0/24", AMS).await;
        }
        let told = routes(mesh.node("ams-1"), "why", |_| true).await;
        assert!(told["weights"].to_string().contains("others are fitter"), "{told:#}");
        assert_eq!(ask(mesh.node("lon-1"), undrain).await.code, DONE);
    }
    for name in all {
        sends(mesh.node(name), "10.1.2.0/24", LON).await;
    }
    mesh.kill9("lon-1").await;
    let node = mesh.node("ams-1");
    sends(node, "10.1.2.0/24", AMS).await;
    assert_eq!(dig(node, &["+short", "www.cdn.example", "AAAA"]).await, "", "no PoP that is left has any");

    // The last one drains too: it serves on, but new clients are sent away.
    ask(node, &["drain", "--pop", "--force"]).await;
    sends(node, "10.2.2.0/24", "www.other.example.\n").await;
    let whole = dig(node, &["www.cdn.example", "AAAA"]).await;
    assert!(whole.contains("www.cdn.example.\t7\tIN\tCNAME\twww.other.example."), "{whole}");
    node.get("/a").await.expect_status(200);
    assert_eq!(ask(mesh.node("ams-2"), &["undrain", "--pop"]).await.code, DONE);
    sends(node, "10.1.2.0/24", AMS).await;
    mesh.restart("lon-1").await;
    sends(mesh.node("ams-1"), "10.1.2.0/24", LON).await;
}

/// Sends 6,000 queries in two seconds, or in as many more as the machine needs; none may be lost or come to an error.
async fn endures(node: &Node, address: IpAddr, carrier: &str) {
    let (server, port) = (address.to_string(), node.dns().port().to_string());
    let queries = node.dir().join("queries").display().to_string();
    let mut dnsperf = Command::new("dnsperf");
    dnsperf
        .args(["-s", &server, "-p", &port, "-m", carrier, "-d", &queries])
        .args(["-n", "1", "-Q", "3000", "-q", "50", "-t", "50", "-e"])
        .kill_on_drop(true);
    let output = timeout(TEST_TIMEOUT, dnsperf.output()).await.expect("dnsperf ends").expect("dnsperf runs");
    let said = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    for words in ["Queries completed: 6000 (100.00%)", "Response codes: NOERROR 6000 (100.00%)"] {
        assert!(said.contains(words), "{address} over {carrier}: {words:?} is not in {output:?}");
    }
}

/// From an address that is not loopback such a load was above the rate limit, and lost half of its replies.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_at_all_addresses_answers_a_load_at_each_of_them() {
    require("dig");
    require("dnsperf");
    let net = Net::create();
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let doors = DNS_CONFIG.replace("127.0.0.1:0", "0.0.0.0:0") + "[dns.tcp]\nidle_timeout_ms = 60000\n";
    let mesh =
        Mesh::builder().node("lon-1", "eu", "lon").origin(origin.url()).toml(&anycast("")).toml(&doors);
    let mesh = mesh.start().await;
    let node = mesh.node("lon-1");
    sends(node, "10.1.2.0/24", LON).await;
    let queries = (0..2_000).fold(String::new(), |mut queries, number| {
        let _ = writeln!(queries, "www.cdn.example A\n{number}.any.cdn.example AAAA\ncdn.example NS");
        queries
    });
    std::fs::write(node.dir().join("queries"), queries).expect("the queries can be written");
    let addresses: [IpAddr; 3] = [[127, 0, 0, 1].into(), [127, 0, 0, 2].into(), net.host()];
    for address in &addresses {
        // Unlike `dnsperf` it takes no reply from another address.
        let from = dig(node, &["+short", &format!("@{address}"), "www.cdn.example", "A"]).await;
        assert_eq!(from, LON, "{address}");
    }
    let replies = node.metrics().await.get("starling_dns_replies_total", &[("code", "noerror")]);
    assert!(replies >= Some(addresses.len() as f64), "{replies:?}");
    let over_udp = addresses.iter().map(|&address| (address, "udp"));
    let all = over_udp.chain([(addresses[0], "tcp")]);
    join_all(all.map(|(address, carrier)| endures(node, address, carrier))).await;
}
