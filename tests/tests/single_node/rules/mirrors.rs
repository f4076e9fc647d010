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
        [("authorization", "Bearer eve"), ("if-none-match", "\"1\""), ("starling-note", "kchecked.tag=\"1\"")]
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
        "/max-age=700" => Reply::new(200).header("cache-control", "private"),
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
        ("/max-age=700", false, "7"),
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

#[tokio::test(flavor = "multi_thread")]
async fn tiles_and_video_are_stored_without_a_lifetime_and_only_video_passes_cookies_on() {
    let tiles = ["/osm/3/4/5@2x.png", "/3/0/0", "/fonts/a/0-255.pbf", "/world.pmtiles"];
    for (preset, targets) in [("tiles", &tiles[..]), ("video", &["/1.m4s?CMCD=bl%3DN", "/film.mp4"])] {
        let (origin, node) = site(&format!("preset = '{preset}'")).await;
        origin.answer(|request| Reply::new(if request.path() == "/3/0/0" { 204 } else { 200 }));
        for target in targets {
            get(&node, &target.replace('N', "1"), &[("cookie", "session=ann")]).await;
            // The second visitor makes the node confirm the preset's guess.
            get(&node, &target.replace('N', "2"), &[]).await;
            assert!(get(&node, &target.replace('N', "3"), &[]).await.is_hit(), "{target}");
        }
        let has_cookie = origin.requests().iter().any(|request| request.header("cookie").is_some());
        assert_eq!(has_cookie, preset == "video");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_name_of_a_checked_path_is_shared_with_everybody() {
    let keys = r#"rules = [
        { shared = "everybody" },
        { when = 'has_key(http.request.headers, "x-last")', last = true },
        { when = 'starts_with(http.request.uri.path, "/@corp/")', shared = "checked" },
        { when = 'http.request.uri.path eq "/alias"', rewrite = "/@corp/a" },
    ]"#;
    let (origin, node) = site(keys).await;
    origin.answer(for_members);
    for (target, name) in
        [("/@corp%2fa", "dnt"), ("//@corp/a", "dnt"), ("/alias", "dnt"), ("/@corp/a", "x-last")]
    {
        get(&node, target, &[ANN, (name, "1")]).await.expect_status(200);
        assert_eq!(get(&node, target, &[(name, "1")]).await.status, 401, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_refusal_of_a_stranger_is_not_shared() {
    let (origin, node) = site("rules = [{ shared = 'everybody' }]").await;
    origin.answer(|request| match request.header("authorization") {
        Some(_) => for_members(request),
        None => Reply::new(request.path()[1..].parse().unwrap()).header("cache-control", "max-age=600"),
    });
    for target in ["/404", "/302"] {
        get(&node, target, &[]).await;
        get(&node, target, &[ANN]).await.expect_status(200);
        assert!(get(&node, target, &[BOB]).await.is_hit());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn registries_and_hubs_are_cached_however_they_and_their_storage_answer_head() {
    const DATE: &str = "Mon, 01 Jan 2024 00:00:00 GMT";
    let storage = TestOrigin::start(|request| match request.path() {
        path if path.contains("signed") && request.method == "HEAD" => Reply::new(403),
        _ if request.header("if-modified-since").is_some() => Reply::new(304),
        path if path.contains("plain") => Reply::new(200).header("last-modified", DATE).body("secret"),
        _ => Reply::file(request, "secret".into(), "\"stored\""),
    })
    .await;
    for (preset, end, digest) in [
        ("registry", "blobs/sha256:ab", "docker-content-digest"),
        ("registry", "blobs/sha256:ab", "x-other"),
        ("huggingface", "resolve/main/a", "x-linked-etag"),
        ("huggingface", "resolve/refs%2Fpr%2F1/a", "x-other"),
    ] {
        let (origin, node) =
            site(&format!("preset = '{preset}'\norigin.follow_redirects = ['{}']", storage.address())).await;
        let url = storage.url();
        origin.answer(move |request| match (&*request.method, request.path().split('/').nth(2).unwrap()) {
            ("HEAD", "drops") => Reply::drop_connection(),
            ("HEAD", status @ ("401" | "405" | "501")) => Reply::new(status.parse().unwrap()),
            _ if request.header("cookie").is_some() => {
                Reply::new(200).header("content-type", "text/html").body("log in")
            }
            _ if request.header("authorization").is_none() => Reply::new(401),
            ("HEAD", "tag") => Reply::new(200).header("etag", "\"own\"").header(digest, "ab").body("secret"),
            ("HEAD", "length") => Reply::new(200).body("secret"),
            ("HEAD", "nothing") => Reply::new(200),
            _ => Reply::new(307).header("location", &format!("{url}{}", request.path())).header(digest, "ab"),
        });
        let bodies = || {
            storage
                .requests()
                .iter()
                .filter(|one| {
                    one.method == "GET"
                        && !(one.path().contains("signed") && one.joined("range") == "bytes=0-0")
                })
                .count()
        };
        for head in ["redirects", "tag", "length", "nothing", "401", "405", "501", "drops"] {
            for kind in ["plain", "tagged", "signed", "signed-plain"] {
                let target = format!("/v2/{head}/{kind}/{end}");
                get(&node, &target, &[ANN, ("if-modified-since", DATE)]).await;
                get(&node, &target, &[ANN, ("range", "bytes=1-2")]).await;
                assert_eq!(get(&node, &target, &[ANN]).await.text(), "secret", "{target}");
                let (before, hit) = (bodies(), get(&node, &target, &[BOB]).await);
                assert_eq!(
                    (hit.is_hit(), hit.text() == "secret", bodies()),
                    (true, true, before),
                    "{target} {digest}"
                );
                get(&node, &target, &[]).await.expect_status(401);
                assert_eq!(get(&node, &target, &[("cookie", "a=b")]).await.text(), "log in");
            }
        }
        let head = node.send(request("HEAD", &format!("/v2/redirects/signed/{end}"), &[ANN])).await;
        assert!(head.status == 200 && head.joined("content-length") == "6");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_python_index_has_links_in_its_json_and_files_anywhere() {
    let (origin, node) = site("preset = 'pypi'").await;
    origin.answer(|_| {
        Reply::new(200)
            .header("content-type", "application/json")
            .body("https://files.pythonhosted.org/packages/a")
    });
    assert_eq!(get(&node, "/pypi/a/json", &[]).await.text(), "/packages/a");
    for target in ["/files/a.whl", "/a.tar.gz"] {
        get(&node, target, &[]).await;
        assert!(get(&node, target, &[]).await.is_hit(), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_other_replacements_does_not_answer_for_the_rule() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x").header("content-type", "text/plain")).await;
    let config = |with| {
        let rule = format!("{{ replace = [{{ text = 'x', with = '{with}' }}] }}");
        format!(
            "[[services]]\nname = 'site'\nhosts = ['*']\norigins = ['{}']\nrules = [{rule}]",
            origin.url()
        )
    };
    let nodes = starling_tests::Mesh::builder().pop("eu", "lon", 2).patient();
    let mesh = nodes.toml_of("lon-1", &config("new")).toml_of("lon-2", &config("old")).start().await;
    mesh.converged().await;
    for number in 0..20 {
        assert_eq!(get(mesh.node("lon-1"), &format!("/{number}"), &[]).await.text(), "new");
    }
}
