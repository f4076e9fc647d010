//! Hosts whose zone is at another name server.

use starling_tests::free_port;

use super::{
    knot::{Knot, SECRET, has},
    *,
};

pub async fn authority(knot: &Knot) -> Pebble {
    let mut pebble = Pebble::prepare();
    pebble.resolve_at(knot.resolver);
    pebble.start().await;
    pebble
}

/// The keys of `[acme]`, and a service.
pub async fn site(knot: &Knot, acme: &str, hosts: &str) -> (String, TestOrigin) {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let site = service("site", hosts, &origin);
    (format!("resolvers = '127.0.0.1:{}'\ndns_delay = '0s'\n{acme}\n{site}", knot.resolver), origin)
}

/// Waits until the host waits for DNS, and returns the records to add.
pub async fn awaited_records(node: &Node, host: &str) -> Vec<String> {
    until(&format!("{host} waits for DNS"), async || {
        let list = node.admin_json("/v1/certificates").await;
        let mut pending = list["pending"].as_array().into_iter().flatten();
        let found = pending.find(|one| one["host"] == host && one["state"] == "waiting_for_dns");
        found.map(|one| serde_json::from_value(one["records"].clone()).unwrap()).ok_or(list.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn wildcards_are_issued_by_signed_updates_that_leave_no_record() {
    let records = "_acme-challenge TXT other\n_acme-challenge.alias CNAME x.proofs.test.\n*.wild CNAME old-cdn.invalid.\n\
        *.shops A 127.0.0.1\n_acme-challenge.customer CNAME a.shops";
    let knot = Knot::start(records, &[]).await;
    let pebble = authority(&knot).await;
    let keys = knot.rfc2136("Site.test.", "sha256") + &knot.rfc2136("proofs.test", "sha512");
    let (toml, _origin) = site(
        &knot,
        &keys,
        "'*.site.test', 'site.test', '*.alias.site.test', '*.wild.site.test', '*.customer.site.test'",
    )
    .await;
    let (node, roots) = (node(&pebble, &toml).start().await, pebble.roots().await);
    for name in ["www.site.test", "site.test", "www.alias.site.test", "www.wild.site.test"] {
        trusted(&roots, node.https(), name).await;
    }
    has(knot.port, "_acme-challenge.site.test", "TXT", "\"other\"").await;
    has(knot.port, "x.proofs.test", "TXT", "").await;
    status_reports(&node, &["leads to a.shops.site.test, which has an address"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acme_is_turned_on_corrected_and_turned_off_without_a_restart() {
    let knot = Knot::start("own A 127.0.0.1", &[]).await;
    let pebble = authority(&knot).await;
    let (toml, origin) = site(&knot, &knot.rfc2136("site.test", "sha256"), "'*.site.test'").await;
    let (off, on) = (service("site", "'*.site.test'", &origin), pebble.toml(&toml));
    let (mut node, roots) = (node(&pebble, "").toml(&off).start().await, pebble.roots().await);
    let configure = async |toml: &str| {
        std::fs::write(node.dir().join("starling.toml"), toml).unwrap();
        reload(&node).await;
    };
    for (right, wrong, cause) in
        [(SECRET, "d3Jvbmc=", "has another secret"), ("'sha256'", "'old'", "allows no key old")]
    {
        configure(&on.replace(right, wrong)).await;
        status_reports(&node, &["HTTPS for *.site.test is refused", cause]).await;
    }
    configure(&on).await;
    let leaf = trusted(&roots, node.https(), "www.site.test").await;
    // Without a way to renew the wildcard, a host below it needs its own certificate.
    configure(&pebble.toml(&service("site", "'*.site.test', 'own.site.test'", &origin))).await;
    node.metric_is("starling_acme_names", &[("certificate", "valid")], 2.0).await;
    configure(&off).await;
    assert_eq!(node.metrics().await.get("starling_acme_names", &[("certificate", "valid")]), None);
    assert_eq!(problems(&node).await, "[]");
    assert_eq!(shown(&roots, node.https(), "www.site.test").await.unwrap().1, leaf);
    node.restart().await;
    assert_eq!(shown(&roots, node.https(), "www.site.test").await.unwrap().1, leaf);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_adds_and_removes_the_record_and_its_error_is_shown() {
    let knot = Knot::start("", &[]).await;
    let pebble = authority(&knot).await;
    let (toml, _origin) = site(&knot, "", "'*.site.test', '*.denied.site.test'").await;
    let node = node(&pebble, &format!("{toml}[node]\nacme_hook = {:?}\n", knot.hook())).start().await;
    trusted(&pebble.roots().await, node.https(), "www.site.test").await;
    has(knot.port, "_acme-challenge.site.test", "TXT", "").await;
    status_reports(
        &node,
        &["HTTPS for *.denied.site.test is refused", "exit status: 3: the token has expired"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn challenges_are_delegated_by_ns_by_any_cname_or_by_the_one_that_the_node_asks_for() {
    let port = free_port();
    let records = "_acme-challenge.a NS cdn.invalid.\n_acme-challenge.b CNAME www.cdn.test.";
    let knot = Knot::start(records, &[("cdn.test", port), ("_acme-challenge.a.site.test", port)]).await;
    let pebble = authority(&knot).await;
    let dns = format!(
        "challenges = 'dns-01'
[[anycast.pops]]
pop = 'here'
ipv4 = ['127.0.0.1']
[dns]
listen = ['127.0.0.1:{port}']
[[dns.zones]]
name = 'cdn.test.'
names = ['www']
nameservers = [{{ name = 'cdn.invalid.' }}]"
    );
    let (toml, _origin) = site(&knot, &dns, "'*.a.site.test', '*.b.site.test', '*.c.site.test'").await;
    let (node, roots) = (node(&pebble, &toml).start().await, pebble.roots().await);
    let records = awaited_records(&node, "*.c.site.test").await;
    assert_eq!(records, ["_acme-challenge.c.site.test. CNAME _acme-challenge.c.site.test.cdn.test."]);
    knot.add(&records[0]).await;
    for name in ["www.a.site.test", "www.b.site.test", "www.c.site.test"] {
        trusted(&roots, node.https(), name).await;
    }
    has(port, "www.cdn.test", "A", "127.0.0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_wait_for_dns_at_every_node_and_go_on_when_the_records_are_there() {
    let (knot, dir) = (Knot::start("moving A 127.0.0.77", &[]).await, tempfile::tempdir().unwrap());
    let pebble = authority(&knot).await;
    let (toml, _origin) = site(&knot, "", "'new.site.test', 'moving.site.test'").await;
    let (mesh, follower) = arrivals::three_nodes(&pebble, dir.path(), &toml, "").await;
    let node = mesh.node(&follower);
    let records = awaited_records(node, "new.site.test").await;
    awaited_records(node, "moving.site.test").await;
    let listed = starling(&["certificates", "--admin", &node.admin_url()]).await.stdout;
    for words in [
        "new.site.test: waiting for DNS: it has no address",
        "\n  new.site.test. A 127.0.0.",
        "it leads to 127.0.0.77",
    ] {
        assert!(listed.contains(words), "{listed}");
    }
    let status = node.admin_json("/v1/status").await;
    let of_hosts =
        status["diagnosis"].as_array().unwrap().iter().filter(|one| one["check"] == "certificates");
    let codes: Vec<_> =
        of_hosts.map(|one| (one["code"].as_str().unwrap(), one["severity"].as_str().unwrap())).collect();
    assert_eq!(codes, [("WaitingForDns", "warning"); 2]);
    node.metric_is("starling_acme_names_waiting_for_dns", &[], 2.0).await;
    for record in &records {
        knot.add(record).await;
    }
    issued(node).await;
    trusted(&pebble.roots().await, node.https(), "new.site.test").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verdict_of_a_new_service_has_the_records_to_add() {
    let knot = Knot::start("", &[]).await;
    let pebble = authority(&knot).await;
    let (toml, origin) = site(&knot, "", "'first.site.test'").await;
    let node = node(&pebble, &toml).start().await;
    awaited_records(&node, "first.site.test").await;
    let (admin, file) = (node.admin_url(), node.dir().join("new.toml").display().to_string());
    std::fs::write(
        &file,
        format!("hosts = ['new.site.test']\norigins = ['{}']\nhttps = 'redirect'", origin.url()),
    )
    .unwrap();
    let verdict = starling(&["services", "set", "new", &file, "--admin", &admin]).await.stdout;
    for words in
        ["new.site.test is waiting for DNS", "add  new.site.test. A 127.0.0.", "at 1 node is waiting"]
    {
        assert!(verdict.contains(words), "{verdict}");
    }
    let doctor = starling(&["doctor", "--admin", &admin]).await;
    assert!(doctor.code == Some(0) && doctor.stdout.contains("new.site.test. A 127.0.0."), "{doctor:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_mesh_use_the_hook_of_the_node_and_cannot_name_one() {
    let knot = Knot::start("", &[]).await;
    let pebble = authority(&knot).await;
    let (toml, origin) = site(&knot, "", "'*.site.test'").await;
    let (site, hook) =
        (service("site", "'*.site.test'", &origin), format!("[node]\nacme_hook = {:?}\n", knot.hook()));
    let node = node(&pebble, "")
        .toml(format!("{site}{hook}shared_dirs = [{:?}]\n", std::env::temp_dir()))
        .start()
        .await;
    let (acme, file) = (pebble.toml(&toml.replace(&site, "")), node.dir().join("acme.toml"));
    for (settings, is_taken) in [(acme.clone() + &hook, false), (acme, true)] {
        std::fs::write(&file, settings).unwrap();
        let set = starling(&["settings", "set", file.to_str().unwrap(), "--admin", &node.admin_url()]).await;
        assert_eq!(set.code == Some(0), is_taken, "{}", set.stderr);
    }
    trusted(&pebble.roots().await, node.https(), "www.site.test").await;
}
