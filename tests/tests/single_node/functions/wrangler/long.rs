//! Generated projects, which `starling` must read as Wrangler does. `judge.cjs` draws them, and asks Wrangler for the right values.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
};

use serde::{Deserialize, de::DeserializeOwned};
use starling_tests::{Sidecar, binary, require, try_send};
use tokio::process::Command;

use super::*;

const PACKAGES: &str = "target/tools/wrangler/node_modules";

#[derive(Debug, Deserialize)]
struct Deployment {
    dir: PathBuf,
    options: Vec<String>,
    variables: BTreeMap<String, String>,
    /// The project's files, for the message of a failure.
    shown: String,
    /// Wrangler refuses a project that has none.
    expected: Option<Expected>,
}

#[derive(Debug, Deserialize)]
struct Expected {
    name: String,
    kv: Value,
    /// What the script answers: its file, what the bundler has put in, and its variables.
    answer: Value,
    requests: Vec<Visit>,
}

#[derive(Debug, Deserialize)]
struct Visit {
    host: String,
    target: String,
    runs_script: bool,
}

#[derive(Deserialize)]
struct Development {
    dir: String,
    environment: String,
    shown: String,
    variables: Value,
}

/// Lets `judge.cjs` write so many projects of a kind.
async fn draw<T: DeserializeOwned>(kind: &str, count: usize) -> (TempDir, Vec<T>) {
    require("wrangler");
    let dir = tempfile::tempdir().unwrap();
    // The native program starts much faster than its wrapper for Node.js.
    let platform =
        fs::read_dir(workspace().join(PACKAGES).join("@esbuild")).unwrap().next().unwrap().unwrap();
    fs::create_dir(dir.path().join("node_modules")).unwrap();
    symlink(platform.path(), dir.path().join("node_modules/esbuild")).unwrap();

    let mut judge = Command::new("node");
    judge.arg(workspace().join("tests/tests/single_node/functions/wrangler/judge.cjs"));
    judge.args([kind, &count.to_string()]).current_dir(dir.path());
    judge.env_clear().env("PATH", std::env::var("PATH").unwrap()).env("HOME", dir.path());
    judge.env("NODE_PATH", workspace().join(PACKAGES)).env("WRANGLER_SEND_METRICS", "false");
    let output = judge.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let cases = serde_json::from_slice(&fs::read(dir.path().join("cases.json")).unwrap()).unwrap();
    (dir, cases)
}

async fn deploy_all(kind: &str, count: usize) {
    let (_dir, cases) = draw::<Deployment>(kind, count).await;
    let (_origin, node) = start().await;
    let mut counts = BTreeMap::<_, usize>::new();
    for Deployment { dir, options, variables, shown, expected } in cases {
        let shown = format!("{dir:?} {options:?} {variables:?}\n{shown}");
        let mut command = Command::new(binary());
        command.args(["deploy", "--admin", &node.admin_url()]).args(options).current_dir(dir);
        let output = command.env_clear().envs(variables).output().await.unwrap();
        assert_eq!(output.status.code(), Some(expected.is_none().into()), "{output:?}\n{shown}");
        *counts.entry(if expected.is_some() { "deployed" } else { "refused" }).or_default() += 1;
        let Some(expected) = expected else { continue };

        let listed = node.admin_json("/v1/functions").await;
        assert_eq!(listed["functions"][0]["name"], expected.name, "{shown}");
        assert_eq!(listed["functions"][0]["versions"][0]["kv"], expected.kv, "{shown}");
        for visit in &expected.requests {
            let text = node.send(Request::get(&visit.target).host(&visit.host)).await.text();
            let answer = serde_json::from_str::<Value>(&text).ok();
            assert_eq!(
                answer.as_ref(),
                visit.runs_script.then_some(&expected.answer),
                "{visit:?} {text}\n{shown}"
            );
            *counts.entry(if visit.runs_script { "calls" } else { "other requests" }).or_default() += 1;
        }
        succeed(&node, &["delete", &expected.name]).await;
    }
    println!("{counts:?}");
    assert_eq!(counts.len(), 4, "a situation never arose");
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_workers_get_the_names_bindings_and_requests_that_wrangler_gives_them() {
    deploy_all("worker", 150).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_pages_projects_get_the_bindings_and_requests_that_wrangler_gives_them() {
    deploy_all("pages", 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_files_of_secrets_give_the_values_that_wrangler_reads() {
    let (_dir, cases) = draw::<Development>("secrets", 24).await;
    for Development { dir, environment, shown, variables } in cases {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut dev = Sidecar::start(&[
            "functions",
            "dev",
            &dir,
            "--env",
            &environment,
            "--listen",
            &address.to_string(),
        ]);
        dev.until("the project is loaded", |lines| lines.iter().any(|line| line.starts_with("loaded"))).await;
        let text = try_send(address, Request::get("/")).await.unwrap().text();
        dev.signal("INT").await;
        dev.exited().await;
        assert_eq!(
            serde_json::from_str::<Value>(&text).unwrap()["variables"],
            variables,
            "{environment}\n{shown}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrangler_compiles_the_functions_of_a_pages_project() {
    require("wrangler");
    let (_origin, node) = start().await;
    let files = [
        (
            "wrangler.toml",
            "name = 'site'\npages_build_output_dir = 'public'\ncompatibility_date = '2025-01-01'\ncompatibility_flags = ['nodejs_compat']",
        ),
        (
            "functions/users/[id].ts",
            "export const onRequestGet = ({ params }: any) => new Response(Buffer.from(params.id).toString('hex'));",
        ),
        (
            "functions/staff/_middleware.js",
            "export const onRequest = () => new Response('no', { status: 403 });",
        ),
    ];
    let dir = project(&files, "public/index.html public/staff/plan.txt");
    symlink(workspace().join(PACKAGES), dir.path().join("node_modules")).unwrap();
    deploy(&node, &dir).await;
    expect(&node, "/ 200 public/index.html; /users/7 200 37; /staff/plan.txt 403 no").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundler_that_outlasts_an_idle_connection_causes_no_complaint() {
    require("wrangler");
    let (_origin, node) = start().await;
    let slow =
        format!("#!/bin/sh\nsleep 15\nexec '{}/.bin/esbuild' \"$@\"", workspace().join(PACKAGES).display());
    let config = "main = 'main.js'\nassets.directory = 'public'";
    let dir = project(
        &[("wrangler.toml", config), ("main.js", SCRIPT), ("node_modules/.bin/esbuild", &slow)],
        "public/a",
    );
    fs::set_permissions(dir.path().join("node_modules/.bin/esbuild"), fs::Permissions::from_mode(0o755))
        .unwrap();
    let output = send(&node, &["deploy"], &dir).await;
    assert!(output.code == Some(0) && !output.stderr.contains("connection"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_only_its_indentation_would_make_too_large_is_deployed() {
    require("wrangler");
    let (_origin, node) = start().await;
    let nested = format!(
        "export function f(a) {{{}{}{}}}",
        "if (a) {".repeat(100),
        "a();".repeat(60_000),
        "}".repeat(100)
    );
    let dir = project(&[("wrangler.toml", "main = 'main.js'"), ("main.js", &(nested + SCRIPT))], "");
    symlink(workspace().join(PACKAGES), dir.path().join("node_modules")).unwrap();
    deploy(&node, &dir).await;
    expect(&node, "/ 200").await;
}
