//! Replaced text, and tokens in the path.

use async_compression::tokio::bufread::GzipEncoder;
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn replaced_text_has_its_own_ranges_length_and_validator() {
    let (origin, node) = site("rules = [{ replace = [{ text = '//a/', with = '//mirror/' }] }]").await;
    let (text, mut packed) = ("x //a/b //a".repeat(9_000), Vec::new());
    GzipEncoder::new(text.as_bytes()).read_to_end(&mut packed).await.unwrap();
    let (right, sent) = (text.replace("//a/", "//mirror/"), text.clone());
    origin.answer(move |request| {
        let plain = Reply::file(request, sent.clone().into(), "\"1\"");
        let reply = match request.path() {
            "/gzip" => Reply::cacheable(packed.clone()).header("content-encoding", "gzip"),
            "/binary" => return plain.header("content-type", "application/octet-stream"),
            "/no-store" | "/no-cache" => plain.header("cache-control", &request.path()[1..]),
            "/broken" => plain.die_after(50_000),
            _ => plain,
        };
        reply.header("content-type", "application/vnd.index+json")
    });
    for target in ["/plain", "/gzip", "/no-store", "/no-cache"] {
        // The range lies beyond the end of the origin's body.
        let cold = get(&node, target, &[("range", "bytes=100000-100099")]).await;
        assert!(
            cold.text() == if cold.status == 206 { &right[100_000..100_100] } else { &right },
            "{target}"
        );
        assert!(get(&node, target, &[]).await.text() == right, "{target}");
        let head = node.send(request("HEAD", target, &[])).await;
        assert!(
            head.header("content-length").is_none_or(|bytes| bytes == right.len().to_string()),
            "{target}"
        );
    }
    assert!(get(&node, "/no-cache", &[]).await.text() == right);
    assert_eq!(origin.last("/no-cache").unwrap().header("if-none-match"), Some("\"1\""));
    let part = get(&node, "/plain", &[("range", "bytes=2-11")]).await;
    assert!(part.is_hit() && part.text() == "//mirror/b" && part.joined("etag").starts_with("W/"));
    get(&node, "/plain", &[("if-none-match", &part.joined("etag"))]).await.expect_status(304);
    get(&node, "/plain", &[("range", "bytes=2-11"), ("if-range", "\"1\"")]).await.expect_status(200);
    for target in ["/binary", "/a.zip"] {
        assert!(get(&node, target, &[]).await.text() == text, "{target}");
    }
    assert!(
        !node.try_send(request("GET", "/broken", &[])).await.is_ok_and(|response| response.status == 200)
    );

    let changed = format!(
        "hosts = ['*']\norigins = ['{}']\nrules = [{{ replace = [{{ text = 'x', with = '' }}] }}]",
        origin.url()
    );
    command(&node, &["services", "set", "site", &write(&node, "site.toml", changed)]).await;
    assert!(get(&node, "/plain", &[]).await.text() == text.replace('x', ""));
    assert!(get(&node, "/a.zip", &[]).await.is_hit());
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_with_tokens_in_their_paths_share_one_object() {
    let keys = r#"rules = [
        { when = 'http.request.uri.path eq "/v/7/raw"', respond = 403 },
        { when = 'starts_with(http.request.uri.path, "/v/")', signed.keys = [{ id = "k", key = "a secret of the test" }] },
    ]"#;
    let (origin, node) = site(keys).await;
    let config = write(&node, "signing.toml", file(&origin, keys));
    let sign = async |time| {
        let scope = ["sign", "http://www.example.org/v/7/i.m3u8", "--prefix", "/v/7/"];
        let url =
            starling(&[&scope[..], &["--format", "path", "--config", &config, "--for", time]].concat()).await;
        url.stdout.split('/').nth(3).expect(&url.stderr).to_owned()
    };
    let (ann, bob) = (sign("1h").await, sign("2h").await);
    let referer = format!("http://{HOST}/{ann}/v/7/i.m3u8");
    assert_eq!(
        get(&node, &format!("/{ann}/v/7/1.ts?a=1"), &[("referer", &referer)]).await.text(),
        "/v/7/1.ts?a=1"
    );
    assert_eq!(origin.requests()[0].joined("referer"), "http://www.example.org/v/7/i.m3u8");
    assert!(get(&node, &format!("/{bob}/v/7/1.ts?a=1"), &[]).await.is_hit());
    for target in [
        "/v/7/1.ts?a=1",
        "/Tx/v/7/1.ts?a=1",
        "/T/v/8/1.ts",
        "/T/v/7/..%2f8/1.ts",
        "/T/v/7/raw",
        "/T/T/v/7/raw",
    ] {
        assert_eq!(get(&node, &target.replace('T', &ann), &[]).await.status, 403, "{target}");
    }
    for (from, to, right) in [
        ("a", "/v/7/hd/i.m3u8?a", "/T/v/7/hd/i.m3u8?a"),
        ("b", "http://www.example.org/v/7/b/", "http://www.example.org/T/v/7/b/"),
        ("c", "//other.test/c", "//other.test/c"),
        ("d", "http://www.example.org.test/d", "http://www.example.org.test/d"),
    ] {
        origin.answer(move |_| Reply::new(301).header("location", to).header("cache-control", "max-age=600"));
        for token in [&ann, &bob] {
            assert_eq!(
                get(&node, &format!("/{token}/v/7/{from}"), &[]).await.joined("location"),
                right.replace('T', token)
            );
        }
    }
    node.purge(json!({ "service": "site", "urls": [format!("http://{HOST}/{ann}/v/7/1.ts?a=1")] })).await;
    assert!(!get(&node, &format!("/{bob}/v/7/1.ts?a=1"), &[]).await.is_hit());

    // No rule takes the token from this URL.
    let open = format!("/{ann}/open");
    origin.answer(|_| Reply::cacheable("open"));
    get(&node, &open, &[]).await;
    assert!(get(&node, &open, &[]).await.is_hit());
    node.purge(json!({ "service": "site", "urls": [format!("http://{HOST}{open}")] })).await;
    assert!(!get(&node, &open, &[]).await.is_hit());
}
