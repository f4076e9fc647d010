//! Reloading prefixes, routers and zones leaves the unchanged ones alone.

use starling_tests::{Reply, require};

use super::*;

const OTHER: &str = "198.51.100.0/24";

/// A node with these prefixes and routers, whose zone has these names.
fn toml(origin: &TestOrigin, prefixes: &[&str], routers: &[&Router], names: &str) -> String {
    let routers: String = routers.iter().map(|router| router.toml()).collect();
    format!(
        "[anycast]\nprefixes = {prefixes:?}\nqueue_ms = \"10s\"\n[[anycast.pops]]\npop = \"local\"\n\
         ipv4 = [\"203.0.113.1\"]\n[anycast.bgp]\nasn = 64512\nrouter_id = \"10.0.0.2\"\n{routers}\
         [dns]\nlisten = [\"127.0.0.1:0\"]\n[[dns.zones]]\nname = \"cdn.example.\"\nnames = [{names}]\n\
         nameservers = [{{ name = \"ns.other.example.\" }}]\n\
         [[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [\"{}\"]\n",
        origin.url()
    )
}

/// Regression: a new prefix or name needed a restart, which withdrew all routes.
#[tokio::test(flavor = "multi_thread")]
async fn prefixes_routers_and_names_change_without_a_restart() {
    require("dig");
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (first, second) = (Router::start(64500).await, Router::start(64500).await);
    let node = Node::builder().toml(toml(&origin, &[PREFIX], &[&first], "\"www\"")).start().await;
    first.has(PREFIX, |_| true).await;
    let file = node.dir().join("starling.toml");
    let reload = async |text: String| {
        std::fs::write(&file, text).expect("the file can be written");
        ask(&node, &["reload"]).await
    };

    let both = toml(&origin, &[OTHER, PREFIX], &[&second, &first], "\"www\", \"new\"");
    let wrong = reload(both.replace("asn = 64512", "asn = 0")).await;
    assert!(wrong.code == FAILED && wrong.stderr.contains("anycast.bgp.asn"), "{wrong:?}");
    let taken = reload(both).await;
    assert!(taken.code == DONE && !taken.stdout.contains("restart"), "{taken:?}");
    for router in [&first, &second] {
        router.has(OTHER, |_| true).await;
        router.has(PREFIX, |_| true).await;
    }

    for (name, address) in [("new", "203.0.113.1\n"), ("nope", "")] {
        let name = format!("{name}.cdn.example");
        assert_eq!(dns::dig(&node, &["+short", &name]).await, address, "{name}");
    }

    // Changes that need a restart are reported, and the rest are applied.
    let one = toml(&origin, &[OTHER], &[&first], "\"www\"")
        .replace("[dns]", "[limits]\nheaders_max = 90\n[dns]\nudp_bytes_max = 1000");
    let taken = reload(one).await;
    assert!(
        taken.code == DONE
            && taken.stdout.contains("`limits.headers_max` has changed, which needs a restart"),
        "{taken:?}"
    );
    assert!(dns::dig(&node, &["www.cdn.example"]).await.contains("udp: 1000"));
    first.has_not(PREFIX).await;
    second.until("the farewell", |heard| heard.iter().any(is_cease)).await;
    let heard = first.received();
    let count = |what: &dyn Fn(&Incoming) -> bool| heard.iter().filter(|heard| what(heard)).count();
    assert_eq!(count(&|heard| *heard == Incoming::Up), 1, "one session all along: {heard:#?}");
    assert_eq!(
        count(&|heard| matches!(heard, Incoming::Route(_))),
        2,
        "each route was told once: {heard:#?}"
    );
    assert_eq!(count(&|heard| matches!(heard, Incoming::Gone(_))), 1, "{heard:#?}");
}
