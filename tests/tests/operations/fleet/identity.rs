//! Keys, addresses and tickets of machines that each have their own network. The stories are in `identity.py`.

use starling_tests::{binary, expect_success, log_dir, require, workspace};
use tokio::process::Command;

async fn run(story: &str) {
    ["namespaces", "nftables"].into_iter().for_each(require);
    let dir = tempfile::tempdir().unwrap();
    // The script is the first process of its own namespaces, so all that it starts ends with it.
    let mut script = Command::new("unshare");
    script.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "python3", "-B"]);
    script.args(["tests/tests/operations/fleet/identity.py", story]).args([
        binary(),
        dir.path().to_owned(),
        log_dir(),
    ]);
    expect_success(script.current_dir(workspace())).await;
}

macro_rules! stories {
    ($($story:ident)*) => {$(
        #[tokio::test]
        async fn $story() {
            run(stringify!($story)).await;
        }
    )*};
}

stories! {
    machines_from_one_image_get_their_own_keys_and_keep_their_records
    a_copy_of_a_member_stays_out_of_the_mesh
    a_member_finds_its_new_address
    a_member_behind_nat_finds_its_new_public_address
    the_last_signer_may_restart_but_not_leave_unnoticed
    nodes_past_their_tickets_serve_and_return
}

mod long {
    use super::run;

    stories! { of_two_active_processes_with_one_key_the_later_withdraws }
}
