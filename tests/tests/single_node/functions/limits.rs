//! Scripts that misbehave, and workers that die.

use starling_tests::Latch;

use super::*;

const FAULTS: &str = r#"
    if (path === "/loop") try { for (;;); } finally { for (;;); }
    if (path === "/jobs") await new Promise(function again() { Promise.resolve().then(again); });
    if (path === "/pattern") /(a+)+$/.test("a".repeat(64) + "b");
    if (path === "/memory") for (const all = []; ; ) all.push(new ArrayBuffer(1 << 20));
    if (path === "/leak") for (globalThis.all = []; ; ) all.push(`${all.length}`.repeat(2000));
    if (path === "/stack") (function deeper() { deeper(); })();
    if (path === "/hang") await new Promise(() => {});
    if (path === "/fetches") for (;;) await fetch(new URL("/a", url));
    if (path === "/header") return new Response("", { headers: { a: "\x01" } });
    if (path === "/nothing") return;
    if (path === "/lacking") new WebSocketPair();
    if (path === "/tolerated") { ctx.passThroughOnException(); throw new Error("tolerated"); }
    if (path === "/read") { await request.text(); throw new Error("too late"); }
    if (path === "/open") return new Response(new TransformStream().readable);
    if (path === "/paused") return new Response(new ReadableStream({ pull: () => scheduler.wait(1e9) }));
    if (path === "/held") return fetch(request);
    if (path === "/errors") for (;;) try { null.a; } catch {}
    return new Response("fine");"#;

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_fails_its_own_request_and_harms_no_other() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").start().await;
    set(&node, FAULTS, &["--cpu", "500ms", "--memory", "8MiB", "--subrequests", "3"]).await;
    set(
        &node,
        "return new Response(String(globalThis.calls = (globalThis.calls ?? 0) + 1));",
        &["--service", "other"],
    )
    .await;
    let (pid, mut calls) = (status(&node).await["pid"].clone(), 0);
    for (targets, reason) in [
        (&["/loop", "/jobs", "/pattern", "/errors"][..], "function-cpu"),
        (&["/memory", "/leak"], "function-memory"),
        (&["/stack", "/hang", "/fetches", "/header", "/nothing", "/lacking"], "function-exception"),
    ] {
        for target in targets {
            fails(&node, target, reason).await;
            assert_eq!(get(&node, "/").await.text(), "fine", "after {target}");
            calls += 1;
            assert_eq!(node.send(Request::get("/").host(OTHER)).await.text(), calls.to_string());
        }
    }
    for text in [
        "stack size",
        "Too many subrequests",
        "WebSocketPair is not defined",
        "main.js:13",
        "`--cpu`",
        "`--memory`",
    ] {
        assert_eq!(printed(&node, text).await["function"], "main");
    }
    assert!(node.try_send(Request::get("/open").host(HOST)).await.is_err());
    assert_eq!(get(&node, "/tolerated").await.text(), "/tolerated");
    assert_eq!(status(&node).await["pid"], pid);
    let failed =
        node.metrics().await.get("starling_function_calls_total", &[("service", "site"), ("result", "cpu")]);
    assert_eq!(failed, Some(4.0));

    succeed(&node, &["set", "main", "--on-failure", "pass"]).await;
    assert_eq!(node.send(Request::new("POST", "/loop").host(HOST).body("body")).await.text(), "/loopbody");
    node.send(Request::new("POST", "/read").host(HOST).body("body")).await.expect_status(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_is_confined_and_is_replaced_when_it_dies() {
    let latch = Latch::new();
    let held = latch.clone();
    let origin = TestOrigin::start(move |_| Reply::new(200).head_waits_at(&held)).await;
    let node = builder(&origin, "[functions]\ncalls_max = 1").env("STARLING_TOKEN", "secret").start().await;
    set(&node, FAULTS, &[]).await;
    let pid = status(&node).await["pid"].to_string();
    let about = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
    assert!(about("status").contains("Seccomp:\t2") && !about("environ").contains("secret"));
    assert_eq!(
        std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count(),
        4,
        "the socket twice, and no output"
    );

    let kill = async {
        latch.reached(1).await;
        fails(&node, "/", "function-overload").await;
        assert!(std::process::Command::new("kill").args(["-9", &pid]).status().unwrap().success());
    };
    tokio::join!(fails(&node, "/held", "function-unavailable"), kill);
    assert_eq!(get(&node, "/").await.text(), "fine");

    succeed(&node, &["set", "main", "--timeout", "2s"]).await;
    fails(&node, "/held", "function-timeout").await;
    until("the call has ended", async || {
        Some(get(&node, "/").await.status).filter(|status| *status == 200).ok_or_else(String::new)
    })
    .await;
    assert!(node.try_send(Request::get("/paused").host(HOST)).await.is_err());
    let pid = status(&node).await["pid"].to_string();
    succeed(&node, &["delete", "main"]).await;
    until("the worker has ended", async || {
        (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()).ok_or_else(String::new)
    })
    .await;
}

/// Runs a command with one system call refused, or without executable memory, as systemd would.
pub(super) fn restricted(restriction: &str) -> [&str; 4] {
    const SCRIPT: &str = r#"
import ctypes, os, platform, struct, sys
seccomp, mprotect = {"x86_64": (317, 10), "aarch64": (277, 226)}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, seccomp)] if sys.argv[1] == "seccomp" else \
    [(0x20, 0, 0, 0), (0x15, 0, 3, mprotect), (0x20, 0, 0, 32), (0x45, 0, 1, 4)]
steps += [(6, 0, 0, 0x50001), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == 0 and prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0
os.execv(sys.argv[2], sys.argv[2:])"#;
    starling_tests::require("python");
    ["python3", "-c", SCRIPT, restriction]
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_sandbox_functions_run_only_if_the_operator_allows_it() {
    let origin = TestOrigin::start(echo).await;
    let node = builder(&origin, "").under(&restricted("seccomp")).start().await;
    let file = write(&node, "a.js", "export default { fetch: () => new Response('ran') }");
    let refused = functions(&node, &["set", "main", &file.display().to_string()]).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("offers no sandbox"), "{refused:?}");

    let allowed =
        builder(&origin, "[functions]\nallow_unsandboxed = true").under(&restricted("seccomp")).start().await;
    set_file(&allowed, &file, &[]).await;
    assert_eq!(get(&allowed, "/").await.text(), "ran");
    assert!(allowed.stderr().contains("without a sandbox"));
}
