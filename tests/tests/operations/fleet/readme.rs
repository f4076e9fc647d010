//! The examples of the README.

use starling_tests::require;

use super::run_script;

#[tokio::test]
async fn three_nodes_share_a_cache_and_a_purge() {
    follow_sections(&["Start three nodes", "Purge at any node"]).await;
}

mod long {
    use super::follow_sections;

    #[tokio::test]
    async fn the_testbed_and_chaos_print_what_is_shown() {
        follow_sections(&["Start the testbed", "Run chaos"]).await;
    }
}

async fn follow_sections(headings: &[&str]) {
    ["namespaces", "nftables", "curl"].into_iter().for_each(require);
    run_script("readme.py", headings).await;
}
