//! Many services, many names, large files: what they cost, and the warnings before a limit.

use serde_json::json;
use starling_tests::{Node, Output, RawConn, Request, starling};

const ORIGIN: &str = "https://127.0.0.1:1";

async fn check(text: &str) -> Output {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("it can be written");
    starling(&["config", "check", &file.path().display().to_string()]).await
}

fn put(name: &str, more: &str) -> Request {
    let request =
        Request::new("PUT", &format!("/v1/services/{name}")).header("content-type", "application/toml");
    request.body(format!("hosts = '{name}.test'\norigins = '{ORIGIN}'\n{more}"))
}

async fn problems(node: &Node) -> String {
    node.admin_json("/v1/status").await["problems"].to_string()
}

/// Reading the file took quadratic time, longer than a node may take to start here, and each HTTPS origin had its own TLS state.
#[tokio::test(flavor = "multi_thread")]
async fn a_service_with_an_https_origin_takes_a_few_kilobytes() {
    let peak_bytes = async |count: u64| {
        let service = |n| format!("[[services]]\nname = 's{n}'\nhosts = 's{n}.test'\norigins = '{ORIGIN}'\n");
        let services: String = (0..count).map(service).collect();
        let node = Node::builder().without_allocator_slack().toml(services).start().await;
        node.purge(json!({ "hosts": [format!("s{}.test", count - 1)] })).await;
        node.rss_peak_bytes()
    };
    let each = (peak_bytes(10_010).await - peak_bytes(10).await) / 10_000;
    assert!(each < 12_000, "{each} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_warns_before_it_is_full_and_has_room_after_a_deletion() {
    let node = Node::builder().origin(ORIGIN).start().await;
    let mut admin = RawConn::connect(node.admin()).await.expect("it listens");
    let padding = "#".repeat(65_000);
    for number in 0..64 {
        assert_eq!(problems(&node).await.contains("catalog of services"), number >= 52, "{number}");
        admin.send(&put(&format!("s{number}"), &padding)).await.expect("an answer").expect_status(201);
    }
    for (request, status) in [
        (put("more", &padding), 422),
        (Request::new("DELETE", "/v1/services/s0"), 200),
        (put("more", &padding), 201),
    ] {
        admin.send(&request).await.expect("an answer").expect_status(status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_table_warns_before_it_merges_purges() {
    let node = Node::builder().origin(ORIGIN).args(&["--memory", "1MiB"]).start().await;
    let mut states = Vec::new();
    for round in 0..24 {
        node.purge(json!({ "tags": Vec::from_iter((0..1_000).map(|tag| format!("{round}-{tag}"))) })).await;
        let merged = node.metrics().await.get("starling_purge_selectors_merged_total", &[]);
        states.push((problems(&node).await.contains("purge table"), merged > Some(0.0)));
    }
    states.dedup();
    assert_eq!(states, [(false, false), (true, false), (true, true)]);
}

#[tokio::test]
async fn complaints_about_a_wrong_file_are_short_and_printable() {
    let long = "x".repeat(1 << 20);
    for (text, complaint) in [
        ("no sense\n".repeat(20_000), " more\n"),
        (format!("[node]\nname = '{long}'"), "node.name"),
        (format!("{long} = 1"), "no such key"),
        (r#""k\u001b[31m" = 1"#.to_owned(), r"k\u{1b}[31m"),
        (long.repeat(65), "larger than 64 MiB"),
    ] {
        let Output { code, stderr, .. } = check(&text).await;
        assert!(stderr.len() < 20_000, "{complaint}: {} bytes", stderr.len());
        assert!(code == Some(1) && stderr.contains(complaint) && !stderr.contains('\u{1b}'), "{stderr}");
    }
}
