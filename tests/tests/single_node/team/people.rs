//! A person's role bounds the sessions and all that the person has issued.

use super::*;

async fn two_sites() -> Node {
    let service = |name| format!("[[services]]\nname = '{name}'\nhosts = ['{name}.test']\nbucket = {{}}\n");
    Node::builder().toml(service("shop") + &service("blog")).start().await
}

async fn new_token(node: &Node, by: &str, name: &str, scope: &str, service: Option<&str>) -> Response {
    let body = json!({ "name": name, "scopes": [scope], "services": service.map(|name| [name]) });
    call(node, by, "POST", "/v1/tokens", body).await
}

async fn command(node: &Node, line: &str) -> String {
    let line = format!("{line} --admin {}", node.admin_url());
    let output = starling(&Vec::from_iter(line.split(' '))).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

#[tokio::test]
async fn a_role_changes_in_existing_sessions_and_limits_their_tokens() {
    let node = two_sites().await;
    let ann = sign_in(&node, "admin", None).await;
    let root = created(new_token(&node, &ann, "root", "admin", None).await, "token");
    let of_blog = created(new_token(&node, &root, "of-blog", "read", Some("blog")).await, "token");
    let bob = json!({ "name": "bob", "role": "admin" });
    let link = created(call(&node, &ann, "POST", "/v1/team", bob).await, "code");

    invite(&node, json!({ "name": "ann", "role": "view", "services": ["shop"] })).await;
    for token in [&ann, &root] {
        assert_eq!(rights(&node, token).await, json!([["read"], ["shop"]]));
    }
    assert_eq!([status(&node, &of_blog).await, accept(&node, &link).await.status], [403, 401]);
    call(&node, "", "POST", "/v1/team/ann/keep", json!({ "kind": "token", "name": "root" }))
        .await
        .expect_status(409);

    command(&node, "team set ann --role purge").await;
    assert_eq!(rights(&node, &ann).await, json!([["purge", "read"], ["shop"]]));
    command(&node, "team set ann --service shop,blog").await;
    assert_eq!(rights(&node, &ann).await, json!([["purge", "read"], ["shop", "blog"]]));
    assert_eq!(rights(&node, &of_blog).await, json!([["read"], ["blog"]]));

    call(&node, &ann, "DELETE", "/v1/session", Value::Null).await.expect_status(200);
    assert!(command(&node, "team show ann").await.contains("issued: token of-blog"));
    command(&node, "team set ann --expires 1ms").await;
    assert_eq!(status(&node, &root).await, 401);
    command(&node, "team revoke ann").await;
    let backup = node.admin_json("/v1/backup").await.to_string();
    assert!(!backup.contains("blake3"), "an earlier release would accept a token of {backup}");
}

#[tokio::test]
async fn a_removal_ends_or_lists_what_the_person_has_issued() {
    let node = two_sites().await;
    let ann = sign_in(&node, "admin", None).await;
    let token = async |by: &str, name| created(new_token(&node, by, name, "admin", None).await, "token");
    let child = token(&ann, "child").await;
    let grandchild = token(&child, "grandchild").await;
    let kept = token(&ann, "kept").await;
    let link = async |name| {
        created(
            call(&node, &child, "POST", "/v1/team", json!({ "name": name, "role": "view" })).await,
            "code",
        )
    };
    let bob = created(accept(&node, &link("bob").await).await, "token");
    let open = link("cyd").await;
    assert!(command(&node, "tokens").await.contains("ann with child"));
    command(&node, "team keep ann token kept").await;

    let report = command(&node, "team revoke ann").await;
    for line in [
        "ended: token child",
        "ended: token grandchild",
        "ended: invitation cyd",
        "still works: person bob",
        "names no person: token kept",
    ] {
        assert!(report.contains(line), "{line}: {report}");
    }
    sign_in(&node, "admin", None).await;
    for (secret, expected) in [(&ann, 401), (&child, 401), (&grandchild, 401), (&kept, 200), (&bob, 200)] {
        assert_eq!(status(&node, secret).await, expected, "{secret}");
    }
    accept(&node, &open).await.expect_status(401);
    assert_eq!(status(&node, &token("", "child").await).await, 200, "the name inherits no issuer");

    assert!(command(&node, "team").await.contains("still works: person bob"));
    command(&node, "team keep ann person bob").await;
    command(&node, "team revoke cyd").await;
    assert_eq!(node.admin_json("/v1/team").await["left_behind"], json!([]));
}

#[tokio::test]
async fn an_editor_manages_only_the_tokens_within_the_own_rights() {
    let node = two_sites().await;
    let ann = sign_in(&node, "edit", Some("shop")).await;
    for (name, scope, service) in [("a", "purge", Some("blog")), ("b", "purge", None), ("c", "admin", None)] {
        new_token(&node, &ann, name, scope, service).await.expect_status(403);
        new_token(&node, "", name, scope, service).await.expect_status(201);
    }
    for name in ["a", "b", "c", "ann~1"] {
        call(&node, &ann, "DELETE", &format!("/v1/tokens/{name}"), Value::Null).await.expect_status(404);
    }
    for taken in ["a", "ann"] {
        new_token(&node, &ann, taken, "purge", Some("shop")).await.expect_status(409);
    }

    let deploy =
        json!({ "name": "deploy", "scopes": ["edit"], "services": ["shop"], "expires_in_ms": 3_600_000 });
    let deploy = created(call(&node, &ann, "POST", "/v1/tokens", deploy).await, "token");
    new_token(&node, &deploy, "purger", "purge", Some("shop")).await.expect_status(201);
    let listed = parsed(call(&node, &ann, "GET", "/v1/tokens", Value::Null).await);
    let [first, second] = &listed["tokens"].as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!(first["expires_at"], second["expires_at"]);
    assert_eq!(second["issued_by"], "ann");
    let revoked = call(&node, &ann, "DELETE", "/v1/tokens/deploy", Value::Null).await;
    assert!(revoked.text().contains("purger, which still works"));
    assert_eq!(status(&node, &deploy).await, 401);

    for number in 2..=101 {
        let expected = if number <= 100 { 201 } else { 422 };
        new_token(&node, &ann, &format!("t{number}"), "read", Some("shop")).await.expect_status(expected);
    }
}

#[tokio::test]
async fn the_sessions_and_invitations_of_an_earlier_release_work_and_gain_a_person() {
    let (node, secrets) = restored("f36359c7").await;
    let [ann, link] = ["session", "invitation"].map(|name| secrets[name].as_str().unwrap());
    assert_eq!(rights(&node, ann).await, json!([["admin"], null]));
    let bob = created(accept(&node, link).await, "token");
    assert_eq!(rights(&node, &bob).await, json!([["purge", "read"], ["shop"]]));
    call(&node, &bob, "DELETE", "/v1/session", Value::Null).await.expect_status(200);
    let bob = &node.admin_json("/v1/team").await["people"][1];
    assert!(bob["role"] == "purge" && bob["expires_at"].is_string(), "{bob}");

    new_token(&node, ann, "new", "admin", None).await.expect_status(201);
    let report = command(&node, "team revoke ann").await;
    assert!(report.contains("ended: token new") && report.contains("names no person: token ci"), "{report}");
}

#[tokio::test]
async fn an_invite_needs_its_administrator_and_machines_and_connectors_are_listed() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_owned();
    let toml = |name: &str| format!("[node]\ndata = {:?}\n", root.join(name));
    let machine = async |name: &str, command: [&str; 2]| {
        let file = root.join(format!("{name}.toml")).display().to_string();
        std::fs::write(&file, toml(name)).unwrap();
        let place = ["--region", "eu", "--pop", "lon", "--mesh", "127.0.0.1:0", "--no-restart"];
        starling(&[&command[..], &place, &["--name", name, "--config", &file]].concat()).await
    };
    assert_eq!(machine("data", ["cluster", "create"]).await.code, Some(0));
    let certificate = TestCa::new().issue(&root, "cdn", &["localhost"]);
    let node = Node::builder().name("data").toml(toml("data")).certificate(&certificate).start_in(dir).await;
    until("the node can commit", async || {
        let ready = starling(&["ready", "--admin", &node.admin_url()]).await;
        (ready.code == Some(0)).then_some(()).ok_or(ready.stdout)
    })
    .await;

    let ann = sign_in(&node, "admin", None).await;
    let connector = json!({ "name": "office", "services": ["wiki"] });
    call(&node, &ann, "POST", "/v1/connectors", connector).await.expect_status(201);
    let token = created(call(&node, &ann, "POST", "/v1/invites", json!({ "reusable": true })).await, "token");
    command(&node, "team set ann --role edit").await;
    assert!(machine("b", ["join", &token]).await.stderr.contains("the token was revoked"));
    command(&node, "team set ann --role admin").await;
    assert_eq!(machine("b", ["join", &token]).await.code, Some(0));

    let report = command(&node, "team revoke ann").await;
    for line in ["ended: invite ", "(b), from ann", "still works: connector office"] {
        assert!(report.contains(line), "{line}: {report}");
    }
    assert!(machine("c", ["join", &token]).await.stderr.contains("the token was revoked"));
}
