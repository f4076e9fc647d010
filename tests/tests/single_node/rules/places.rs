//! Countries and autonomous systems from an MMDB file.

use starling_tests::until;

use super::*;

/// An MMDB file for IPv4 in which the lower half of all addresses has this country and the AS number 64500.
pub(crate) fn database(country: &str) -> Vec<u8> {
    let text = |text: &str| [&[0x40 | text.len() as u8], text.as_bytes()].concat();
    let short = |number: u16| [&[0xa2][..], &number.to_be_bytes()].concat();
    let long = |number: u32| [&[0xc4][..], &number.to_be_bytes()].concat();
    let map = |members: &[(&str, Vec<u8>)]| {
        members.iter().fold(vec![0xe0 | members.len() as u8], |bytes, (key, value)| {
            [bytes, text(key), value.clone()].concat()
        })
    };
    // One node: its left record points to the data, and its right one to nothing.
    let tree = vec![0, 0, 17, 0, 0, 1];
    let data =
        map(&[("country", map(&[("iso_code", text(country))])), ("autonomous_system_number", long(64_500))]);
    let metadata = map(&[
        ("binary_format_major_version", short(2)),
        ("binary_format_minor_version", short(0)),
        ("build_epoch", vec![1, 2, 1]),
        ("database_type", text("Test")),
        ("description", map(&[])),
        ("ip_version", short(4)),
        ("languages", vec![0, 4]),
        ("node_count", long(1)),
        ("record_size", short(24)),
    ]);
    [tree, vec![0; 16], data, b"\xab\xcd\xefMaxMind.com".to_vec(), metadata].concat()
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
