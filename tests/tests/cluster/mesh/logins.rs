//! An origin connection that a client has logged in on serves only that client. All clients here share one address.

use std::{collections::HashMap, sync::Mutex};

use starling_tests::{Mesh, Node, RawConn, Received, Reply, Request, Response, TestOrigin};

/// As with NTLM, `SCHEME hello` gets a challenge, and `SCHEME CHALLENGE USER` on the same connection authenticates it.
async fn origin() -> TestOrigin {
    let users = Mutex::new(HashMap::new());
    TestOrigin::start(move |request: &Received| {
        let (mut users, challenge) = (users.lock().expect("no panic"), request.connection.to_string());
        match request.joined("authorization").split(' ').collect::<Vec<_>>()[..] {
            [_, "hello"] => return Reply::new(401).body(challenge),
            [_, answer, user] if answer == challenge => {
                drop(users.insert(request.connection, user.to_owned()))
            }
            _ => {}
        }
        users.get(&request.connection).map_or(Reply::new(401), |user| {
            Reply::cacheable(user.clone())
                .header("cdn-cache-control", "public, max-age=60")
                .header("content-location", &request.target)
        })
    })
    .await
}

fn inbox() -> Request {
    Request::get("/inbox").host("a.test")
}

async fn send(client: &mut RawConn, request: Request) -> Response {
    client.send(&request).await.expect("is answered")
}

fn service(origins: &[&TestOrigin], keys: &str) -> String {
    let urls: Vec<_> = origins.iter().map(|origin| origin.url()).collect();
    format!("[[services]]\nname = 'site'\nhosts = ['*']\norigins = {urls:?}\n{keys}\n")
}

#[tokio::test]
async fn two_clients_log_in_at_once_at_any_node_and_nobody_gets_their_pages() {
    let (one, other) = (origin().await, origin().await);
    let mesh =
        Mesh::builder().pop("eu", "lon", 3).patient().toml(&service(&[&one, &other], "")).start().await;
    for (node, scheme) in
        mesh.running().flat_map(|node| ["NTLM", "negotiate", "Unheard-Of"].map(|scheme| (node, scheme)))
    {
        let mut clients = Vec::new();
        for user in ["alice", "bob"] {
            let mut client = node.connect().await;
            let challenge =
                send(&mut client, inbox().header("authorization", &format!("{scheme} hello"))).await;
            clients.push((user, client, format!("{scheme} {} {user}", challenge.text())));
        }
        for (user, client, answer) in &mut clients {
            assert_eq!(send(client, inbox().header("authorization", answer)).await.text(), *user, "{scheme}");
        }
        for (user, client, _) in &mut clients {
            for request in [inbox(), Request::new("POST", "/inbox").host("a.test")] {
                let response = send(client, request).await;
                assert_eq!(response.text(), *user);
                assert!(response.joined("cache-control").contains("private"));
                for node in mesh.running() {
                    node.send(inbox()).await.expect_status(401);
                }
            }
        }
    }
    assert!(one.requests().iter().all(|request| request.header("starling-login").is_none()));
}

#[tokio::test]
async fn visitors_who_share_the_connection_of_a_proxy_share_no_login() {
    let origin = origin().await;
    for trusted in ["", "'127.0.0.1'"] {
        let keys = format!("[node]\ntrusted_proxies = [{trusted}]");
        let node = Node::builder().origin(origin.url()).toml(keys).start().await;
        let mut proxy = node.connect().await;
        let from = |address| inbox().header("x-forwarded-for", address);
        let challenge =
            send(&mut proxy, from("192.0.2.1").header("authorization", "NTLM hello")).await.text();
        let answer = format!("NTLM {challenge} alice");
        send(&mut proxy, from("192.0.2.1").header("authorization", &answer)).await.expect_status(200);
        for request in
            [from("192.0.2.1"), from("192.0.2.2"), from("192.0.2.2").header("authorization", "Other x")]
        {
            send(&mut proxy, request).await.expect_status(401);
        }
    }
}

#[tokio::test]
async fn credentials_that_cover_one_request_keep_connections_and_the_cache() {
    let origin =
        TestOrigin::start(|_: &Received| Reply::new(200).header("cache-control", "public, max-age=60")).await;
    let rules = r#"rules = [{ when = 'http.request.uri.path eq "/own"', request_headers = [{ set = "authorization", value = "Own key" }] }]"#;
    let keys = format!("policy.shared = 'stated'\n{rules}");
    let node = Node::builder().toml(service(&[&origin], &keys)).start().await;
    for (target, credentials) in [
        ("/1", "Basic YTpi"),
        ("/2", "bearer b"),
        ("/own?1", "NTLM a"),
        ("/own?2", "NTLM b"),
        ("/3", "Token c"),
    ] {
        node.get_with(target, &[("authorization", credentials)]).await.expect_status(200);
        assert!(node.get_with(target, &[("authorization", credentials)]).await.is_hit(), "{target}");
    }
    let connections: Vec<_> = origin.requests().iter().map(|request| request.connection).collect();
    assert_eq!(connections, [0, 0, 1, 1, 0].map(|nth| connections[0] + nth));
}
