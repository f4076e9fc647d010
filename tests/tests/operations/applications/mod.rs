//! Real applications behind a mesh of three nodes. Each script starts its application, and visits it through the nodes.

mod long {
    use starling_tests::{Mesh, binary, free_port, python, require, workspace};

    use crate::waf;

    /// `service` continues the table of a service for `site.test`.
    async fn run(need: &str, script: &str, service: &str) {
        require(need);
        let (port, home) = (free_port(), tempfile::tempdir().unwrap());
        let toml = format!(
            "[[services]]\nname = 'site'\nhosts = ['site.test']\norigins = ['http://127.0.0.1:{port}']\n{service}"
        );
        let builder = Mesh::builder().patient().args(&["--set", "node.trusted_proxies=127.0.0.1"]);
        let mesh = builder.pop("eu", "lon", 2).pop("eu", "ams", 1).toml(&toml).start().await;
        mesh.led("eu", 3).await;
        mesh.converged().await;
        let nodes: Vec<String> = mesh.running().map(|node| node.http().to_string()).collect();
        let mut python = python("tests/tests/operations/applications", home.path());
        python.arg(script).env("NODES", nodes.join(" ")).env("ORIGIN_PORT", port.to_string());
        python.env("STARLING", binary()).env("ADMIN", mesh.node("lon-1").admin_url()).env("CRS", waf::CRS);
        python.envs(std::env::var_os("CHROMIUM").map(|path| ("CHROMIUM", path)));
        assert!(python.env("TOOLS", workspace().join("target/tools")).status().await.unwrap().success());
    }

    #[tokio::test]
    async fn mediawiki_shows_each_edit_at_all_nodes_and_no_page_of_another_user() {
        run("mediawiki", "mediawiki.py", "purge_from = ['127.0.0.1']").await;
    }

    #[tokio::test]
    async fn mediawiki_is_edited_behind_a_blocking_firewall_with_the_suggested_exclusions() {
        require(waf::NEED);
        run("mediawiki", "mediawiki_waf.py", "").await;
    }

    #[tokio::test]
    async fn wordpress_shows_each_visitor_their_own_pages_and_guests_get_hits() {
        require("chromium");
        require("dashboard_packages");
        run("wordpress", "wordpress.py", "").await;
    }

    #[tokio::test]
    async fn wordpress_publishes_behind_its_preset_and_a_blocking_firewall() {
        [waf::NEED, "chromium", "dashboard_packages"].into_iter().for_each(require);
        run("wordpress", "wordpress_waf.py", "").await;
    }

    #[tokio::test]
    async fn a_next_js_application_answers_as_it_does_without_the_mesh() {
        run("nextjs", "nextjs.py", "").await;
    }

    #[tokio::test]
    async fn thirty_viewers_follow_a_live_stream_of_ffmpeg() {
        run("ffmpeg", "live_stream.py", "").await;
    }
}
