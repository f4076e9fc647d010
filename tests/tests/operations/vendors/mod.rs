//! Other CDNs' official clients against a node, and an invalidation in a mesh. `tests/run` installs the clients into
//! `target/tools/vendors`. Without them, their tests are skipped with a message.

mod plugins;

use starling_tests::{Mesh, Node, Reply, Request, TestOrigin, send, starling, until, workspace};
use tokio::process::Command;

const HOST: &str = "www.example.org";
const ROOT: &str = "the-token-of-the-operator";
const PAGES: [&str; 4] = ["/url", "/tagged", "/img/1", "/other"];

/// A site whose pages carry tags in the fields of each vendor, and the node before it.
async fn site() -> (TestOrigin, Node) {
    let origin = TestOrigin::start(|request| {
        let tag = match request.path() {
            "/tagged" => "News",
            path if path.starts_with("/img/") => "images",
            _ => "page",
        };
        Reply::cacheable(request.target.clone()).header("cache-tag", tag).header("surrogate-key", tag)
    })
    .await;
    let toml = format!(
        "[[services]]\nname = \"shop\"\nhosts = [\"{HOST}\"]\npurge_ids = [\"OLD-ID\"]\norigins = [\"{0}\"]\n\
         [[services]]\nname = \"blog\"\nhosts = [\"blog.example.org\"]\norigins = [\"{0}\"]\n\
         [[admin.tokens]]\nname = \"root\"\ntoken = \"{ROOT}\"\nscopes = [\"admin\"]\n",
        origin.url()
    );
    let node = Node::builder().toml(toml).token(ROOT).start().await;
    (origin, node)
}

/// Purges with a vendor's client; `None` if it is not installed. The error is the client's output.
async fn purge(vendor: &str, node: &Node, token: &str, step: &str) -> Option<Result<(), String>> {
    let python = workspace().join("target/tools/vendors/bin/python");
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let fastly =
        workspace().join(format!("target/tools/fastly/node_modules/@fastly/cli-linux-{arch}/fastly"));
    if !python.exists() || (vendor == "fastly_cli" && !fastly.exists()) {
        println!("skipped: {vendor} is not in target/tools");
        return None;
    }
    let script = workspace().join("tests/tests/operations/vendors/clients.py");
    let mut client = Command::new(python);
    client.arg(script).args([vendor, &node.admin_url(), step]).current_dir(node.dir());
    // Nothing of this machine's accounts, proxies or endpoints reaches the clients.
    client.env_clear().env("HOME", node.dir()).env("AWS_EC2_METADATA_DISABLED", "true");
    // Fastly's command line has no switch for its update check. This proxy ends it on loopback.
    let proxy = TestOrigin::start(|_| Reply::new(403)).await;
    client.env("HTTPS_PROXY", proxy.url()).env("FASTLY_CLI", fastly).env("TOKEN", token);
    let output = client.output().await.expect("Python can be started");
    Some(if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) })
}

async fn is_hit(node: &Node, page: &str) -> bool {
    node.get_with(page, &[("host", HOST)]).await.expect_status(200).is_hit()
}

/// The client purges three pages of four, and then all, with a token that is created at run time. When the token is revoked, it
/// fails with `refusal`.
async fn purges_what_it_names(vendor: &str, refusal: &str) {
    let (_origin, node) = site().await;
    let tokens = async |arguments: &[&str]| {
        let output =
            starling(&[&["tokens"], arguments, &["--admin", &node.admin_url(), "--token", ROOT]].concat())
                .await;
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stdout.trim().to_owned()
    };
    let token = tokens(&["create", "deploy", "--scope", "purge", "--service", "shop"]).await;
    for (step, gone) in [("named", &PAGES[..3]), ("host", &PAGES), ("all", &PAGES)] {
        for page in PAGES {
            is_hit(&node, page).await;
            assert!(is_hit(&node, page).await, "{page} is stored");
        }
        let Some(purged) = purge(vendor, &node, &token, step).await else { return };
        purged.unwrap_or_else(|error| panic!("{vendor}, {step}: {error}"));
        for page in PAGES {
            assert_eq!(is_hit(&node, page).await, !gone.contains(&page), "{vendor}, {step}: {page}");
        }
    }
    tokens(&["revoke", "deploy"]).await;
    let error = purge(vendor, &node, &token, "all").await.and_then(Result::err).expect("it is refused");
    assert!(error.contains(refusal) && is_hit(&node, PAGES[0]).await, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_cloudflare_purges_what_it_names() {
    purges_what_it_names("cloudflare", "AuthenticationError").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_fastly_purges_what_it_names() {
    purges_what_it_names("fastly", "UnauthorizedException").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_cloudfront_purges_what_it_names() {
    purges_what_it_names("cloudfront", "InvalidClientTokenId").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_akamai_purges_what_it_names() {
    purges_what_it_names("akamai", "401 Client Error").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_of_aws_purges_what_it_names() {
    purges_what_it_names("aws_cli", "InvalidClientTokenId").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_of_fastly_purges_what_it_names() {
    purges_what_it_names("fastly_cli", "401 Unauthorized").await;
}

/// A load balancer may send the status request for an invalidation to another node.
#[tokio::test(flavor = "multi_thread")]
async fn an_invalidation_is_the_same_at_every_node() {
    let mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3);
    let mesh = mesh.origin("http://127.0.0.1:1").start().await;
    mesh.led("eu", 3).await;
    let path = "/2020-05-31/distribution/default/invalidation";
    let id_of = async |name: &str, reference: &str| {
        let batch = format!(
            "<InvalidationBatch><CallerReference>{reference}</CallerReference><Paths><Quantity>1</Quantity>\
             <Items><Path>/*</Path></Items></Paths></InvalidationBatch>"
        );
        let answer = send(mesh.node(name).admin(), Request::new("POST", path).body(batch)).await;
        let answer = answer.expect_status(201).text();
        let id = answer.split_once("<Id>").and_then(|(_, rest)| rest.split_once("</Id>"));
        id.unwrap_or_else(|| panic!("no id: {answer}")).0.to_owned()
    };
    let id = id_of("lon-1", "r1").await;
    assert_eq!(id_of("lon-2", "r1").await, id);
    assert_ne!(id_of("lon-2", "r2").await, id);
    until("a node that did not take it says that it is complete", async || {
        let answer = send(mesh.node("lon-3").admin(), Request::get(&format!("{path}/{id}"))).await;
        let answer = answer.expect_status(200).text();
        if answer.contains("<Status>Completed</Status>") { Ok(()) } else { Err(answer) }
    })
    .await;
}
