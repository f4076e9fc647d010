//! npm and pip install the packages of a release, without a registry.

use std::{fs, path::Path};

use starling_tests::{Node, Reply, TestOrigin, require, workspace};
use tokio::process::Command;

use super::{Computer, client};

async fn succeeds(command: &mut Command) {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_npm_package_and_the_wheel_each_purge() {
    require("nodejs");
    require("python_clients");
    let dir = tempfile::tempdir().unwrap();
    let (platform, processor) =
        if cfg!(target_arch = "aarch64") { ("arm64", "aarch64") } else { ("amd64", "x86_64") };
    let binary = dir.path().join(format!("starling-linux-{platform}"));
    succeeds(Command::new("strip").arg(client()).arg("-o").arg(&binary)).await;
    succeeds(
        Command::new(workspace().join("node/packaging/client/pack")).arg("--out").arg(dir.path()).arg(binary),
    )
    .await;

    let version = env!("CARGO_PKG_VERSION");
    let package = dir.path().join(format!("starling-client-{version}.tgz"));
    let mut npm = Command::new("npm");
    npm.args(["install", "--offline", "--no-audit", "--cache", "cache", "--prefix", "npm"]);
    succeeds(npm.arg(package).current_dir(&dir)).await;
    let wheel = format!("starling_client-{version}-py3-none-manylinux_2_28_{processor}.whl");
    let mut pip = Command::new(workspace().join("target/tools/vendors/bin/python"));
    succeeds(pip.args(["-m", "pip", "install", "--no-index", "--target", "pip", &wheel]).current_dir(&dir))
        .await;

    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    node.get("/").await.expect_status(200);
    for (program, fetches) in [("npm/node_modules/.bin/starling", 2), ("pip/bin/starling", 3)] {
        let computer = Computer::with(&dir.path().join(program));
        computer.output_of(&["purge", "--all", "--admin", &node.admin_url()]).await;
        node.get("/").await.expect_status(200);
        assert_eq!(origin.total(), fetches, "{program}");
        assert_eq!(computer.run(&["purge"]).await.code, Some(2), "{program} passes the exit code on");
    }

    let licences = Path::new("pip").join(format!("starling_client-{version}.dist-info/licenses/licences"));
    let licences = fs::read_to_string(dir.path().join(licences)).unwrap();
    assert!(licences.contains("\nrustls ") && !licences.contains("rocksdb"));
}
