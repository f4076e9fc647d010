//! A rule takes back the actions of earlier ones.

use super::*;

/// The first response may only show that its key can be stored.
async fn becomes_hit(node: &Node, target: &str) -> bool {
    for _ in 0..2 {
        get(node, target, &[]).await;
    }
    get(node, target, &[]).await.is_hit()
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
