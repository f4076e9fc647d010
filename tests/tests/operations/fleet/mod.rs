//! The commands of `docs/fleet.md`, on three hosts behind firewalls.

mod identity;

use starling_tests::{TestCa, binary, log_dir, require, workspace};
use tokio::process::Command;

#[tokio::test]
async fn the_page_leads_from_three_machines_to_a_purge_receipt() {
    ["namespaces", "nftables", "pebble"].into_iter().for_each(require);
    let (dir, ca) = (tempfile::tempdir().unwrap(), TestCa::new());
    std::fs::write(dir.path().join("ca.pem"), ca.pem()).unwrap();
    let files = ca.issue(dir.path(), "servers", &["ca.example.org", "origin.example.org"]);
    // The script is the first process of its own namespaces, so all that it starts ends with it.
    let mut script = Command::new("unshare");
    script.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "python3", "-B"]);
    script.arg("tests/tests/operations/fleet/page.py").args([
        binary(),
        dir.path().to_owned(),
        files.cert,
        files.key,
        log_dir(),
    ]);
    assert!(script.current_dir(workspace()).kill_on_drop(true).status().await.unwrap().success());
}
