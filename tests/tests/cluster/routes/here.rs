//! Announcements depend on a local address in the prefix. Uses a network namespace and needs root.

use std::net::SocketAddr;

use starling_tests::{Reply, netns::Net};

use super::*;

const TOKEN: &str = "0123456789abcdef-routes";

/// Runs `ip` in the namespace of the node.
async fn ip(namespace: &str, words: &str) {
    let done = Command::new("ip").args(["-n", namespace]).args(words.split(' ')).status().await;
    assert!(done.expect("ip runs").success(), "ip {words}");
}

/// Regression: a node announced a prefix in which it had no address, and clients timed out without a diagnostic.
#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_announced_while_its_machine_has_some_of_it() {
    let net = Net::create();
    let place = net.place("lon");
    let at_host = SocketAddr::new(net.host(), 0);
    let origin = TestOrigin::start_at(at_host, |_| Reply::cacheable("x")).await;
    let router = Router::start_at(at_host, 64500).await;
    let announcer = format!("[anycast.bgp]\nasn = 64512\nrouter_id = \"10.0.0.2\"\n{}", router.toml());
    let tokens = format!("[[admin.tokens]]\nname = \"test\"\ntoken = \"{TOKEN}\"\nscopes = [\"admin\"]\n");
    let anycast = format!("[anycast]\nprefixes = [\"{PREFIX}\"]\nqueue_ms = \"10s\"\n{announcer}");
    let any = SocketAddr::new(place.address, 0);
    let node = Node::builder().inside(&place.namespace).http(any).admin(any).token(TOKEN);
    let node = node.origin(origin.url()).toml(anycast + &tokens).start().await;
    let problems = async || node.admin_json("/v1/status").await["problems"].to_string();
    let withheld = async || {
        let told = routes(&node, "why it withholds the prefix", |told| {
            reason(told, PREFIX).starts_with("withheld: no address of 192.0.2.0/24 is on this machine")
        })
        .await;
        assert!(reason(&told, PREFIX).contains("ip address add 192.0.2.1/32 dev lo"), "{told:#}");
        assert!(problems().await.contains("192.0.2.0/24 is not announced"), "{}", problems().await);
    };

    // If the kernel may do NAT, the node cannot be sure, and announces a prefix that never had a local address.
    let has = |module: &str| Path::new("/sys/module").join(module).exists();
    if !has("nf_nat") && (!has("nf_conntrack") || has("nf_conntrack/initstate")) {
        withheld().await;
    }
    for (add, delete) in [
        ("address add 192.0.2.1/32 dev lo", "address delete 192.0.2.1/32 dev lo"),
        ("route add local 192.0.2.0/24 dev lo", "route delete local 192.0.2.0/24 dev lo"),
    ] {
        ip(&place.namespace, add).await;
        router.has(PREFIX, |_| true).await;
        routes(&node, "that it announces", |told| reason(told, PREFIX) == "announced").await;
        until("the status says nothing of it any more", async || match problems().await.as_str() {
            "[]" => Ok(()),
            other => Err(other.to_owned()),
        })
        .await;
        ip(&place.namespace, delete).await;
        router.has_not(PREFIX).await;
        withheld().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_reports_a_node_that_clients_cannot_reach() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let file = dir.path().join("starling.toml");
    let check = async |http: &str| {
        let text = format!(
            "[node]\nhttp = \"{http}\"\n[anycast]\nprefixes = [\"{PREFIX}\"]\n[[services]]\nname = \"site\"\n\
             hosts = [\"*\"]\norigins = [\"http://127.0.0.1:1\"]\n"
        );
        std::fs::write(&file, text).expect("the configuration can be written");
        starling(&["config", "check", &file.display().to_string()]).await
    };
    let deaf = check("127.0.0.1:8080").await;
    assert_eq!(deaf.code, DONE, "it may stand behind something else: {deaf:?}");
    assert!(deaf.stderr.contains("loopback alone") && deaf.stderr.contains(PREFIX), "{deaf:?}");
    assert_eq!(check(":8080").await.stderr, "");
}
