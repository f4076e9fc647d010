//! The lab of real programs. Each test lets `run.py` play one file of `programs/`, and CONTRIBUTING.md describes how.

use starling_tests::{binary, expect_success, python, require};

use crate::waf;

async fn play(program: &str, needs: &[&str], flags: &[&str]) {
    for need in ["nginx", "openssl"].iter().chain(needs) {
        require(need);
    }
    let home = tempfile::tempdir().unwrap();
    let mut lab = python("tests/tests/operations/applications", home.path());
    lab.args(["run.py", program]).args(flags).env("STARLING", binary()).env("CRS", waf::CRS);
    // Other tests can stall a node for longer than the promised second.
    lab.env("LAB_WRITE_SECONDS", "3");
    for name in ["CHROMIUM", "LAB_WRITE_SECONDS"] {
        lab.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    expect_success(&mut lab).await;
}

/// Makes a test of each row, which has the name of a program and its needs.
macro_rules! programs {
    ($($program:ident: $needs:expr,)*) => {$(
        #[tokio::test]
        async fn $program() {
            crate::applications::play(stringify!($program), &$needs, &[]).await;
        }
    )*};
}

programs! {
    gitea: ["gitea", "crs"],
    nginx: [],
    webdav: ["apache", "crs"],
}

mod long {
    #[tokio::test]
    async fn gitea_through_a_connector() {
        super::play("gitea", &["gitea", "crs"], &["--connector"]).await;
    }

    #[tokio::test]
    async fn nginx_through_a_connector() {
        super::play("nginx", &[], &["--connector"]).await;
    }

    #[tokio::test]
    async fn webdav_through_a_connector() {
        super::play("webdav", &["apache", "crs"], &["--connector"]).await;
    }

    programs! {
        dokuwiki: ["dokuwiki"],
        live_stream: ["ffmpeg"],
        mediawiki: ["mediawiki", "crs"],
        mediawiki_suggestions: ["mediawiki", "crs"],
        nextjs: ["nextjs", "crs"],
        redmine: ["redmine"],
        roundup: ["roundup"],
        seaweedfs: ["seaweedfs"],
        shaarli: ["shaarli"],
        tiddlywiki: ["tiddlywiki"],
        trac: ["trac"],
        verdaccio: ["verdaccio"],
        wagtail: ["wagtail"],
        wordpress: ["wordpress", "crs", "chromium", "dashboard_packages"],
    }
}
