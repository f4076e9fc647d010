//! Countries and autonomous systems from an MMDB file.

use starling_tests::until;

use super::*;

/// An MMDB file in which the lower half of IPv4 has this country and the AS number 64500.
pub(crate) fn database(country: &str) -> Vec<u8> {
    let record =
        serde_json::json!({ "country": { "iso_code": country }, "autonomous_system_number": 64_500 });
    starling_tests::mmdb::database([([0u8; 4].into(), 1, record)])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_reaches_rules_origins_logs_and_analytics_and_follows_its_file() {
    let (origin, dir) =
        (TestOrigin::start(echo).await, tempfile::tempdir().expect("a directory can be made"));
    let path = dir.path().join("places.mmdb");
    std::fs::write(&path, database("DE")).expect("the file can be written");
    let keys = format!(
        "rules = [{{ when = 'ip.src.continent eq \"OC\"', respond = 451 }}]\n[geo]\nfiles = [{path:?}]"
    );
    let node = Node::builder().toml(file(&origin, &keys)).args(&["--access-log", "full"]).start().await;
    for (target, address, place) in
        [("/a", "10.0.0.1", [Some("DE"), Some("64500")]), ("/b", "192.0.2.1", [Some("XX"), None])]
    {
        let forged = [
            ("x-forwarded-for", address),
            ("starling-country", "US"),
            ("starling-asn", "1"),
            ("connection", "starling-country"),
        ];
        get(&node, target, &forged).await.expect_status(200);
        let received = origin.last(target).expect("the origin was asked");
        assert_eq!(["starling-country", "starling-asn"].map(|name| received.header(name)), place);
    }
    assert_has(&command(&node, &["top"]).await, &["1 site DE", "1 site 64500"]);
    std::fs::write(&path, database("NZ")).expect("the file can be written");
    until("the new file counts", async || {
        Some(get_from(&node, "/a", "10.0.0.1").await.status)
            .filter(|status| *status == 451)
            .ok_or_else(String::new)
    })
    .await;
    assert_has(&node.stdout(), &["\"country\":\"DE\",\"asn\":64500"]);
}
