//! What rules do to a response before it is stored, and with whom they share it.

use starling_tests::{Received, Reply, TestOrigin};

use super::{
    assert_has,
    client::request,
    definition::services,
    echo,
    node::{get, get_with, site_with},
};
use crate::tests::{fixture::TestMesh, origin::Page};

const ANN: (&str, &str) = ("authorization", "Bearer member-ann");
const BOB: (&str, &str) = ("authorization", "Bearer member-bob");

fn for_members(request: &Received) -> Reply {
    match request.joined("authorization").starts_with("Bearer member") {
        true => Reply::file(request, "secret".into(), "\"1\"").header("vary", "Authorization"),
        false => Reply::new(401).body("who are you?"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_is_shared_with_everybody_only_where_all_readings_match() {
    let (origin, node) = site_with(
        r#"rules = [{ when = 'http.request.uri.path wildcard "/open/*"', shared = "everybody" }]"#,
        for_members,
    )
    .await;
    for (target, is_shared) in [("/open/a", true), ("/closed", false), ("/open/..%2fclosed", false)] {
        get_with(&node, target, &[("starling-authorization", ANN.1)]).await.expect_status(401);
        get_with(&node, target, &[ANN]).await.expect_status(200);
        assert_eq!(get_with(&node, target, &[BOB]).await.is_hit(), is_shared, "{target}");
        assert_eq!(get(&node, target).await.status == 200, is_shared, "{target}");
    }
    assert!(origin.requests().iter().all(|request| request.header("starling-authorization").is_none()));
}

#[tokio::test(start_paused = true)]
async fn a_checked_response_reaches_only_whom_the_origin_admits_to_it() {
    let keys = "rules = [{ skip_protection = true }, { shared = 'checked' }, { shared = 'everybody', bypass = false }]";
    let (origin, node) = site_with(keys, for_members).await;
    get_with(&node, "/a", &[ANN]).await.expect_status(200);
    let hit = get_with(&node, "/a", &[BOB, ("range", "bytes=0-2")]).await;
    assert!(hit.is_hit() && hit.text() == "sec" && hit.joined("cache-control").contains("private"));
    assert_eq!(Vec::from_iter(origin.requests().into_iter().map(|one| one.method)), ["HEAD", "GET", "HEAD"]);
    for field in
        [("authorization", "Bearer eve"), ("if-none-match", "\"1\""), ("starling-note", "kchecked.tag=\"1\"")]
    {
        assert_eq!(get_with(&node, "/a", &[field]).await.text(), "who are you?");
        node.send(request("HEAD", "/a", &[field])).await.expect_status(401);
    }
    let explained = node.edge.explain(request("GET", "/a", &[]).into_head()).expect("a service has the host");
    assert_has(&explained.checks.join("\n"), &["access at the origin"]);

    let others: [fn(&Received) -> Reply; 4] = [
        |_| Reply::cacheable("log in"),
        |_| Reply::cacheable("log in").header("etag", "\"login\""),
        |_| Reply::new(403).header("etag", "\"1\""),
        |_| Reply::drop_connection(),
    ];
    for answer in others {
        origin.answer(answer);
        assert_ne!(get_with(&node, "/a", &[ANN]).await.text(), "secret");
    }
}

#[tokio::test(start_paused = true)]
async fn a_version_that_appears_after_the_check_is_not_stored_for_the_checked_one() {
    let (origin, node) = site_with("rules = [{ shared = 'checked' }]", |request| match &*request.method {
        "HEAD" => for_members(request),
        _ => Reply::file(request, "next".into(), "\"2\""),
    })
    .await;
    assert_eq!(get_with(&node, "/a", &[ANN]).await.text(), "next");
    origin.answer(for_members);
    assert_eq!(get_with(&node, "/a", &[BOB]).await.text(), "secret");
}

#[tokio::test(start_paused = true)]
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
        site_with(&format!("origin.follow_redirects = ['{}']\nrules = [{rule}]", storage.address()), echo)
            .await;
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
        get_with(&node, target, &[("starling-keep-from-redirect", "x-other (checked)")]).await;
        let second = get(&node, target).await;
        assert_eq!(
            (second.is_hit(), &*second.joined("x-commit"), second.header("x-other")),
            (is_hit, commit, None),
            "{target}"
        );
    }
    assert!(origin.requests().iter().all(|request| request.header("starling-keep-from-redirect").is_none()));
}

#[tokio::test(start_paused = true)]
async fn tiles_and_video_are_stored_without_a_lifetime_and_only_video_passes_cookies_on() {
    let tiles = ["/osm/3/4/5@2x.png", "/3/0/0", "/fonts/a/0-255.pbf", "/world.pmtiles"];
    for (preset, targets) in [("tiles", &tiles[..]), ("video", &["/1.m4s?CMCD=bl%3DN", "/film.mp4"])] {
        let (origin, node) = site_with(&format!("preset = '{preset}'"), echo).await;
        origin.answer(|request| Reply::new(if request.path() == "/3/0/0" { 204 } else { 200 }));
        for target in targets {
            get_with(&node, &target.replace('N', "1"), &[("cookie", "session=ann")]).await;
            // The second visitor makes the node confirm the preset's guess.
            get(&node, &target.replace('N', "2")).await;
            assert!(get(&node, &target.replace('N', "3")).await.is_hit(), "{target}");
        }
        let has_cookie = origin.requests().iter().any(|request| request.header("cookie").is_some());
        assert_eq!(has_cookie, preset == "video");
    }
}

#[tokio::test(start_paused = true)]
async fn no_other_name_of_a_checked_path_is_shared_with_everybody() {
    let keys = r#"rules = [
        { shared = "everybody" },
        { when = 'has_key(http.request.headers, "x-last")', last = true },
        { when = 'starts_with(http.request.uri.path, "/@corp/")', shared = "checked" },
        { when = 'http.request.uri.path eq "/alias"', rewrite = "/@corp/a" },
    ]"#;
    let (_origin, node) = site_with(keys, for_members).await;
    for (target, name) in
        [("/@corp%2fa", "dnt"), ("//@corp/a", "dnt"), ("/alias", "dnt"), ("/@corp/a", "x-last")]
    {
        get_with(&node, target, &[ANN, (name, "1")]).await.expect_status(200);
        assert_eq!(get_with(&node, target, &[(name, "1")]).await.status, 401, "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_stranger_is_not_shared() {
    let (_origin, node) =
        site_with("rules = [{ shared = 'everybody' }]", |request| match request.header("authorization") {
            Some(_) => for_members(request),
            None => Reply::new(request.path()[1..].parse().unwrap()).header("cache-control", "max-age=600"),
        })
        .await;
    for target in ["/404", "/302"] {
        get(&node, target).await;
        get_with(&node, target, &[ANN]).await.expect_status(200);
        assert!(get_with(&node, target, &[BOB]).await.is_hit());
    }
}

#[tokio::test(start_paused = true)]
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
        let (origin, node) = site_with(
            &format!("preset = '{preset}'\norigin.follow_redirects = ['{}']", storage.address()),
            echo,
        )
        .await;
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
                get_with(&node, &target, &[ANN, ("if-modified-since", DATE)]).await;
                get_with(&node, &target, &[ANN, ("range", "bytes=1-2")]).await;
                assert_eq!(get_with(&node, &target, &[ANN]).await.text(), "secret", "{target}");
                let (before, hit) = (bodies(), get_with(&node, &target, &[BOB]).await);
                assert_eq!(
                    (hit.is_hit(), hit.text() == "secret", bodies()),
                    (true, true, before),
                    "{target} {digest}"
                );
                get(&node, &target).await.expect_status(401);
                assert_eq!(get_with(&node, &target, &[("cookie", "a=b")]).await.text(), "log in");
            }
        }
        let head = node.send(request("HEAD", &format!("/v2/redirects/signed/{end}"), &[ANN])).await;
        assert!(head.status == 200 && head.joined("content-length") == "6");
    }
}

#[tokio::test(start_paused = true)]
async fn a_python_index_has_links_in_its_json_and_files_anywhere() {
    let (_origin, node) = site_with("preset = 'pypi'", |_| {
        Reply::new(200)
            .header("content-type", "application/json")
            .body("https://files.pythonhosted.org/packages/a")
    })
    .await;
    assert_eq!(get(&node, "/pypi/a/json").await.text(), "/packages/a");
    for target in ["/files/a.whl", "/a.tar.gz"] {
        get(&node, target).await;
        assert!(get(&node, target).await.is_hit(), "{target}");
    }
}

#[tokio::test]
async fn a_peer_with_other_replacements_does_not_answer_for_the_rule() {
    let world = TestMesh::new(2).await;
    for (edge, with) in world.edges.iter().zip(["new", "old"]) {
        let rule = format!("rules = [{{ replace = [{{ text = 'x', with = '{with}' }}] }}]");
        edge.replace_services(services("shop", &world.origin.url, &rule));
    }
    for number in 0..20 {
        let path = format!("/{number}");
        world.origin.put(&path, Page::new("x").with("content-type", "text/plain"));
        assert_eq!(world.get(0, &path).await.whole(), "new");
    }
    assert!(!world.net.peer_requests(1).is_empty(), "the peer owns some of them");
    world.close().await;
}
