//! The leader dies in the middle of hundreds of purges.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};

use super::*;

const AT_A_TIME: usize = 16;
/// Purges after which the leader is killed; three times as many are asked for in all.
fn kill_after() -> usize {
    if starling_tests::long_mode() { 300 } else { 100 }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_purges_are_applied_once_everywhere_and_failures_are_reported() {
    let versioned = VersionedOrigin::start().await;
    let mut mesh = region_of_three(&versioned).await;
    let (kill_after, purges) = (kill_after(), 3 * kill_after());
    let targets: Vec<String> = (0..purges).map(|number| format!("/p/{number}")).collect();
    for target in &targets {
        all_answer(&mesh, target, 1).await;
    }
    let version = versioned.next();
    let leader = mesh.led("eu", 3).await;
    let admins: Vec<std::net::SocketAddr> = mesh.running().map(Node::admin).collect();
    let done = Arc::new(AtomicU64::new(0));
    let counting = Arc::clone(&done);
    let asked = stream::iter(targets.clone().into_iter().enumerate()).map(move |(number, target)| {
        let (admin, done) = (admins[number % admins.len()], Arc::clone(&counting));
        async move {
            let order = json!({ "urls": [format!("http://{HOST}{target}")], "wait": "committed", "timeout_ms": 20_000 });
            let request = Request::new("POST", "/v1/purge")
                .header("content-type", "application/json")
                .body(order.to_string());
            let outcome = starling_tests::try_send(admin, request).await;
            done.fetch_add(1, SeqCst);
            (target, outcome)
        }
    });
    let all = tokio::spawn(asked.buffer_unordered(AT_A_TIME).collect::<Vec<_>>());
    starling_tests::until("some purges are done", async || match done.load(SeqCst) as usize {
        enough if enough >= kill_after => Ok(()),
        few => Err(few.to_string()),
    })
    .await;
    mesh.kill9(&leader).await;
    let outcomes = all.await.expect("the purges end");

    let (mut acknowledged, mut told, mut ids) = (Vec::new(), 0, BTreeSet::new());
    for (target, outcome) in outcomes {
        match outcome {
            Ok(response) if response.status == 200 => {
                let receipt: Value = serde_json::from_str(&response.text()).expect("a receipt");
                let id = receipt["id"].as_str().expect("an id").to_owned();
                assert!(ids.insert(id.clone()), "{id} was given twice");
                acknowledged.push((target, id));
            }
            Ok(response) => {
                assert_eq!(response.status, 503, "{target}: {}", response.text());
                told += 1;
            }
            // The node that was asked is the one that was killed.
            Err(_) => told += 1,
        }
    }
    println!("{} acknowledged, {told} failed or unknown, of {purges}", acknowledged.len());
    assert!(acknowledged.len() >= kill_after);
    mesh.restart(&leader).await;
    stands_again(&mesh).await;
    for (target, id) in &acknowledged {
        all_answer(&mesh, target, version).await;
        for node in mesh.running() {
            node.admin_get(&format!("/v1/purge/{id}")).await.expect_status(200);
        }
    }
}
