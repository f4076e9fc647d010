//! The generated test of grants. `STARLING_BINARY` selects another release, whose ways out it then lists.

use starling_tests::{binary, expect_success, log_dir, require, workspace};
use tokio::process::Command;

#[tokio::test]
async fn an_editor_with_every_key_and_api_reaches_nothing_of_another_site() {
    for need in ["namespaces", "openssl", "crs"] {
        require(need);
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(log_dir()).unwrap();
    // The script is the first process of its own namespaces, so all that it starts ends with it.
    let mut script = Command::new("unshare");
    script.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "python3", "-B"]);
    script.arg("tests/tests/operations/grants/run.py").args([binary(), dir.path().to_owned(), log_dir()]);
    expect_success(script.current_dir(workspace())).await;
}
