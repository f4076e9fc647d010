//! A rule takes back the actions of earlier ones.

use super::*;

const OWN: &str = r#"when = 'starts_with(http.request.uri.path, "/own/")'"#;

/// The first response may only show that its key can be stored.
async fn becomes_hit(node: &Node, target: &str) -> bool {
    for _ in 0..2 {
        get(node, target, &[]).await;
    }
    get(node, target, &[]).await.is_hit()
}

#[tokio::test(flavor = "multi_thread")]
async fn other_lists_other_actions_and_answers_keep_their_headers() {
    let (_origin, node) = site(&format!(
        r#"response_headers = [{{ add = "x-by", value = "service" }}]
        rules = [
            {{ response_headers = [{{ add = "x-by", value = "rule" }}], browser_ttl = "7s" }},
            {{ when = 'http.request.uri.path eq "/own/no"', respond = 403, response_headers = [{{ set = "x-by", value = "answer" }}] }},
            {{ {OWN}, unset = ["response_headers"] }},
        ]"#
    )).await;
    let response = get(&node, "/own/a", &[]).await;
    assert_eq!([response.joined("x-by"), response.joined("cache-control")], ["service", "max-age=7"]);
    assert_eq!(get(&node, "/own/no", &[]).await.joined("x-by"), "answer");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ambiguous_path_is_not_cached() {
    for (action, value) in [("ttl", "'1h'"), ("ttl", "0"), ("store", "false")] {
        let (_origin, node) =
            site(&format!("rules = [{{ {action} = {value} }}, {{ {OWN}, unset = ['{action}'] }}]")).await;
        assert!(becomes_hit(&node, "/own/a").await, "{action} = {value}");
        assert!(!becomes_hit(&node, "/own/..%2fa").await, "{action} = {value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_finds_the_url_with_the_parameters_that_are_in_the_key_again() {
    let (_origin, node) =
        site("rules = [{ query_deny = ['a'] }, { unset = ['query_deny'], query_deny = ['b'] }]").await;
    assert!(becomes_hit(&node, "/?a=1&b=1").await);
    assert!(!get(&node, "/?a=2&b=1", &[]).await.is_hit());
    command(&node, &["purge", &format!("http://{HOST}/?a=1&b=2")]).await;
    assert!(!get(&node, "/?a=1&b=1", &[]).await.is_hit());
}
