//! A live site moves to the mesh, and no handshake fails.

use futures_util::future::join_all;
use starling_tests::free_port;

use super::{
    elsewhere::{authority, awaited_records, site},
    knot::Knot,
    *,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_visitors_start_the_order_while_the_nodes_still_see_the_old_record() {
    const HOSTS: [&str; 2] = ["moved.site.test", "stays.site.test"];
    // The CA has a resolver of its own.
    let knot = Knot::start("moved A 127.0.0.77\nstays A 127.0.0.77", &[]).await;
    let mut pebble = Pebble::prepare();
    pebble.start().await;
    for host in HOSTS {
        pebble.lead(host, "127.0.0.77").await;
    }
    let dir = tempfile::tempdir().unwrap();
    let (toml, _origin) = site(&knot, "", "'moved.site.test', 'stays.site.test'").await;
    let (mesh, follower) =
        arrivals::three_nodes(&pebble, dir.path(), &toml, "[limits]\nhandshake_timeout = '30s'").await;
    let leader = mesh.node(&mesh.led("eu", 3).await);
    let follower = mesh.node(&follower);
    leader.metric_is("starling_acme_orders_total", &[("result", "failed")], 4.0).await;
    for host in HOSTS {
        awaited_records(follower, host).await;
    }

    let roots = pebble.roots().await;
    pebble.lead(HOSTS[0], "127.0.0.1").await;
    for handshake in join_all((0..10).map(|_| shown(&roots, follower.https(), HOSTS[0]))).await {
        handshake.expect("it waits for the certificate");
    }

    // Handshakes for a name that has not moved cost one order, at however many nodes.
    for _ in 0..10 {
        let handshakes = mesh.running().map(|node| shown(&roots, node.https(), HOSTS[1]));
        assert!(join_all(handshakes).await.iter().all(Result::is_err));
    }
    let metrics = leader.metrics().await;
    let orders =
        ["issued", "failed"].map(|result| metrics.get("starling_acme_orders_total", &[("result", result)]));
    assert_eq!(orders, [Some(1.0), Some(5.0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_host_is_asked_for_its_challenge_record_first_which_needs_no_setting() {
    const RECORD: &str = "_acme-challenge.shop.site.test. CNAME _acme-challenge.shop.site.test.cdn.test.";
    let port = free_port();
    let knot = Knot::start("shop A 127.0.0.77", &[("cdn.test", port)]).await;
    let pebble = authority(&knot).await;
    let dns = format!(
        "[[anycast.pops]]\npop = 'here'\nipv4 = ['127.0.0.1']\n[dns]\nlisten = ['127.0.0.1:{port}']\n\
         [[dns.zones]]\nname = 'cdn.test.'\nnames = ['@', '*']\nnameservers = [{{ name = 'cdn.invalid.' }}]"
    );
    let (toml, origin) = site(&knot, &dns, "'new.site.test'").await;
    let node = node(&pebble, &toml).start().await;
    awaited_records(&node, "new.site.test").await;

    let file = node.dir().join("shop.toml").display().to_string();
    std::fs::write(&file, format!("hosts = ['shop.site.test']\norigins = ['{}']", origin.url())).unwrap();
    let verdict = starling(&["services", "set", "shop", &file, "--admin", &node.admin_url()]).await.stdout;
    for words in [
        "first  leave its visitors",
        &format!("or add  {RECORD}"),
        "later  shop.site.test. CNAME shop.cdn.test.",
    ] {
        assert!(verdict.contains(words), "{verdict}");
    }
    let domain = async || node.admin_json("/v1/services/shop/domains").await["domains"][0].take();
    assert_eq!(domain().await["certificate_first"], true);
    assert_eq!(domain().await["challenge_records"][0], RECORD);
    let health = node.admin_json("/v1/service-health").await;
    for (at, expected) in [["waiting", "certificate"], ["broken", "dns"]].into_iter().enumerate() {
        let site = &health["services"][at];
        assert_eq!([&site["state"], &site["problems"][0]["cause"]], expected, "{health}");
    }
    let aliases = async || node.admin_json("/v1/dns/zones").await["zones"][0]["aliases"].to_string();
    assert!(!aliases().await.contains("shop"));

    knot.add(RECORD).await;
    issued(&node).await;
    shown(&pebble.roots().await, node.https(), "shop.site.test").await.expect("it is there before DNS moves");
    assert_eq!(domain().await["certificate_first"], false);
    assert!(aliases().await.contains("CNAME shop.cdn.test."));
}
