//! The published keys of tokens rotate, and outlast their issuer. Rules read the claims of all guards.

use std::time::Duration;

use aws_lc_rs::{
    hmac,
    signature::{Ed25519KeyPair, KeyPair},
};
use base64::prelude::*;
use serde_json::json;
use starling_tests::{Reply, TestOrigin};
use tokio::time::advance;

use super::{
    echo,
    node::{Node, get_with, site_with},
};
use crate::rules::issuers::Needed;

const MINUTE: Duration = Duration::from_secs(60);

fn publish(issuer: &TestOrigin, keys: &[&Ed25519KeyPair]) {
    let jwk = |key: &&Ed25519KeyPair| json!({ "kty": "OKP", "crv": "Ed25519", "x": BASE64_URL_SAFE_NO_PAD.encode(key.public_key()) });
    let document = json!({ "keys": Vec::from_iter(keys.iter().map(jwk)) }).to_string();
    issuer.answer(move |_| Reply::new(200).body(document.clone()));
}

async fn status(node: &Node, key: &Ed25519KeyPair) -> u16 {
    let parts = [json!({ "alg": "EdDSA" }), json!({ "iss": "id", "aud": "api", "exp": 9_999_999_999_u64 })];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let token = format!("Bearer {signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())));
    get_with(node, "/", &[("authorization", &token)]).await.status
}

async fn refresh_after(node: &Node, time: Duration) {
    advance(time).await;
    node.edge.0.node.credentials.issuers.refresh(&Needed::by(&node.edge.current_services())).await;
}

#[tokio::test(start_paused = true)]
async fn keys_come_and_go_with_their_issuers_document_and_stay_while_it_fails() {
    let issuer = TestOrigin::start(|_| Reply::new(404)).await;
    let rules = format!(
        "rules = [{{ jwt = {{ issuer = 'id', audience = 'api', keys_url = '{}/keys' }} }}]",
        issuer.url()
    );
    let (_origin, node) = site_with(&rules, echo).await;
    let [first, second, invented] = [(); 3].map(|()| Ed25519KeyPair::generate().unwrap());
    let fetches = || issuer.requests().len();

    assert_eq!([status(&node, &first).await, status(&node, &first).await], [503, 503]);
    assert_eq!((fetches(), node.edge.issuer_problems().len()), (1, 1));
    publish(&issuer, &[&first]);
    refresh_after(&node, Duration::from_secs(10)).await;
    assert_eq!((status(&node, &first).await, fetches(), node.edge.issuer_problems().len()), (200, 2, 0));

    // Invented keys cost one fetch a minute, and delay a real one by no more.
    for _ in 0..5 {
        assert_eq!((status(&node, &invented).await, fetches()), (401, 3));
    }
    publish(&issuer, &[&first, &second]);
    advance(MINUTE - Duration::from_secs(1)).await;
    assert_eq!((status(&node, &second).await, fetches()), (401, 3));
    advance(Duration::from_secs(1)).await;
    assert_eq!((status(&node, &second).await, fetches()), (200, 4));

    for reply in [Reply::new(404), Reply::new(200).body("<html>"), Reply::new(200).body(r#"{"keys":[]}"#)] {
        issuer.answer(move |_| reply.clone());
        refresh_after(&node, 5 * MINUTE).await;
        assert_eq!((status(&node, &first).await, node.edge.issuer_problems().len()), (200, 1));
    }

    // The node has remembered this token as valid.
    publish(&issuer, &[&second]);
    refresh_after(&node, MINUTE).await;
    assert_eq!([status(&node, &first).await, status(&node, &second).await], [401, 200]);
}

const SECRET: &str = "a secret of thirty-two letters!!";
const NO_ADMIN: &str = r#"'not has_value(http.request.jwt.claims["role"], "admin")'"#;

/// A rule that demands a token in this header.
fn guard(header: &str) -> String {
    format!("{{ jwt = {{ issuer = 'id', audience = 'api', secret = '{SECRET}', header = '{header}' }} }}")
}

fn token_of_role(role: &str) -> String {
    let claims = json!({ "iss": "id", "aud": "api", "exp": 9_999_999_999_u64, "role": role });
    let parts = [json!({ "alg": "HS256" }), claims];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), signed.as_bytes());
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

/// The statuses for a device of this role with an administrator's token, a guest's and a forged one.
async fn statuses_of_users(rules: &[String], device: &str) -> Vec<u16> {
    let (_origin, node) = site_with(&format!("rules = [{}]", rules.join(", ")), echo).await;
    let device = token_of_role(device);
    let mut statuses = Vec::new();
    for user in [token_of_role("admin"), token_of_role("guest"), "forged".to_owned()] {
        statuses.push(get_with(&node, "/", &[("x-device", &device), ("x-user", &user)]).await.status);
    }
    statuses
}

#[tokio::test(start_paused = true)]
async fn a_refusal_before_two_guards_reads_the_claims_of_both() {
    let rules = [format!("{{ when = {NO_ADMIN}, respond = 403 }}"), guard("x-device"), guard("x-user")];
    assert_eq!(statuses_of_users(&rules, "laptop").await, [200, 403, 401]);
}

#[tokio::test(start_paused = true)]
async fn an_exception_before_two_guards_reads_the_claims_of_both() {
    for action in ["last", "skip_protection"] {
        let exception = format!("{{ when = {NO_ADMIN}, {action} = true }}");
        let rules = [exception, guard("x-device"), guard("x-user"), "{ respond = 403 }".to_owned()];
        assert_eq!(statuses_of_users(&rules, "laptop").await, [403, 200, 401], "{action}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_last_between_two_guards_lets_the_claims_of_the_first_skip_the_second() {
    let last = r#"{ when = 'has_value(http.request.jwt.claims["role"], "kiosk")', last = true }"#;
    let rules = [guard("x-device"), last.to_owned(), guard("x-user")];
    assert_eq!(statuses_of_users(&rules, "kiosk").await, [200, 200, 200]);
    assert_eq!(statuses_of_users(&rules, "laptop").await, [200, 200, 401]);
}
