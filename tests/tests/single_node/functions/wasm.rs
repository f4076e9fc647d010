//! Components, in the worker `starling-wasm`.

use starling_tests::require;

use super::{limits::restricted, *};

#[tokio::test(flavor = "multi_thread")]
async fn a_component_answers_fetches_and_has_limits_with_and_without_executable_memory() {
    require("wasm_worker");
    let origin = TestOrigin::start(echo).await;
    let keys =
        format!("[functions]\nwasm_program = {:?}", workspace().join("target/wasm/debug/starling-wasm"));
    for builder in [builder(&origin, &keys), builder(&origin, &keys).under(&restricted("executable memory"))]
    {
        let mut node = builder.start().await;
        let broken = functions(
            &node,
            &["set", "main", &write(&node, "a.wasm", "\0asm\x01\0\0\0").display().to_string()],
        )
        .await;
        assert!(broken.code == Some(1) && broken.stderr.contains("component"), "{broken:?}");
        set_file(&node, &fixture("component.wasm"), &["--cpu", "500ms", "--memory", "32MiB"]).await;
        node.restart().await;
        assert_eq!(workers::precompiled_when_ready(&node).await, Some(1.0));
        for (target, reason) in [
            ("/loop", "function-cpu"),
            ("/memory", "function-memory"),
            ("/stack", "function-exception"),
            ("/trap", "function-exception"),
        ] {
            fails(&node, target, reason).await;
            assert_eq!(get(&node, "/").await.text(), "hello from a component\n");
        }
        assert!(
            printed(&node, "unreachable").await["console"]
                .as_str()
                .unwrap()
                .starts_with("hello from a component\n")
        );
        let fetches = origin.count("/origin");
        for _ in 0..2 {
            assert_eq!(get(&node, "/origin").await.text(), "/origin");
        }
        assert_eq!(origin.count("/origin"), fetches + 1);
        let threads = std::fs::read_dir(format!("/proc/{}/task", status(&node).await["pid"])).unwrap();
        assert!(threads.flatten().all(|thread| {
            std::fs::read_to_string(thread.path().join("status")).unwrap().contains("Seccomp:\t2")
        }));
    }
}
