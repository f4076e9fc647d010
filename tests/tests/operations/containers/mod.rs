//! The Helm chart, the Compose file and the files of a release. Each test is a script, which also runs by itself.

use std::process::Command;

use starling_tests::{binary, require, workspace};

fn run(script: &str, needs: &[&str]) {
    require("container_tools");
    for need in needs {
        require(need);
    }
    let tools = workspace().join("target/tools");
    let inherited = std::env::var("PATH").unwrap_or_default();
    let path = format!("{0}/containers/bin:{0}/kubernetes/bin:{inherited}:/usr/sbin:/sbin", tools.display());
    let mut python = Command::new(tools.join("schemas/bin/python"));
    python.current_dir(workspace().join("tests/tests/operations/containers")).args(["-B", script]);
    assert!(python.env("PATH", path).env("STARLING_BINARY", binary()).status().unwrap().success());
}

#[test]
fn the_manifests_pass_their_own_tools() {
    run("manifests.py", &[]);
}

#[test]
fn rendered_pods_keep_their_mesh_through_updates_and_losses() {
    run("pods.py", &["namespaces"]);
}

#[test]
fn rendered_pops_join_one_mesh_and_answer_dns() {
    run("pops.py", &["namespaces", "dig"]);
}

#[test]
fn rendered_compose_services_keep_their_mesh_and_their_health_check() {
    run("services.py", &["namespaces"]);
}

mod long {
    use super::run;

    #[test]
    fn an_api_server_admits_the_chart_and_keeps_its_keys() {
        run("api_server.py", &["namespaces", "kubernetes"]);
    }

    #[test]
    fn all_files_of_a_release_hold_one_binary_and_its_licences() {
        run("release.py", &["namespaces", "buildah"]);
    }
}
