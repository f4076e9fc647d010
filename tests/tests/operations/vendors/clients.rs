//! The official clients of other CDNs, which `tests/needs` installs into `target/tools`.

use starling_tests::{require, starling, workspace};
use tokio::process::Command;

use super::*;

/// Purges with a vendor's client. The error is the client's output.
async fn purge(vendor: &str, node: &Node, token: &str, step: &str) -> Result<(), String> {
    let python = workspace().join("target/tools/vendors/bin/python");
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let fastly =
        workspace().join(format!("target/tools/fastly/node_modules/@fastly/cli-linux-{arch}/fastly"));
    let script = workspace().join("tests/tests/operations/vendors/clients.py");
    let mut client = Command::new(python);
    client.arg(script).args([vendor, &node.admin_url(), step]).current_dir(node.dir());
    // Nothing of this machine's accounts, proxies or endpoints reaches the clients.
    client.env_clear().env("HOME", node.dir()).env("AWS_EC2_METADATA_DISABLED", "true");
    // Fastly's command line has no switch for its update check. This proxy ends it on loopback.
    let proxy = TestOrigin::start(|_| Reply::new(403)).await;
    client.env("HTTPS_PROXY", proxy.url()).env("FASTLY_CLI", fastly).env("TOKEN", token);
    let output = client.output().await.expect("Python can be started");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

/// The client purges three pages of four, and then all, with a token that is created at run time. When the token is revoked, it
/// fails with `refusal`.
async fn purges_what_it_names(vendor: &str, refusal: &str) {
    require("python_clients");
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
        let purged = purge(vendor, &node, &token, step).await;
        purged.unwrap_or_else(|error| panic!("{vendor}, {step}: {error}"));
        for page in PAGES {
            assert_eq!(is_hit(&node, page).await, !gone.contains(&page), "{vendor}, {step}: {page}");
        }
    }
    tokens(&["revoke", "deploy"]).await;
    let error = purge(vendor, &node, &token, "all").await.expect_err("it is refused");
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

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_command_line_of_aws_purges_what_it_names() {
        purges_what_it_names("aws_cli", "InvalidClientTokenId").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_command_line_of_fastly_purges_what_it_names() {
        require("fastly_cli");
        purges_what_it_names("fastly_cli", "401 Unauthorized").await;
    }
}
