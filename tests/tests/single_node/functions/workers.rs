//! Further workers, compiled code and readiness.

use std::{
    collections::HashSet,
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use futures_util::future::join_all;

use super::*;

/// The limit of a call's wait for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the node is ready, and returns how many loads have used kept code by then.
pub(super) async fn precompiled_when_ready(node: &Node) -> Option<f64> {
    until("the node is ready", async || {
        (node.admin_get("/readyz").await.status == 200).then_some(()).ok_or_else(String::new)
    })
    .await;
    node.metrics().await.get("starling_function_precompiled_loads_total", &[])
}

fn compiled_files(node: &Node) -> Vec<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    list(node.data().join("compiled")).flat_map(list).collect()
}

/// Makes eight calls at once, and returns the bodies. Each must succeed, unless it has really waited out [`TURN_TIMEOUT`].
async fn call_at_once(node: &Node) -> HashSet<String> {
    let call = async |_| {
        let begun = Instant::now();
        let response = get(node, "/").await;
        let has_missed_turn =
            begun.elapsed() >= TURN_TIMEOUT && response.cache_status().contains("function-overload");
        if has_missed_turn { None } else { Some(response.expect_status(200).text()) }
    };
    join_all((0..8).map(call)).await.into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_function_gets_further_workers_which_end_with_its_version() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    let script = "for (let i = 0; i < 1e6; i++); return new Response(globalThis.id ??= crypto.randomUUID());";
    set(&node, script, &[]).await;
    let wanted = std::thread::available_parallelism().unwrap().get().min(2);
    until("several workers respond", async || {
        let ids = call_at_once(&node).await;
        (ids.len() >= wanted).then_some(()).ok_or(format!("{ids:?}"))
    })
    .await;
    tokio::join!(call_at_once(&node), set(&node, "return new Response('new');", &[]));
    node.metric_is("starling_function_workers", &[], 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compiled_code_outlasts_a_restart_unless_it_is_damaged_and_goes_with_its_function() {
    let origin = TestOrigin::start(echo).await;
    let mut node = builder(&origin, "").start().await;
    for version in 0..5 {
        let script = format!(
            "import {{ Buffer }} from 'node:buffer';
            export default {{ fetch: () => new Response(Buffer.from(String(() => {version}))) }};"
        );
        set_file(&node, &write(&node, "main.js", &script), &[]).await;
    }
    assert_eq!(compiled_files(&node).len(), 3);
    for precompiled in [1.0, 0.0] {
        node.restart().await;
        assert_eq!(precompiled_when_ready(&node).await, Some(precompiled));
        assert_eq!(get(&node, "/").await.text(), "() => 4");
        for file in compiled_files(&node) {
            fs::File::options().write(true).open(file).unwrap().set_len(100).unwrap();
        }
    }
    succeed(&node, &["delete", "main"]).await;
    until("the files are gone", async || {
        compiled_files(&node).is_empty().then_some(()).ok_or_else(String::new)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_unready_while_a_function_loads_and_ready_once_that_has_failed() {
    let (origin, dir) = (TestOrigin::start(echo).await, tempfile::tempdir().unwrap());
    let program = dir.path().join("worker");
    let install = |command: String| {
        fs::write(&program, format!("#!/bin/sh\n{command}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    };
    // Only the worker for components can be replaced, so it runs a script here.
    install(format!("exec {:?} functions worker site", starling_tests::binary()));
    let mut node = builder(&origin, &format!("[functions]\nwasm_program = {program:?}")).start().await;
    let code = BASE64_STANDARD.encode("export default { fetch: () => new Response() }");
    let deployment =
        Request::new("PUT", "/v1/functions/site/main").header("content-type", "application/json");
    starling_tests::send(node.admin(), deployment.body(format!(r#"{{"wasm":"{code}"}}"#)))
        .await
        .expect_status(200);
    node.stop().await;
    install("while [ -e $0 ]; do /bin/sleep 0.05; done".to_owned());
    node.restart().await;
    node.admin_get("/readyz").await.expect_status(503);
    fs::remove_file(&program).unwrap();
    precompiled_when_ready(&node).await;
    fails(&node, "/", "function-unavailable").await;
}
