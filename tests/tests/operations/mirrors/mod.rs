//! Real download clients at a mesh of three nodes. Each script starts its origins, and runs its client at one node after
//! another. The origins may send each large body about once.

use starling_tests::{
    Mesh, Reply, Request, TestOrigin, binary, expect_success, free_port, python, require, until, workspace,
};

/// `service` continues the table of a service for `site.test`. `STORAGE` in it is the address of a second server.
async fn run(need: &str, script: &str, service: &str) {
    require(need);
    let (origin, storage, home) = (free_port(), free_port(), tempfile::tempdir().unwrap());
    let toml = format!("[[services]]\nname = 'site'\nhosts = ['site.test']\norigins = ['http://127.0.0.1:{origin}']\n{service}")
        .replace("STORAGE", &format!("127.0.0.1:{storage}"));
    std::fs::write(home.path().join("node.toml"), &toml).unwrap();
    let mesh = Mesh::builder().patient().pop("eu", "lon", 2).pop("eu", "ams", 1).toml(&toml).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let nodes: Vec<String> = mesh.running().map(|node| node.http().to_string()).collect();
    let mut python = python("tests/tests/operations/mirrors", home.path());
    python.arg(script).env("NODES", nodes.join(" ")).env("PORTS", format!("{origin} {storage}"));
    python.env("STARLING", binary()).env("TOOLS", workspace().join("target/tools"));
    expect_success(&mut python).await;
}

#[tokio::test]
async fn apt_gets_each_package_once_and_each_release_at_once() {
    run("apt", "with_apt.py", "preset = 'debian'").await;
}

#[tokio::test]
async fn pip_gets_the_files_of_another_host_from_the_cache() {
    let files =
        r#"{ when = 'starts_with(http.request.uri.path, "/packages/")', origins = ["http://STORAGE"] }"#;
    run("python_clients", "with_pip.py", &format!("preset = 'pypi'\nrules = [{files}]")).await;
}

#[tokio::test]
async fn aria2c_with_eight_connections_costs_the_origin_one_file() {
    run("aria2", "with_aria2c.py", "rules = [{ ttl_ms = '1h' }]").await;
}

#[tokio::test]
async fn zsync_updates_a_file_by_many_ranges() {
    run("zsync", "with_zsync.py", "rules = [{ ttl_ms = '1h' }]").await;
}

#[tokio::test]
async fn a_shared_response_is_revalidated_in_the_background_with_a_token() {
    let origin =
        TestOrigin::start(|request| Reply::file(request, "file".into(), "\"1\"").header("age", "3601")).await;
    let rules = "rules = [{ shared = 'everybody', grace_ms = '1h' }]";
    let toml = format!("[[services]]\nname = 'site'\nhosts = ['*']\norigins = ['{}']\n{rules}", origin.url());
    let mesh = Mesh::builder().patient().pop("eu", "lon", 1).pop("eu", "ams", 1).toml(&toml).start().await;
    mesh.converged().await;
    // The other node is the shield for about half of them.
    for target in (0..16).map(|number| format!("/{number}")) {
        until("it is revalidated", async || {
            mesh.node("lon-1")
                .send(Request::get(&target).header("authorization", "Bearer a"))
                .await
                .expect_status(200);
            if origin.count(&target) > 1 { Ok(()) } else { Err(target.clone()) }
        })
        .await;
    }
    assert!(origin.requests().iter().all(|request| request.header("authorization") == Some("Bearer a")));
}

mod long {
    use super::run;

    #[tokio::test]
    async fn skopeo_shares_layers_and_a_private_image_stays_private() {
        run("registry", "with_skopeo.py", "preset = 'registry'\norigin.follow_redirects = ['STORAGE']").await;
    }

    #[tokio::test]
    async fn huggingface_hub_shares_weights_and_a_gated_model_stays_gated() {
        run(
            "huggingface",
            "with_huggingface.py",
            "preset = 'huggingface'\norigin.follow_redirects = ['STORAGE']",
        )
        .await;
    }

    #[tokio::test]
    async fn ffmpeg_plays_and_seeks_with_a_token_in_the_path() {
        let signed = "{ signed.keys = [{ id = 'k', key = 'a secret of the test' }] }";
        run("ffmpeg", "with_ffmpeg.py", &format!("preset = 'video'\nrules = [{signed}]")).await;
    }
}
