//! ACME issuance and renewal against Pebble on loopback, and uploaded certificates.

mod arrivals;
mod elsewhere;
mod knot;
mod moving;
mod pebble;
mod uploaded;

use std::{
    os::unix::fs::PermissionsExt,
    time::{SystemTime, UNIX_EPOCH},
};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use starling_tests::{Mesh, Node, NodeBuilder, Reply, Request, TestCa, TestOrigin, starling, until};

use self::pebble::{Pebble, on_disk, shown, trusted};

fn service(name: &str, hosts: &str, origin: &TestOrigin) -> String {
    format!("[[services]]\nname = \"{name}\"\nhosts = [{hosts}]\norigins = [\"{}\"]\n", origin.url())
}

fn node(pebble: &Pebble, toml: &str) -> NodeBuilder {
    let https = format!("127.0.0.1:{}", pebble.tls);
    Node::builder()
        .http(([127, 0, 0, 1], pebble.http).into())
        .args(&["--https", &https])
        .toml(pebble.toml("") + toml)
}

async fn problems(node: &Node) -> String {
    node.admin_json("/v1/status").await["problems"].to_string()
}

async fn status_reports(node: &Node, words: &[&str]) {
    until(&format!("its status says {words:?}"), async || {
        let problems = problems(node).await;
        if words.iter().all(|word| problems.contains(word)) { Ok(()) } else { Err(problems) }
    })
    .await;
}

/// Waits for the node's first certificate without a handshake, which would start an order itself.
async fn issued(node: &Node) {
    node.metric_is("starling_acme_names", &[("certificate", "valid")], 1.0).await;
}

async fn reload(node: &Node) {
    let output = starling(&["reload", "--admin", &node.admin_url()]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_needs_an_address_and_gets_its_certificate_once() {
    let mut pebble = Pebble::prepare();
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let strict = service("strict", "\"c.test\"", &origin) + "https = \"redirect\"\n";
    let sites = service("site", "\"a.test\", \"*.b.test\"", &origin) + &strict;
    let mut node = node(&pebble, &sites).start().await;
    // The CA is down. The node serves, and reports the missing certificate.
    status_reports(&node, &["HTTPS for a.test is refused", "cannot be used"]).await;
    node.get_with("/", &[("host", "a.test")]).await.expect_status(200);
    let waiting = node.get_with("/", &[("host", "c.test")]).await.expect_status(503);
    assert!(waiting.text().contains("certificate is still being ordered"), "{}", waiting.text());
    pebble.start().await;
    let roots = pebble.roots().await;
    shown(&roots, node.https(), "a.test").await.err().expect("there is no certificate");
    reload(&node).await;
    let leaf = trusted(&roots, node.https(), "a.test").await;
    let (mut conn, _) = shown(&roots, node.https(), "a.test").await.expect("a certificate");
    conn.send(&Request::get("/").host("a.test")).await.expect("an answer").expect_status(200);
    trusted(&roots, node.https(), "c.test").await;
    node.get_with("/", &[("host", "c.test")]).await.expect_status(301);
    assert_eq!(problems(&node).await, "[]");
    let metrics = node.metrics().await;
    assert_eq!(metrics.get("starling_acme_names", &[("certificate", "valid")]), Some(2.0));
    assert!(metrics.get("starling_tls_handshakes_without_certificate_total", &[]) >= Some(1.0));

    on_disk(&node, &["a.test.pem", "account", "c.test.pem"]).await;
    for name in ["a.test.pem", "account"] {
        let file = std::fs::metadata(node.data().join("acme").join(name)).expect("it is there");
        assert_eq!(file.permissions().mode() & 0o777, 0o600, "{name}");
    }
    pebble.stop().await;
    node.restart().await;
    let (_, again) = shown(&roots, node.https(), "a.test").await.expect("it is there from the start");
    assert_eq!(again, leaf, "nothing was ordered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_fails_keeps_no_other_from_its_certificate() {
    let mut pebble = Pebble::prepare();
    pebble.start().await;
    pebble.lead("lost.test", "127.0.0.77").await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let names = "\"lost.test\", \"a.test\", \"b.test\"";
    let toml = pebble.toml("challenges = \"tls-alpn-01\"") + &service("site", names, &origin);
    let node = node(&pebble, "").toml(toml).start().await;
    let roots = pebble.roots().await;
    let leaves =
        [trusted(&roots, node.https(), "a.test").await, trusted(&roots, node.https(), "b.test").await];
    assert_ne!(leaves[0], leaves[1], "each has its own");
    status_reports(&node, &["HTTPS for lost.test is refused", "refuses"]).await;
    let refused = shown(&roots, node.https(), "lost.test").await.err().expect("no certificate is shown");
    assert!(refused.contains("alert"), "{refused}");
    pebble.lead("lost.test", "127.0.0.1").await;
    reload(&node).await;
    trusted(&roots, node.https(), "lost.test").await;
}

/// Pebble puts the error on the order, which once counted as a failure of the CA and not of the challenge.
#[tokio::test(flavor = "multi_thread")]
async fn a_closed_http_port_is_followed_by_the_next_challenge() {
    let mut pebble = Pebble::prepare();
    pebble.start().await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node =
        node(&pebble, &service("site", "'a.test'", &origin)).http(([127, 0, 0, 1], 0).into()).start().await;
    trusted(&pebble.roots().await, node.https(), "a.test").await;
    assert_eq!(node.metrics().await.get("starling_acme_orders_total", &[("result", "failed")]), Some(1.0));
}

/// A certificate in its last third, as the node would have written it.
fn old(directory: &str, name: &str) -> String {
    let years = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs() / 31_556_952;
    let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
    params.not_before = date_time_ymd(1980, 1, 1);
    params.not_after = date_time_ymd(1970 + i32::try_from(years).expect("some years") + 3, 1, 1);
    let key = KeyPair::generate().expect("a key can be made");
    let leaf = params.self_signed(&key).expect("it can sign itself");
    format!("Directory: {directory}\nMade-Ms: 7\n\n{}{}", key.serialize_pem(), leaf.pem())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_while_clients_come_and_the_old_one_stays_until_then() {
    let mut pebble = Pebble::prepare();
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let toml = pebble.toml("");
    let directory = toml.lines().find_map(|line| line.strip_prefix("directory = ")).expect("it is there");
    let kept = dir.path().join("data/acme");
    std::fs::create_dir_all(&kept).expect("a directory can be made");
    let old = old(directory.trim_matches('"'), "a.test");
    std::fs::write(kept.join("a.test.pem"), &old).expect("a file can be written");
    let node = node(&pebble, &service("site", "\"a.test\"", &origin)).start_in(dir).await;
    status_reports(&node, &["the certificate of a.test is not renewed"]).await;

    pebble.start().await;
    let mut roots = pebble.roots().await;
    let of_authority = roots.clone();
    let leaf = rustls::pki_types::pem::PemObject::from_pem_slice(old.as_bytes()).expect("a certificate");
    roots.add(leaf).expect("it is its own root");
    let address = node.https();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let clients: Vec<_> = (0..8)
        .map(|_| {
            let (roots, stopped) = (roots.clone(), stopped.clone());
            tokio::spawn(async move {
                let mut served = 0;
                while !*stopped.borrow() {
                    let (mut conn, _) = shown(&roots, address, "a.test").await.expect("there is always one");
                    let answer = conn.send(&Request::get("/").host("a.test")).await;
                    answer.expect("an answer").expect_status(200);
                    served += 1;
                }
                served
            })
        })
        .collect();
    reload(&node).await;
    // The status names the cause if the order fails.
    until("it is renewed", async || match problems(&node).await {
        problems if problems == "[]" => Ok(()),
        problems => Err(problems),
    })
    .await;
    shown(&of_authority, address, "a.test").await.expect("the new certificate");
    stop.send_replace(true);
    for client in clients {
        assert!(client.await.expect("no client was refused") > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_orders_and_the_authority_may_ask_any() {
    let mut pebble = Pebble::prepare();
    pebble.start().await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let init = starling(&["cluster", "init", "--dir", &dir.path().display().to_string()]).await;
    assert_eq!(init.code, Some(0), "{}", init.stderr);
    let secret = dir.path().join("cluster.secret");
    let names = ["n-1", "n-2", "n-3"];
    let address = |number: usize| format!("127.0.0.{}", number + 1);
    let toml = pebble.toml("") + &format!("[mesh]\nsecret_file = {secret:?}\n");
    let mut mesh = Mesh::builder().pop("eu", "n", 3).toml(&toml);
    for (number, name) in names.iter().enumerate() {
        let [http, https] = [pebble.http, pebble.tls].map(|port| format!("{}:{port}", address(number)));
        mesh = mesh.args_of(name, &["--http", &http, "--https", &https]);
    }
    let mut mesh = mesh.start().await;
    let leader =
        until("a leader is there", async || mesh.group_at("n-1").await.leader.ok_or("none yet".to_owned()))
            .await;
    let other = names.iter().position(|name| *name != leader).expect("two do not lead");
    pebble.lead("a.test", &address(other)).await;
    let file = dir.path().join("site.toml");
    std::fs::write(&file, format!("hosts = [\"a.test\"]\norigins = [\"{}\"]\n", origin.url()))
        .expect("written");
    let (file, admin) = (file.display().to_string(), mesh.node("n-1").admin_url());
    let set = starling(&["services", "set", "site", &file, "--admin", &admin]).await;
    assert_eq!(set.code, Some(0), "{}", set.stderr);

    let roots = pebble.roots().await;
    let leaf = trusted(&roots, mesh.node("n-1").https(), "a.test").await;
    for name in names {
        assert_eq!(trusted(&roots, mesh.node(name).https(), "a.test").await, leaf, "{name} has the same");
    }
    // A new node or the next leader gets the certificate without a new order.
    pebble.stop().await;
    mesh.kill9(&leader).await;
    let left = names.iter().find(|name| **name != leader).expect("two are left");
    on_disk(mesh.node(left), &["a.test.pem", "account"]).await;
    std::fs::remove_dir_all(mesh.node(left).data().join("acme")).expect("it can be removed");
    mesh.restart(left).await;
    assert_eq!(trusted(&roots, mesh.node(left).https(), "a.test").await, leaf);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_is_proved_by_the_dns_that_the_node_answers() {
    const ZONE: &str = r#"
[[anycast.pops]]
pop = "here"
ipv4 = ["203.0.113.1"]
[dns]
listen = ["127.0.0.1:0"]
[[dns.zones]]
name = "b.test."
names = ["www"]
nameservers = [{ name = "ns.b.test.", addresses = ["192.0.2.53"] }]
"#;
    let mut pebble = Pebble::prepare();
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let site = service("site", "\"*.b.test\", \"b.test\"", &origin);
    let toml = pebble.toml("challenges = \"dns-01\"") + ZONE + &site;
    let node = node(&pebble, "").toml(toml).start().await;
    pebble.resolve_at(node.dns().port());
    pebble.start().await;
    reload(&node).await;
    let roots = pebble.roots().await;
    let [www, apex] = ["www.b.test", "b.test"].map(|name| trusted(&roots, node.https(), name));
    assert_ne!(www.await, apex.await, "a wildcard is not for the name above it");
    on_disk(&node, &["*.b.test.pem", "account", "b.test.pem"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_that_cannot_be_had_takes_nothing_from_the_names_below_it() {
    let mut pebble = Pebble::prepare();
    pebble.start().await;
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let site = service("site", "\"*.b.test\", \"www.b.test\"", &origin);
    let toml = pebble.toml("challenges = [\"http-01\", \"dns-01\"]") + &site;
    let node = node(&pebble, "").toml(toml).start().await;
    let roots = pebble.roots().await;
    trusted(&roots, node.https(), "www.b.test").await;
    status_reports(&node, &["HTTPS for *.b.test is refused", "refuses"]).await;
    shown(&roots, node.https(), "www.b.test").await.expect("its own certificate");
}
