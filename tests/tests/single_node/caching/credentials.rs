//! Responses that may depend on who asks.

use starling_tests::Reply;

use super::{get_with, site_with};

#[tokio::test]
async fn a_response_that_changes_a_cookie_of_its_key_is_not_stored() {
    for (keys, vary) in [("key.cookies = ['group']", "accept"), ("", "cookie")] {
        let (origin, node) = site_with(keys, |_| Reply::new(500)).await;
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
