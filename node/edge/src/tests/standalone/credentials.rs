//! Responses that may depend on who asks.

use starling_proto::purge::Mode;
use starling_tests::{Received, Reply};

use super::node::{get, get_with, site, site_with};

#[tokio::test(start_paused = true)]
async fn a_response_that_changes_a_cookie_of_its_key_is_not_stored() {
    for (keys, vary) in [("key.cookies = ['group']", "accept"), ("", "cookie")] {
        let (origin, node) =
            site_with(&format!("policy.shared = 'stated'\n{keys}"), |_| Reply::new(500)).await;
        let cases = [
            ("sid=1", "group=trade; Path=/", false),
            ("group=retail", "group=trade", false),
            ("group=trade", "group=trade; Max-Age=0", false),
            ("group=trade", "group=trade; Max-Age=60", true),
            ("sid=1", "group=deleted; expires=Thu, 01-Jan-1970 00:00:01 GMT", true),
            ("sid=1", "sid=2", vary != "cookie"),
        ];
        for (index, (sent, set, is_stored)) in cases.into_iter().enumerate() {
            origin.answer(move |_| {
                Reply::new(200)
                    .header("cache-control", "s-maxage=600")
                    .header("vary", vary)
                    .header("set-cookie", set)
            });
            let ask = async || get_with(&node, &format!("/{index}"), &[("cookie", sent)]).await;
            assert_eq!(ask().await.header("set-cookie"), Some(set));
            assert_eq!(ask().await.is_hit(), is_stored, "{vary}: {sent}, then {set}");
        }
    }
}

/// A file as nginx sends it.
fn file(request: &Received, body: &str) -> Reply {
    let tag = format!("{body:?}");
    let is_known = request.header("if-none-match") == Some(&tag);
    let reply = if is_known { Reply::new(304) } else { Reply::new(200).body(body.to_owned()) };
    reply
        .header("etag", &tag)
        .header("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")
        .header("content-type", "image/jpeg")
}

#[tokio::test(start_paused = true)]
async fn a_file_behind_credentials_reaches_nobody_else() {
    let (origin, node) = site(|request| match request.header("cookie").or(request.header("x-api-key")) {
        Some(user) => file(request, user),
        None if request.target.contains("avatar") => file(request, "guest"),
        None => Reply::new(403),
    })
    .await;
    for (target, name) in [("/a", "cookie"), ("/b", "x-api-key"), ("/avatar", "cookie")] {
        for user in ["s=alice", "s=bob", "s=alice", "s=carol"] {
            assert_eq!(get_with(&node, target, &[(name, user)]).await.text(), user);
        }
        assert_eq!(origin.count(target), 5, "one confirmation is tried");
    }
    get(&node, "/a").await.expect_status(403);
    origin.answer(|_| Reply::drop_connection());
    get(&node, "/b").await.expect_status(502);
}

#[tokio::test(start_paused = true)]
async fn a_file_is_shared_while_the_origin_sends_it_without_credentials() {
    let (origin, node) = site(|request| match request.header("cookie") {
        Some(_) => file(request, "logo"),
        None => file(request, "logo").header("set-cookie", "visitor=new"),
    })
    .await;
    let visit = async || get_with(&node, "/a", &[("cookie", "visitor=1")]).await.expect_status(200);

    for is_hit in [false, false, true] {
        let response = visit().await;
        assert_eq!((response.is_hit(), response.header("set-cookie")), (is_hit, None));
    }
    for (version, total) in [("logo", 3), ("new logo", 4)] {
        origin.answer(move |request| file(request, version));
        node.purge("/a", Mode::Soft).await;
        assert_eq!((&*visit().await.text(), visit().await.is_hit(), origin.total()), (version, true, total));
    }
    origin.answer(|request| request.header("cookie").map_or(Reply::new(403), |_| file(request, "new logo")));
    node.purge("/a", Mode::Soft).await;
    visit().await;
    get(&node, "/a").await.expect_status(403);
}
