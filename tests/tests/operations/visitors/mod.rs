//! What visitors measure, and how they are shared among several CDNs.

mod rum;
mod steering;

use starling_tests::{Node, Output, Request, Response, starling};

/// An MMDB file for IPv4. The lower half of all addresses is AS 1 in Germany, and the upper half AS 2 in Japan.
fn two_networks() -> tempfile::NamedTempFile {
    let text = |text: &str| [&[0x40 | text.len() as u8], text.as_bytes()].concat();
    let (short, long) = (|number: u8| vec![0xa1, number], |number: u8| vec![0xc1, number]);
    let map = |members: &[(&str, Vec<u8>)]| {
        let members_in_bytes = members.iter().flat_map(|(key, value)| [text(key), value.clone()].concat());
        Vec::from_iter(std::iter::once(0xe0 | members.len() as u8).chain(members_in_bytes))
    };
    let [low, high] = [("DE", 1), ("JP", 2)].map(|(country, asn)| {
        map(&[("country_code", text(country)), ("autonomous_system_number", long(asn))])
    });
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
    let tree = vec![0, 0, 17, 0, 0, 17 + low.len() as u8];
    let file = tempfile::NamedTempFile::new().expect("a file can be made");
    let bytes = [tree, vec![0; 16], low, high, b"\xab\xcd\xefMaxMind.com".to_vec(), metadata].concat();
    std::fs::write(&file, bytes).expect("the file can be written");
    file
}

/// The keys with which a node takes a client's address from `X-Forwarded-For`, and knows its network.
fn with_places(database: &tempfile::NamedTempFile) -> String {
    format!("[node]\ntrusted_proxies = [\"127.0.0.1\"]\n[geo]\nfiles = [{:?}]\n", database.path())
}

async fn send_from(node: &Node, address: &str, method: &str, target: &str) -> Response {
    node.send(Request::new(method, target).host("shop.test").header("x-forwarded-for", address)).await
}

/// The words of a command's output, one space apart.
async fn command(node: &Node, arguments: &[&str]) -> String {
    let Output { code, stdout, stderr } =
        starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
    assert_eq!(code, Some(0), "{arguments:?}: {stdout}{stderr}");
    stdout.split_whitespace().collect::<Vec<_>>().join(" ")
}
