//! The refusals that no browser provokes. `node/dashboard/test/people.js` signs in with Chromium's authenticator.

use starling_testbed::authenticator::{Authenticator, USER_PRESENT, USER_VERIFIED};

use super::*;

const HOST: &str = "cdn.test";
const ORIGIN: &str = "https://cdn.test";

/// The passkey of the fixture. Like a synced one, it does not count.
fn anns_key() -> Authenticator {
    Authenticator {
        id: b"the passkey of ann".to_vec(),
        seed: [7; 32],
        host: HOST,
        origin: ORIGIN,
        flags: USER_PRESENT | USER_VERIFIED,
        counter: 0,
    }
}

async fn prove(node: &Node, key: &Authenticator) -> Value {
    let begun = parsed(post(node, "/v1/sign-in/passkey", &json!({})).await);
    json!({ "ceremony": begun["ceremony"], "credential": key.get(&begun["options"]) })
}

async fn sign_in_with(node: &Node, key: &Authenticator) -> Response {
    post(node, "/v1/session/passkey", &prove(node, key).await).await
}

async fn post(node: &Node, path: &str, body: &Value) -> Response {
    let request = Request::new("POST", path).host(HOST).header("origin", ORIGIN);
    send(node.admin(), request.header("content-type", "application/json").body(body.to_string())).await
}

#[tokio::test]
async fn a_signature_works_once_at_its_origin_for_a_verified_user() {
    let (node, _) = restored("version-1").await;
    let proof = prove(&node, &anns_key()).await;
    let attempts = futures_util::future::join_all((0..4).map(|_| post(&node, "/v1/session/passkey", &proof)));
    assert_eq!(attempts.await.iter().filter(|response| response.status == 201).count(), 1);
    let other = prove(&node, &anns_key()).await;
    let renewed = json!({ "ceremony": other["ceremony"], "credential": proof["credential"] });
    post(&node, "/v1/session/passkey", &renewed).await.expect_status(401);
    for wrong in [
        Authenticator { seed: [8; 32], ..anns_key() },
        Authenticator { origin: "https://shop.cdn.test", ..anns_key() },
        Authenticator { flags: USER_PRESENT, ..anns_key() },
    ] {
        sign_in_with(&node, &wrong).await.expect_status(401);
    }

    // These are more sign-ins than a person has sessions.
    for counter in 1..=17 {
        sign_in_with(&node, &Authenticator { counter, ..anns_key() }).await.expect_status(201);
    }
    sign_in_with(&node, &Authenticator { counter: 17, ..anns_key() }).await.expect_status(401);
    let metrics = call(&node, "", "GET", "/metrics", Value::Null).await.text();
    assert!(metrics.contains(r#"starling_admin_sign_ins_total{method="passkey",result="ok"} 18"#));
}

#[tokio::test]
async fn the_stored_records_of_people_work_and_a_deleted_passkey_does_not() {
    let (node, _) = restored("version-1").await;
    let session = created(sign_in_with(&node, &anns_key()).await, "token");
    let ann = parsed(call(&node, &session, "GET", "/v1/account", Value::Null).await);
    assert_eq!([&ann["role"], &ann["issued"][0]["name"]], ["admin", "ci"]);
    assert_eq!(node.admin_json("/v1/sso").await["provider"]["groups"][0]["services"], json!(["shop"]));

    let path = format!("/v1/account/passkeys?id={}", ann["passkeys"][0]["id"].as_str().unwrap());
    call(&node, &session, "DELETE", &path, Value::Null).await.expect_status(200);
    sign_in_with(&node, &anns_key()).await.expect_status(401);
}
