//! Origins as people have them: buckets, sockets, backups, redirects to storage, digests.

use starling_tests::{Node, Reply, Request, TestCa, TestOrigin, free_port, send, starling, until};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UnixListener,
};

use super::{get, get_with, service, site, site_with};

#[tokio::test]
async fn a_private_bucket_gives_visitors_its_objects_and_nothing_else() {
    const SECRET: &str = "a-long-secret-of-deploy";
    let store = format!(
        "[[services]]\nname = \"files\"\nhosts = [\"*\"]\nbucket = {{}}\n\
         [[admin.tokens]]\nname = \"deploy\"\ntoken = \"{SECRET}\"\nscopes = [\"upload\"]\n"
    );
    let store = Node::builder().toml(store).start().await;
    let put = Request::new("PUT", "/v1/buckets/files/files/a%20b+c.txt").body("file");
    send(store.admin(), put.header("authorization", &format!("Bearer {SECRET}"))).await.expect_status(200);
    let keys = format!("origin.s3 = {{ access_key_id = \"deploy\", secret_access_key = \"{SECRET}\" }}");
    let node = service(&format!("origins = [\"{}/files\"]\n{keys}", store.admin_url())).await;
    assert_eq!(
        get_with(&node, "/a+b%2Bc.txt?acl", &[("x-amz-x", "1")]).await.expect_status(200).text(),
        "file"
    );
    for request in [
        Request::get("/?list-type=2"),
        Request::get("/x/../a+b%2Bc.txt"),
        Request::new("DELETE", "/a+b%2Bc.txt"),
    ] {
        let line = request.line();
        assert!(node.send(request).await.status >= 400, "{line}");
    }
    get(&node, "/a+b%2Bc.txt").await.expect_status(200);
}

#[tokio::test]
async fn a_private_bucket_is_asked_for_the_object_that_aws_reads_in_a_url() {
    let store = TestOrigin::start(|request| match request.header("authorization") {
        Some(_) => Reply::new(200).body(request.target.clone()),
        None => Reply::new(403),
    })
    .await;
    let start = async |more: &str| {
        service(&format!(
            r#"origins = ["{}/files"]
            origin.s3 = {{ access_key_id = "id", secret_access_key = "secret"{more} }}
            rules = [
                {{ when = 'http.request.uri.path wildcard "/my%20secrets/*"', respond = 451 }},
                {{ when = 'http.request.uri.path wildcard "/paid/*"', signed.keys = [{{ id = "a", key = "sixteen characters" }}] }},
            ]"#,
            store.url()
        ))
        .await
    };
    let (aws, other) = tokio::join!(start(""), start(", plus_is_space = false"));
    for (node, target, key) in [
        (&aws, "/my+file.pdf", "/my%20file.pdf"),
        (&aws, "/c%2b%2B.pdf", "/c%2B%2B.pdf"),
        (&aws, "/a//b.txt?v=1", "/a//b.txt"),
        (&aws, "//b.txt", "//b.txt"),
        (&other, "/my+secrets/a", "/my%2Bsecrets/a"),
    ] {
        assert_eq!(get(node, target).await.expect_status(200).text(), format!("/files{key}"));
    }
    for (target, status) in [
        ("/a?versionId=old", 400),
        ("/a?x&%76ersionId=old", 400),
        ("//", 403),
        ("/a//", 403),
        ("/my+secrets/a", 451),
    ] {
        assert_eq!(get(&aws, target).await.status, status, "{target}");
    }
    let config = aws.dir().join("starling.toml").display().to_string();
    let signed =
        starling_tests::starling(&["sign", "http://a.test/paid/my+file.pdf", "--config", &config]).await;
    let request = Request::get(&signed.stdout.trim().replace("http://a.test", "")).host("a.test");
    assert_eq!(aws.send(request).await.expect_status(200).text(), "/files/paid/my%20file.pdf");
}

#[tokio::test]
async fn an_origin_may_listen_on_a_unix_socket() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("app.sock");
    let listener = UnixListener::bind(&path).expect("it is free");
    let node = service(&format!("origins = [\"unix:{}\"]", path.display())).await;
    let serve = async {
        let mut stream = BufReader::new(listener.accept().await.expect("the node connects").0);
        while stream.read_line(&mut String::new()).await.expect("a line") > 2 {}
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nX-Id : 7\r\nContent-Length: 2\r\n\r\nok")
            .await
            .expect("it is sent");
    };
    let (response, ()) = tokio::join!(get(&node, "/"), serve);
    assert_eq!((&*response.text(), response.header("x-id")), ("ok", Some("7")));
}

#[tokio::test]
async fn a_backup_takes_over_from_an_origin_that_answers_502() {
    let first = TestOrigin::start(|_| Reply::new(502)).await;
    let second = TestOrigin::start(|_| Reply::new(200)).await;
    let origins =
        format!("origins = [{{ url = {:?} }}, {{ url = {:?}, priority = 1 }}]", first.url(), second.url());
    let node =
        service(&format!("{origins}\norigin.breaker_failures = 3\norigin.breaker_open_ms = \"1h\"")).await;
    node.send(Request::new("POST", "/pay").body("once")).await.expect_status(502);
    for number in 0..30 {
        get(&node, &format!("/{number}")).await.expect_status(200);
    }
    assert_eq!((first.total(), second.count("/pay")), (3, 0));
    // The last origin's own page reaches visitors, however often it fails.
    second.answer(|_| Reply::new(503).body("maintenance"));
    for _ in 0..10 {
        assert_eq!(get(&node, "/").await.text(), "maintenance");
    }
}

#[tokio::test]
async fn redirects_are_followed_to_listed_hosts_without_credentials() {
    let storage = TestOrigin::start(|_| Reply::cacheable("file")).await;
    let (url, keys) = (storage.url(), format!("origin.follow_redirects = [\"{}\"]", storage.address()));
    let (_origin, node) = site_with(&keys, move |request| match request.path() {
        "/elsewhere" => Reply::new(302).header("location", "http://other.example/"),
        "/mine" => {
            Reply::new(307).header("location", &format!("{url}/blob")).header("cache-control", "private")
        }
        _ => Reply::new(307).header("location", &format!("{url}/blob?signature=1")),
    })
    .await;
    for (target, is_shared) in [("/public", true), ("/mine", false)] {
        for _ in 0..2 {
            assert_eq!(get_with(&node, target, &[("cookie", "a=1")]).await.expect_status(200).text(), "file");
        }
        assert_eq!(get(&node, target).await.is_hit(), is_shared, "{target}");
    }
    assert!(storage.requests().iter().all(|request| request.header("cookie").is_none()));
    get(&node, "/elsewhere").await.expect_status(302);
}

#[tokio::test]
async fn visitors_stay_on_the_public_name() {
    let (_origin, node) = site_with("origin.host_header = \"app.internal\"", |_| {
        Reply::new(301)
            .header("location", "http://app.internal/docs/")
            .header("set-cookie", "a=1; Domain=app.internal")
    })
    .await;
    let moved = get(&node, "/docs").await;
    assert_eq!((moved.header("location"), moved.header("set-cookie")), (Some("/docs/"), Some("a=1")));
}

#[tokio::test]
async fn a_body_that_differs_from_its_digest_is_neither_completed_nor_stored() {
    // The example of RFC 9530 section 2.
    const BODY: &str = "{\"hello\": \"world\"}\n";
    const DIGEST: &str = "sha-256=:RK/0qy18MlBSVnWgjwz6lZEWjP/lF5HF9bvEF8FabDg=:";
    let (origin, node) = site(|request| {
        let name = if request.target.contains("repr") { "repr-digest" } else { "content-digest" };
        let body = if request.target.contains("wrong") { BODY.replace('w', "W") } else { BODY.to_owned() };
        let reply = Reply::cacheable(body).header(name, DIGEST);
        if request.target.contains("chunked") { reply.chunked() } else { reply }
    })
    .await;
    for target in ["/content", "/repr", "/chunked"] {
        assert_eq!(get(&node, target).await.text(), BODY);
        assert!(get(&node, target).await.is_hit(), "{target}");
        let wrong = format!("{target}-wrong");
        for _ in 0..2 {
            let response = node.try_send(Request::get(&wrong)).await;
            assert!(!response.is_ok_and(|response| response.status == 200), "{wrong}");
        }
        assert!(origin.count(&wrong) >= 2, "{wrong}");
    }
}

#[tokio::test]
async fn a_warm_connection_replaces_one_that_has_expired() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let keys = "origin = { warm_connections = 1, connection_age_max_ms = 1900 }";
    let service =
        format!("[[services]]\nname = \"a\"\nhosts = [\"*\"]\norigins = [{:?}]\n{keys}", origin.url());
    let node = Node::builder().toml(service).start().await;
    let count = async |name| node.metrics().await.get(name, &[]).expect("it is exported");
    let mut number = 0;
    starling_tests::until("a miss finds a connection that no request has opened", async || {
        node.get(&format!("/first/{number}")).await.expect_status(200);
        let connects = count("starling_origin_connects_total").await;
        starling_tests::until("the node connects by itself", async || {
            (count("starling_origin_connects_total").await > connects).then_some(()).ok_or_else(String::new)
        })
        .await;
        let (reuses, target) = (count("starling_origin_reuses_total").await, format!("/second/{number}"));
        node.get(&target).await.expect_status(200);
        number += 1;
        let requests = origin.requests();
        let is_first_on_it =
            requests[requests.len() - 2].connection != requests[requests.len() - 1].connection;
        (is_first_on_it && count("starling_origin_reuses_total").await > reuses)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
}

#[tokio::test]
async fn a_bucket_gets_the_token_of_a_renewed_file_and_few_fields_of_the_visitor() {
    let store = TestOrigin::start(|_| Reply::new(200)).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let renew = |token: &str| {
        let keys = "aws_access_key_id = id\naws_secret_access_key = secret";
        std::fs::write(&file, format!("[other]\n{keys}\n[default]\n{keys}\naws_session_token = {token}\n"))
            .unwrap();
    };
    renew("first");
    let node =
        service(&format!("origins = ['{}/files']\norigin.s3.credentials_file = {file:?}", store.url())).await;
    for token in ["first", "the-second"] {
        renew(token);
        get_with(&node, "/a", &[("cookie", "a=1"), ("origin", "https://a.test")]).await.expect_status(200);
        let asked = store.last("/files/a").unwrap();
        assert!(asked.joined("authorization").contains(";x-amz-security-token,"));
        let fields =
            ["x-amz-security-token", "origin", "cookie", "x-forwarded-host"].map(|name| asked.header(name));
        assert_eq!(fields, [Some(token), Some("https://a.test"), None, None]);
    }
}

#[tokio::test]
async fn a_blob_that_differs_from_the_hash_in_its_url_is_not_stored() {
    const BLOB: &str = "/v2/a/blobs/sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let (origin, node) = site_with("preset = 'registry'", |_| Reply::cacheable("abd")).await;
    let wrong = node.try_send(Request::get(BLOB).host(super::HOST)).await;
    assert!(!wrong.is_ok_and(|response| response.status == 200));
    origin.answer(|_| Reply::cacheable("abc"));
    assert_eq!(get(&node, BLOB).await.text(), "abc");
}

#[tokio::test]
async fn two_cookie_lines_reach_the_origin_as_one() {
    let (_origin, node) =
        site(|request| Reply::new(200).body(request.header("cookie").unwrap().to_owned())).await;
    assert_eq!(get_with(&node, "/", &[("cookie", "a=1"), ("cookie", "b=2")]).await.text(), "a=1; b=2");
}

#[tokio::test]
async fn why_names_a_node_that_is_its_own_origin() {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], free_port()));
    let node = Node::builder().http(address).origin(format!("http://{address}")).start().await;
    get(&node, "/").await.expect_status(508);
    let why = starling(&["why", &format!("http://{}/", super::HOST), "--admin", &node.admin_url()]).await;
    assert!(why.stdout.contains("this CDN itself"), "{why:?}");
}

#[tokio::test]
async fn a_ca_as_text_is_trusted_and_a_renewed_certificate_is_taken_up() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (TestCa::new(), TestCa::new());
    let files = old.issue(dir.path(), "origin", &[super::HOST]);
    let origin = TestOrigin::start(|_| Reply::new(200)).await;
    let secure = Node::builder().origin(origin.url()).certificate(&files).start().await;
    let node =
        service(&format!("origins = ['https://{}']\norigin.ca = {:?}", secure.https(), old.pem())).await;
    get(&node, "/").await.expect_status(200);

    new.issue(dir.path(), "origin", &[super::HOST]);
    let connect = async || {
        new.connect(secure.https(), super::HOST, &["http/1.0"]).await.map_err(|error| error.to_string())
    };
    assert_eq!(until("the new certificate is shown", connect).await.1.as_deref(), Some("http/1.0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_changes_something_is_never_sent_twice() {
    let (origin, node) = site(|_| Reply::cacheable("x")).await;
    // Retries happen when a pooled connection closes during the next request.
    get(&node, "/warm").await;
    origin.answer(|_| Reply::drop_connection());
    let post = Request::new("POST", "/buy").body("one");
    let response = node.send(post).await;
    assert!(matches!(response.status, 502 | 504), "{}", response.status);
    assert_eq!(origin.count("/buy"), 1);
}
