//! What rules do to a response before it is stored, and tokens in the path.

use async_compression::tokio::bufread::GzipEncoder;
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::*;

const ANN: (&str, &str) = ("authorization", "Bearer member-ann");
const BOB: (&str, &str) = ("authorization", "Bearer member-bob");

fn for_members(request: &Received) -> Reply {
    match request.joined("authorization").starts_with("Bearer member") {
        true => Reply::file(request, "secret".into(), "\"1\"").header("vary", "Authorization"),
        false => Reply::new(401).body("who are you?"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_is_shared_with_everybody_only_where_all_readings_match() {
    let (origin, node) =
        site(r#"rules = [{ when = 'http.request.uri.path wildcard "/open/*"', shared = "everybody" }]"#)
            .await;
    origin.answer(for_members);
    for (target, is_shared) in [("/open/a", true), ("/closed", false), ("/open/..%2fclosed", false)] {
        get(&node, target, &[("starling-authorization", ANN.1)]).await.expect_status(401);
        get(&node, target, &[ANN]).await.expect_status(200);
        assert_eq!(get(&node, target, &[BOB]).await.is_hit(), is_shared, "{target}");
        assert_eq!(get(&node, target, &[]).await.status == 200, is_shared, "{target}");
    }
    assert!(origin.requests().iter().all(|request| request.header("starling-authorization").is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checked_response_reaches_only_whom_the_origin_admits_to_it() {
    let (origin, node) = site("rules = [{ skip_protection = true }, { shared = 'checked' }, { shared = 'everybody', bypass = false }]").await;
    origin.answer(for_members);
    get(&node, "/a", &[ANN]).await.expect_status(200);
    let hit = get(&node, "/a", &[BOB, ("range", "bytes=0-2")]).await;
    assert!(hit.is_hit() && hit.text() == "sec" && hit.joined("cache-control").contains("private"));
    assert_eq!(Vec::from_iter(origin.requests().into_iter().map(|one| one.method)), ["HEAD", "GET", "HEAD"]);
    for field in
        [("authorization", "Bearer eve"), ("if-none-match", "\"1\""), ("starling-note", "kchecked=\"1\"")]
    {
        assert_eq!(get(&node, "/a", &[field]).await.text(), "who are you?");
        node.send(request("HEAD", "/a", &[field])).await.expect_status(401);
    }
    assert_has(
        &command(&node, &["rules", "explain", "http://www.example.org/a"]).await,
        &["access at the origin"],
    );

    let others: [fn(&Received) -> Reply; 4] = [
        |_| Reply::cacheable("log in"),
        |_| Reply::cacheable("log in").header("etag", "\"login\""),
        |_| Reply::new(403).header("etag", "\"1\""),
        |_| Reply::drop_connection(),
    ];
    for answer in others {
        origin.answer(answer);
        assert_ne!(get(&node, "/a", &[ANN]).await.text(), "secret");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_appears_after_the_check_is_not_stored_for_the_checked_one() {
    let (origin, node) = site("rules = [{ shared = 'checked' }]").await;
    origin.answer(|request| match &*request.method {
        "HEAD" => for_members(request),
        _ => Reply::file(request, "next".into(), "\"2\""),
    });
    assert_eq!(get(&node, "/a", &[ANN]).await.text(), "next");
    origin.answer(for_members);
    assert_eq!(get(&node, "/a", &[BOB]).await.text(), "secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_keeps_the_listed_fields_and_the_lifetime_of_its_redirect() {
    let storage = TestOrigin::start(|request| match request.path() {
        "/lost" => Reply::new(403),
        _ => Reply::file(request, "file".into(), "\"1\"")
            .header("age", "999")
            .header("cdn-cache-control", "max-age=9999"),
    })
    .await;
    let rule = r#"{ when = 'http.request.uri.path ne "/plain"', keep_from_redirect = ["x-commit", "cache-control"] }"#;
    let (origin, node) =
        site(&format!("origin.follow_redirects = ['{}']\nrules = [{rule}]", storage.address())).await;
    let url = storage.url();
    origin.answer(move |request| {
        let redirect = Reply::new(302).header("location", &format!("{url}{}", request.path()));
        redirect
            .header("cache-control", &request.path()[1..].replace("lost", "max-age=600"))
            .header("x-commit", "7")
            .header("x-other", "1")
    });
    for (target, is_hit, commit) in [
        ("/max-age=600", true, "7"),
        ("/max-age=0", false, "7"),
        ("/private", false, "7"),
        ("/lost", false, ""),
        ("/plain", true, ""),
    ] {
        get(&node, target, &[("starling-keep-from-redirect", "x-other (checked)")]).await;
        let second = get(&node, target, &[]).await;
        assert_eq!(
            (second.is_hit(), &*second.joined("x-commit"), second.header("x-other")),
            (is_hit, commit, None),
            "{target}"
        );
    }
    assert!(origin.requests().iter().all(|request| request.header("starling-keep-from-redirect").is_none()));
}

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
    node.purge(json!({ "service": "site", "urls": [format!("http://{HOST}/{ann}/v/7/1.ts?a=1")] })).await;
    assert!(!get(&node, &format!("/{bob}/v/7/1.ts?a=1"), &[]).await.is_hit());
}

#[tokio::test(flavor = "multi_thread")]
async fn tiles_and_video_are_stored_without_a_lifetime_and_fetched_without_cookies() {
    let tiles = ["/osm/3/4/5@2x.png", "/3/0/0", "/fonts/a/0-255.pbf", "/world.pmtiles"];
    for (preset, targets) in [("tiles", &tiles[..]), ("video", &["/1.m4s?CMCD=bl%3DN", "/film.mp4"])] {
        let (origin, node) = site(&format!("preset = '{preset}'")).await;
        origin.answer(|request| Reply::new(if request.path() == "/3/0/0" { 204 } else { 200 }));
        for target in targets {
            get(&node, &target.replace('N', "1"), &[("cookie", "session=ann")]).await;
            assert!(get(&node, &target.replace('N', "2"), &[]).await.is_hit(), "{target}");
        }
        assert!(origin.requests().iter().all(|request| request.header("cookie").is_none()));
    }
}
