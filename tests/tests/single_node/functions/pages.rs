//! The cache in front of a function.

use starling_tests::Latch;

use super::*;

const CACHE: [&str; 2] = ["--var", "STARLING_CACHE=true"];
/// No two pages are equal. The query has their fields.
const PAGE: &str = r#"
    if (path === "/throw") throw new Error("broken");
    const page = [env.NAME, url.search, request.headers.get("x-forwarded-host"), crypto.randomUUID()];
    return new Response(page.join(" "), { headers: [...url.searchParams] });"#;
const PUBLIC: &str = "/?cache-control=public,max-age=600";

async fn text(node: &Node, target: &str, (name, value): (&str, &str)) -> String {
    node.send(Request::get(target).host(HOST).header(name, value)).await.expect_status(200).text()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_page_that_says_so_is_shared_and_only_within_its_version() {
    let origin = TestOrigin::start(echo).await;
    let keys = r#"rules = [{ ttl = "1h" }, { query_deny = ["utm"] }, { when = 'http.cookie eq "staff"', bypass = true }]"#;
    let node = builder(&origin, keys).start().await;
    let is_shared = async |target: &str| {
        text(&node, target, ("cookie", "user=a")).await == text(&node, target, ("cookie", "user=b")).await
    };
    set(&node, PAGE, &[]).await;
    assert!(!is_shared(PUBLIC).await);
    set(&node, PAGE, &CACHE).await;
    for target in ["/?cache-control=s-maxage=600", "/?cdn-cache-control=max-age=600"] {
        assert!(is_shared(target).await, "{target}");
    }
    for control in
        ["", "max-age=600", "private,s-maxage=600", "public&vary=cookie", "public&vary=cf-connecting-ip"]
    {
        assert!(!is_shared(&format!("/?cache-control={control}")).await, "{control}");
    }
    fails(&node, "/throw", "function-exception").await;
    assert_eq!(printed(&node, "broken").await["reason"], "render");

    // What the key lacks gets into no stored page.
    let tracked = format!("{PUBLIC}&utm=1");
    assert!(get(&node, &tracked).await.text().contains("utm"));
    let first = text(&node, &tracked, ("x-forwarded-host", "elsewhere")).await;
    assert!(!first.contains("utm") && !first.contains("elsewhere"), "{first}");
    assert_eq!(get(&node, PUBLIC).await.text(), first);
    assert_ne!(text(&node, PUBLIC, ("cookie", "staff")).await, first);

    succeed(&node, &["set", "main", "--var", "NAME=second"]).await;
    assert!(get(&node, PUBLIC).await.text().starts_with("second"));
    succeed(&node, &["rollback", "main"]).await;
    assert_eq!(get(&node, PUBLIC).await.text(), first);
    node.send(Request::new("POST", PUBLIC).host(HOST).body("form")).await.expect_status(200);
    assert_ne!(get(&node, PUBLIC).await.text(), first);
    assert_eq!(origin.count("/"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_admits_visitors_to_a_public_file_of_the_origin_judges_each_of_them() {
    let origin =
        TestOrigin::start(|_| Reply::new(200).header("cache-control", "public, max-age=600").body("file"))
            .await;
    let node = builder(&origin, "").start().await;
    set(
        &node,
        "return request.headers.has('key') ? fetch(request) : new Response('', { status: 403 });",
        &CACHE,
    )
    .await;
    for _ in 0..3 {
        assert_eq!(text(&node, "/a", ("key", "1")).await, "file");
        get(&node, "/a").await.expect_status(403);
    }
    assert_eq!(origin.count("/a"), 2, "one fetch and its confirmation");
}

#[tokio::test(flavor = "multi_thread")]
async fn guarded_content_that_is_fetched_after_a_public_head_reaches_no_other_visitor() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |_| Reply::cacheable("secret").head_waits_at(&held)).await;
    let keys = r#"rules = [{ when = 'http.request.uri.path eq "/staff" and not http.cookie eq "staff"', respond = 403 }]"#;
    let node = builder(&origin, keys).start().await;
    let script = r#"
        const { readable, writable } = new TransformStream();
        ctx.waitUntil(fetch(new URL("/staff", url)).then((part) => part.body.pipeTo(writable)));
        return new Response(readable, { headers: { "cache-control": "public, max-age=600" } });"#;
    set(&node, script, &CACHE).await;
    let mut staff = node.connect().await;
    let head = staff.begin(&Request::get("/").host(HOST).header("cookie", "staff")).await.unwrap();
    latch.open();
    assert!(staff.read_body("GET", &head, |_| {}).await.is_err());
    assert!(!get(&node, "/").await.text().contains("secret"));
}
