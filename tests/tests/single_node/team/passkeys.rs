//! The refusals that no browser provokes. `node/dashboard/test/people.js` signs in with Chromium's authenticator.

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::Ed25519KeyPair,
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

use super::*;

const USER_PRESENT: u8 = 1;
const USER_VERIFIED: u8 = 4;

#[derive(Clone, Copy)]
struct Authenticator {
    seed: u8,
    origin: &'static str,
    flags: u8,
    counter: u32,
}

/// The passkey of the fixture. Like a synced one, it does not count.
const ANN: Authenticator =
    Authenticator { seed: 7, origin: "https://cdn.test", flags: USER_PRESENT | USER_VERIFIED, counter: 0 };

impl Authenticator {
    async fn prove(self, node: &Node) -> Value {
        let begun = parsed(post(node, "/v1/sign-in/passkey", &json!({})).await);
        let client = json!({ "type": "webauthn.get", "challenge": begun["options"]["challenge"], "origin": self.origin }).to_string();
        let mut data = digest(&SHA256, b"cdn.test").as_ref().to_vec();
        data.push(self.flags);
        data.extend(self.counter.to_be_bytes());
        let signed = [&data[..], digest(&SHA256, client.as_bytes()).as_ref()].concat();
        let signature = Ed25519KeyPair::from_seed_unchecked(&[self.seed; 32]).unwrap().sign(&signed);
        let response = json!({
            "clientDataJSON": BASE64_URL_SAFE_NO_PAD.encode(client),
            "authenticatorData": BASE64_URL_SAFE_NO_PAD.encode(data),
            "signature": BASE64_URL_SAFE_NO_PAD.encode(signature),
        });
        let id = BASE64_URL_SAFE_NO_PAD.encode("the passkey of ann");
        json!({ "ceremony": begun["ceremony"], "credential": { "rawId": id, "response": response } })
    }

    async fn sign_in(self, node: &Node) -> Response {
        post(node, "/v1/session/passkey", &self.prove(node).await).await
    }
}

async fn post(node: &Node, path: &str, body: &Value) -> Response {
    let request = Request::new("POST", path).host("cdn.test").header("origin", ANN.origin);
    send(node.admin(), request.header("content-type", "application/json").body(body.to_string())).await
}

#[tokio::test]
async fn a_signature_works_once_at_its_origin_for_a_verified_user() {
    let (node, _) = restored("version-1").await;
    let proof = ANN.prove(&node).await;
    let attempts = futures_util::future::join_all((0..4).map(|_| post(&node, "/v1/session/passkey", &proof)));
    assert_eq!(attempts.await.iter().filter(|response| response.status == 201).count(), 1);
    let renewed =
        json!({ "ceremony": ANN.prove(&node).await["ceremony"], "credential": proof["credential"] });
    post(&node, "/v1/session/passkey", &renewed).await.expect_status(401);
    for wrong in [
        Authenticator { seed: 8, ..ANN },
        Authenticator { origin: "https://shop.cdn.test", ..ANN },
        Authenticator { flags: USER_PRESENT, ..ANN },
    ] {
        wrong.sign_in(&node).await.expect_status(401);
    }

    // These are more sign-ins than a person has sessions.
    for counter in 1..=17 {
        Authenticator { counter, ..ANN }.sign_in(&node).await.expect_status(201);
    }
    Authenticator { counter: 17, ..ANN }.sign_in(&node).await.expect_status(401);
    let metrics = call(&node, "", "GET", "/metrics", Value::Null).await.text();
    assert!(metrics.contains(r#"starling_admin_sign_ins_total{method="passkey",result="ok"} 18"#));
}

#[tokio::test]
async fn the_stored_records_of_people_work_and_a_deleted_passkey_does_not() {
    let (node, _) = restored("version-1").await;
    let session = created(ANN.sign_in(&node).await, "token");
    let ann = parsed(call(&node, &session, "GET", "/v1/account", Value::Null).await);
    assert_eq!([&ann["role"], &ann["issued"][0]["name"]], ["admin", "ci"]);
    assert_eq!(node.admin_json("/v1/sso").await["provider"]["groups"][0]["services"], json!(["shop"]));

    let path = format!("/v1/account/passkeys?id={}", ann["passkeys"][0]["id"].as_str().unwrap());
    call(&node, &session, "DELETE", &path, Value::Null).await.expect_status(200);
    ANN.sign_in(&node).await.expect_status(401);
}
