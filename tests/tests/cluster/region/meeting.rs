//! Two sides that were apart meet again: gossip connects, and purges and revocations add up. Needs root.

use starling_tests::{Cluster, MeshBuilder, Response, netns::Net, send, until};

use super::{
    roster::{all_enrolled, command},
    *,
};

async fn builder(net: &Arc<Net>) -> MeshBuilder {
    Mesh::builder().net(net).cluster(&Arc::new(Cluster::init().await))
}

fn cut(net: &Net, mesh: &Mesh, one: &str, other: &str) {
    let [one, other] = [one, other].map(|name| mesh.http_address(name).ip());
    net.cut(one, other);
    net.cut(other, one);
}

async fn post(node: &Node, token: &str, path: &str, body: Value) -> Value {
    let request =
        Request::new("POST", path).header("content-type", "application/json").body(body.to_string());
    serde_json::from_slice(&call(node, token, request).await.expect_status(201).body).unwrap()
}

async fn call(node: &Node, token: &str, request: Request) -> Response {
    send(node.admin(), request.header("authorization", &format!("Bearer {token}"))).await
}

/// Returns the token of the new session.
async fn accept(node: &Node, link: Value) -> String {
    let session = post(node, node.token().unwrap(), "/v1/session", json!({ "code": link["code"] })).await;
    session["token"].as_str().unwrap().to_owned()
}

async fn invite_ann(node: &Node) -> String {
    accept(
        node,
        post(node, node.token().unwrap(), "/v1/team", json!({ "name": "ann", "role": "admin" })).await,
    )
    .await
}

async fn status_of_session(node: &Node, token: &str) -> u16 {
    call(node, token, Request::get("/v1/session")).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_ends_the_sessions_of_the_other_side_also_after_a_restore() {
    let net = Arc::new(Net::create());
    let mesh = builder(&net).await.pop("eu", "lon", 1).pop("us", "nyc", 1).start().await;
    all_enrolled(&mesh).await;
    let [lon, nyc] = ["lon-1", "nyc-1"].map(|name| mesh.node(name));
    let first = invite_ann(lon).await;

    cut(&net, &mesh, "lon-1", "nyc-1");
    call(lon, lon.token().unwrap(), Request::new("DELETE", "/v1/team/ann")).await.expect_status(200);
    let second = accept(nyc, post(nyc, &first, "/v1/session/links", json!({})).await).await;
    let issue = async |by: &str, name: &str| {
        let issued = post(nyc, by, "/v1/tokens", json!({ "name": name, "scopes": ["admin"] })).await;
        issued["token"].as_str().unwrap().to_owned()
    };
    let grandchild = issue(&issue(&second, "child").await, "grandchild").await;
    net.heal();
    mesh.settled().await;
    mesh.converged().await;

    let rebuilt = Node::builder().args(&["--origin", "http://127.0.0.1:1"]).start().await;
    let backup = lon.dir().join("backup").display().to_string();
    command(lon, &["backup", &backup]).await;
    command(&rebuilt, &["restore", &backup]).await;
    for node in [lon, nyc, &rebuilt] {
        assert_eq!(status_of_session(node, &first).await, 401, "{}", node.name());
        assert_eq!(status_of_session(node, &second).await, 401, "{}", node.name());
        assert_eq!(status_of_session(node, &grandchild).await, 401, "{}", node.name());
        assert_eq!(node.admin_json("/v1/team").await["sessions"], json!([]));
    }

    let third = invite_ann(nyc).await;
    assert_eq!(status_of_session(lon, &second).await, 401, "a new invitation revives nothing");
    assert_eq!(status_of_session(lon, &grandchild).await, 401);
    assert_eq!(status_of_session(lon, &issue(&third, "grandchild").await).await, 200, "the name is free");
    let fourth = accept(lon, post(lon, &third, "/v1/session/links", json!({})).await).await;
    assert_eq!(status_of_session(nyc, &fourth).await, 200);
}

mod long {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_purge_at_a_voter_that_was_given_up_holds_everywhere_once_it_returns() {
        let net = Arc::new(Net::create());
        let versioned = VersionedOrigin::start_at((net.host(), 0).into()).await;
        let mut mesh = builder(&net).await.pop("eu", "lon", 2).origin(versioned.origin.url()).start().await;
        let voter = mesh.led("eu", 1).await;
        let other = mesh.others_of_pop(&voter).remove(0);
        all_enrolled(&mesh).await;
        let targets = Vec::from_iter((0..8).map(|number| format!("/{number}")));

        mesh.kill9(&voter).await;
        cut(&net, &mesh, &voter, &other);
        roster::has_problem(mesh.node(&other), "regions recover eu").await;
        command(mesh.node(&other), &["regions", "recover", "eu"]).await;
        mesh.converged().await;
        for target in &targets {
            all_answer(&mesh, target, 1).await;
        }

        mesh.restart(&voter).await;
        let version = versioned.next();
        assert_eq!(purge_news(mesh.node(&voter), "applied").await["complete"], true);
        net.heal();
        mesh.settled().await;
        mesh.converged().await;
        for target in &targets {
            assert_eq!(version_at(mesh.node(&voter), target).await, version, "it has applied the purge");
        }
        for target in &targets {
            until("the purge is committed again", async || {
                let served = version_at(mesh.node(&other), target).await;
                if served == version { Ok(()) } else { Err(format!("version {served}")) }
            })
            .await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn regions_that_have_filled_their_quotas_apart_get_the_reports_of_all_pops_again() {
        const EU: [&str; 4] = ["ams", "fra", "lon", "par"];
        const US: [&str; 4] = ["chi", "lax", "nyc", "sea"];
        const SETTINGS: &str = "
            [mesh]
            connections_target = 3
            [anycast]
            pops = [{ pop = 'lon', ipv4 = ['203.0.113.1'] }]
            [dns]
            listen = ['127.0.0.1:0']
            zones = [{ name = 'cdn.example.', names = ['www'], nameservers = [{ name = 'ns.example.' }] }]
        ";
        /// All connections across the cut time out within this, and the nodes replace them.
        const APART: Duration = Duration::from_secs(40);

        let net = Arc::new(Net::of_sites(&[EU, US].concat()));
        let mut nodes = builder(&net).await.toml(SETTINGS);
        for (eu, us) in EU.into_iter().zip(US) {
            nodes = nodes.node(eu, "eu", eu).node(us, "us", us);
        }
        let mesh = nodes.start().await;
        all_enrolled(&mesh).await;
        for eu in EU {
            for us in US {
                cut(&net, &mesh, eu, us);
            }
        }
        tokio::time::sleep(APART).await;
        has_reports(mesh.node("ams"), EU.len()).await;

        net.heal();
        mesh.settled().await;
        for node in mesh.running() {
            has_reports(node, EU.len() + US.len()).await;
            roster::problems_are(node, |problems| !problems.contains("its reports")).await;
        }
    }

    async fn has_reports(node: &Node, count: usize) {
        until(&format!("{} has the reports of {count} PoPs", node.name()), async || {
            let routes = node.admin_json("/v1/routes").await;
            let live = routes["pops"].as_array().unwrap().iter().filter(|pop| pop["fitness"] != "dead");
            if live.count() == count { Ok(()) } else { Err(routes["pops"].to_string()) }
        })
        .await;
    }
}
