//! Popular text gets its best form in the background, and nothing else changes for clients.

use std::process::Command;

use serde_json::json;
use starling_tests::{Mesh, Node, Received, Reply, Response, TestOrigin, gzip, require, until, workspace};

use super::{HOST, encoding::decoded, get_with, site, site_with};

const BROWSER: (&str, &str) = ("accept-encoding", "gzip, deflate, br, zstd");
const RESULTS: &str = "starling_recompressions_total";
/// The origin compresses the second one.
const TARGETS: [&str; 2] = ["/plain", "/gzip"];

fn file(path: &str) -> String {
    std::fs::read_to_string(workspace().join(path)).unwrap()
}

async fn pages(text: &str, etag: &'static str) -> impl Fn(&Received) -> Reply + use<> {
    let (gzipped, text) = (gzip(text).await, text.to_owned());
    move |request: &Received| {
        let reply = if request.header("if-none-match") == Some(etag) {
            Reply::new(304).header("x-revalidated", "yes")
        } else if request.path().starts_with("/gzip") {
            Reply::new(200).body(gzipped.clone()).header("content-encoding", "gzip")
        } else {
            Reply::new(200).body(text.clone())
        };
        reply.header("cache-control", "max-age=3600").header("content-type", "text/css").header("etag", etag)
    }
}

/// Asks as a browser until the answer is in Brotli, which no quick form for that browser is.
async fn best_form(node: &Node, target: &str, text: &str) -> Response {
    until("the best form is served", async || {
        let response = get_with(node, target, &[BROWSER]).await.expect_status(200);
        assert!(decoded(&response).await == text, "{target}");
        let coding = response.joined("content-encoding");
        if coding == "br" { Ok(response) } else { Err(format!("{target}: {coding}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn popular_text_is_as_small_as_the_brotli_command_makes_it() {
    require("brotli");
    // The first is stored with its head, and the second in several slices.
    for (path, slice) in [("LICENSE", "256KiB"), ("docs/reference/caching.md", "4KiB")] {
        let text = file(path);
        let origin = TestOrigin::start(pages(&text, "\"1\"").await).await;
        let node = Node::builder()
            .origin(origin.url())
            .toml(format!("[store]\nslice_bytes = '{slice}'"))
            .start()
            .await;
        let limit = Command::new("brotli")
            .args(["-c", "-q", "11"])
            .arg(workspace().join(path))
            .output()
            .unwrap()
            .stdout
            .len();
        for target in TARGETS {
            // This client's quick form has to give way.
            get_with(&node, target, &[("accept-encoding", "gzip, br")]).await;
            until("it is within 3 %", async || {
                let response = get_with(&node, target, &[BROWSER]).await;
                assert!(decoded(&response).await == text);
                let bytes = response.body.len();
                if bytes * 100 <= limit * 103 {
                    Ok(())
                } else {
                    Err(format!("{target}: {bytes} against {limit}"))
                }
            })
            .await;
        }
        assert_eq!(origin.total(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn validators_ranges_and_other_clients_are_as_before() {
    let text = file("LICENSE");
    let (origin, node) = site(pages(&text, "\"1\"").await).await;
    for (target, of_origin) in TARGETS.into_iter().zip([text.clone().into_bytes(), gzip(&text).await]) {
        let first = get_with(&node, target, &[BROWSER]).await;
        let best = best_form(&node, target, &text).await;
        assert_eq!(best.header("etag"), Some("W/\"1-starling\""));
        assert_eq!(best.header("vary"), Some("Accept-Encoding"));
        assert_eq!(best.header("starling-best-form"), None);
        // This field takes a request off the fast path.
        assert_eq!(get_with(&node, target, &[BROWSER, ("starling-debug", "1")]).await.body, best.body);

        for held in [first.joined("etag"), best.joined("etag")] {
            let again = get_with(&node, target, &[BROWSER, ("if-none-match", &held)]).await;
            assert_eq!(again.expect_status(304).joined("etag"), held, "{target}");
        }
        let range = ("range", "bytes=100-199");
        let part = get_with(&node, target, &[BROWSER, range, ("if-range", "\"1\"")]).await;
        assert_eq!(part.expect_status(206).body, of_origin[100..200]);
        get_with(&node, target, &[BROWSER, range, ("if-range", &best.joined("etag"))])
            .await
            .expect_status(200);
        for (accepted, coding) in [
            ("gzip", "gzip"),
            ("gzip, br;q=0.5", "gzip"),
            ("gzip, br;q=0", "gzip"),
            ("*", "br"),
            ("identity", ""),
        ] {
            let response = get_with(&node, target, &[("accept-encoding", accepted)]).await;
            assert_eq!(response.joined("content-encoding"), coding, "{target}, {accepted}");
        }
    }
    assert_eq!(origin.total(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_best_form_outlasts_a_revalidation_and_a_restart_but_no_change() {
    let text = file("LICENSE");
    let (origin, mut node) = site(pages(&text, "\"1\"").await).await;
    for target in TARGETS {
        best_form(&node, target, &text).await;
    }
    node.metric_is(RESULTS, &[("result", "stored")], 2.0).await;
    let expect_revalidated = async |node: &Node, hits| {
        for target in TARGETS.repeat(hits) {
            let response = get_with(node, target, &[BROWSER]).await;
            assert_eq!(
                (response.header("content-encoding"), response.header("x-revalidated")),
                (Some("br"), Some("yes"))
            );
        }
    };
    node.purge(json!({"all": true, "soft": true})).await;
    expect_revalidated(&node, 1).await;
    node.stop().await;
    node.restart().await;
    expect_revalidated(&node, 8).await;
    // Jobs run in order, so one for the others would have ended before this.
    best_form(&node, "/other", &text).await;
    node.metric_is(RESULTS, &[("result", "stored")], 1.0).await;

    for (is_soft, etag) in [(true, "\"2\""), (false, "\"3\"")] {
        let changed = format!("{etag}{text}");
        origin.answer(pages(&changed, etag).await);
        node.purge(json!({"all": true, "soft": is_soft})).await;
        for target in TARGETS {
            best_form(&node, target, &changed).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_must_not_or_cannot_be_compressed_again_keeps_the_origins_gzip() {
    let text = file("LICENSE");
    let page = pages(&text, "\"1\"").await;
    let (cut, huge) = (gzip(&text).await[..2_000].to_vec(), gzip(&"a".repeat(1 << 20)).await);
    let (_origin, node) =
        site_with("compression.bytes_max = '100KiB'", move |request| match request.path() {
            "/gzip/fixed" => page(request).header("cache-control", "no-transform"),
            "/gzip/brief" => page(request).header("cache-control", "s-maxage=9"),
            "/gzip/cut" => page(request).body(cut.clone()),
            "/gzip/huge" => page(request).body(huge.clone()),
            _ => page(request),
        })
        .await;
    for last in TARGETS {
        for target in ["/gzip/fixed", "/gzip/brief", "/gzip/cut", "/gzip/huge", "/gzip/download.gz"].repeat(8)
        {
            assert_eq!(
                get_with(&node, target, &[BROWSER]).await.header("content-encoding"),
                Some("gzip"),
                "{target}"
            );
        }
        // Jobs run in order, so those for the others have ended after this.
        best_form(&node, last, &text).await;
    }
    node.metric_is(RESULTS, &[("result", "unfit")], 2.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_best_form_displaces_no_variant() {
    let origin = TestOrigin::start(pages(&file("LICENSE"), "\"1\"").await).await;
    let node = Node::builder().origin(origin.url()).toml("[store]\nvariants_max = 1").start().await;
    until("the text is given up", async || {
        get_with(&node, "/gzip", &[BROWSER]).await;
        assert_eq!(origin.total(), 1);
        let unfit = node.metrics().await.get(RESULTS, &[("result", "unfit")]);
        if unfit == Some(1.0) { Ok(()) } else { Err(format!("{unfit:?}")) }
    })
    .await;
    assert!(get_with(&node, "/gzip", &[BROWSER]).await.is_hit());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_the_best_form_until_a_purge_at_any() {
    let origin = TestOrigin::start(|_| Reply::new(404)).await;
    let mesh = Mesh::builder().patient().origin(origin.url()).pop("eu", "lon", 2).start().await;
    mesh.settled().await;
    for (purging, etag) in [("lon-1", "\"1\""), ("lon-2", "\"2\"")] {
        let text = file("LICENSE") + etag;
        origin.answer(pages(&text, etag).await);
        mesh.node(purging).purge(json!({"hosts": [HOST]})).await;
        mesh.converged().await;
        // A client that holds the best form must not get a strong tag for it from a node that has only the origin's gzip.
        let held = format!("W/{}-starling\"", etag.trim_end_matches('"'));
        for node in mesh.running().chain(mesh.running()) {
            let again = get_with(node, "/gzip", &[BROWSER, ("if-none-match", &held)]).await;
            assert_eq!(again.expect_status(304).joined("etag"), held);
        }
        for node in mesh.running() {
            for target in TARGETS {
                best_form(node, target, &text).await;
            }
        }
    }
}
