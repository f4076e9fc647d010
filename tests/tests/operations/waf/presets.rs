//! The ordinary use of applications: what their presets admit, and what is suggested for a small site.

use serde_json::json;

use super::*;

const BLOCKS: &str = "<!-- wp:paragraph --><p>We bake bread.</p><!-- /wp:paragraph -->";

fn save(target: &str, body: serde_json::Value) -> Request {
    Request::new("POST", target).host(HOST).header("content-type", "application/json").body(body.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preset_admits_the_texts_of_its_own_editor_and_nothing_else() {
    let (origin, names) = (origin().await, ["wordpress", "drupal", "nextjs"]);
    let service = |name: &str| {
        let file = file(&origin, &format!("rules = '{CRS}'\nmode = 'block'")).replace(HOST, name);
        file.replace("'site'", &format!("'{name}'\npreset = '{name}'"))
    };
    let node = Node::builder().toml(names.map(service).concat()).start().await;
    let article = json!({ "title": "Python is fun", "excerpt": BLOCKS, "content": format!("{BLOCKS}\nGET /a HTTP/1.1\n") });
    let malformed = |target: &str| {
        Request::new("POST", target).header("content-type", "multipart/form-data; boundary=a").body("--a\nb")
    };
    for (request, admitted_by) in [
        (save("/wp-json/wp/v2/posts/6?_locale=user", article.clone()), "wordpress"),
        (save("/blog/wp-json/wp/v2/pages/7/autosaves", article.clone()), "wordpress"),
        (save("/index.php?rest_route=%2Fwp%2Fv2%2Fposts%2F6", article.clone()), "wordpress"),
        (save("/wp-json/wp/v2/blocks", article.clone()), "wordpress"),
        (save("/wp-json/wp/v2/templates/theme//home", article.clone()), "wordpress"),
        (post("/wp-admin/post.php", &format!("action=editpost&content={MARKUP}")), "wordpress"),
        (post("/wp-login.php", &format!("log=ann&pwd={INJECTION}")), "wordpress"),
        (post("/node/7/edit", &format!("body[0][value]={MARKUP}")), "drupal"),
        (post("/user/login", &format!("name=ann&pass={INJECTION}")), "drupal"),
        (save("/wp-json/wp/v2/posts/6", json!({ "content": BLOCKS, "slug": "1' or '1'='1" })), ""),
        (save("/wp-json/wp/v2/comments", json!({ "content": "<script>alert(1)</script>" })), ""),
        (post("/wp-comments-post.php", &format!("comment={INJECTION}")), ""),
        (post("/wp-comments-post.php/wp-json/wp/v2/posts", &format!("comment={MARKUP}")), ""),
        (post("/comment/reply/node/7/comment", &format!("comment_body[0][value]={MARKUP}")), ""),
        (malformed("/wp-comments-post.php/wp-json/wp/v2/media"), ""),
        (malformed("/index.php?rest_route=/wp/v2/media"), ""),
    ] {
        for name in names {
            let status = node.send(request.clone().host(name)).await.status;
            assert_eq!(status, if name == admitted_by { 200 } else { 403 }, "{name}: {request:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suggestions_for_a_lone_author_free_the_next_post_and_no_attack() {
    let origin = origin().await;
    let waf = format!(
        "rules = '{CRS}'\nmode = 'block'\n[[services.rules]]\nwhen = 'ip.src in {{192.0.2.0/24}}'\nwaf = 'detect'"
    );
    let builder = Node::builder().args(&["--set", "node.trusted_proxies=127.0.0.1"]);
    let node = builder.toml(file(&origin, &waf)).start().await;
    let send_as = async |user: usize, request: Request| {
        for request in [get("/edit"), request] {
            let request = request.header("x-forwarded-for", &format!("192.0.2.{user}"));
            node.send(request.header("cookie", "id=1")).await.expect_status(200);
        }
    };
    let publish = |id: u32| save(&format!("/api/posts/{id}"), json!({ "content": BLOCKS }));
    let attack = || post("/comments/1", &format!("text={INJECTION}"));
    for _ in 0..3 {
        send_as(1, publish(6)).await;
    }
    send_as(1, attack()).await;
    for user in 2..5 {
        let chunk = Request::new("PUT", &format!("/dav/uploads/user{user}/77/1")).host(HOST);
        send_as(user, chunk.header("content-type", "application/octet-stream").body("bytes")).await;
    }
    node.send(publish(7)).await.expect_status(403);

    assert!(!command(&node, &["waf", "suggest", "--clients", "3"]).await.contains("/api/"));
    let suggested = command(&node, &["waf", "suggest", "--apply"]).await;
    for words in [
        "only 192.0.2.1 has these matches",
        "path = \"/api/posts/*\"",
        "3 left: rule 920420 refuses the content-type of requests for /dav/uploads/*; this needs a written exclusion",
    ] {
        assert!(suggested.contains(words), "{words}: {suggested}");
    }
    node.send(publish(7)).await.expect_status(200);
    node.send(attack()).await.expect_status(403);
}
