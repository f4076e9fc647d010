//! `[alerts]`.

use starling_tests::{Mesh, TestCa};

use super::*;

fn settings(webhook: &TestOrigin) -> String {
    format!("[alerts]\nurl = '{}'\ninterval_ms = 100\nfor_ms = 300\n", webhook.url())
}

/// Every alert of this name that the webhook got, with repeats.
fn alerts(webhook: &TestOrigin, name: &str) -> Vec<Value> {
    let all =
        webhook.requests().into_iter().flat_map(|call| json(call.body)["alerts"].as_array().unwrap().clone());
    all.filter(|alert| alert["labels"]["alertname"] == name).collect()
}

async fn fired_and_was_resolved_once(webhook: &TestOrigin, name: &str) -> Value {
    let all = at_least(2, async || alerts(webhook, name)).await;
    assert_eq!(all.iter().map(|alert| &alert["status"]).collect::<Vec<_>>(), ["firing", "resolved"]);
    assert_eq!(all[0]["id"], all[1]["id"]);
    all[0]["labels"].clone()
}

async fn evaluator(mesh: &Mesh) -> String {
    // Another node can evaluate until it has met this one.
    let peers = mesh.peers_at(&mesh.names()[0]).await;
    let lowest = mesh.names().into_iter().min_by_key(|name| peers.get(name).unwrap().id.clone()).unwrap();
    until("only the node with the lowest id evaluates", async || {
        let mut names = Vec::new();
        for node in mesh.running() {
            if node.metrics().await.get("starling_alerts_evaluator", &[]) == Some(1.0) {
                names.push(node.name().to_owned());
            }
        }
        if names == [lowest.as_str()] { Ok(names.remove(0)) } else { Err(format!("{names:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mesh_alerts_once_though_its_evaluator_dies() {
    let (origin, webhook) = (origin().await, receiver(200).await);
    let service = format!(
        "[mesh]\nsuspect_after_ms = 3000\ndead_after_ms = 6000\n\
         [[services]]\nname = 'shop'\nhosts = ['*']\norigins = ['{}']\nhealth = {{ interval_ms = 200 }}\n",
        origin.url()
    );
    let mut mesh = Mesh::builder()
        .pop("eu", "lon", 3)
        .args(&["--region-expect", "3"])
        .toml(&(settings(&webhook) + &service))
        .start()
        .await;
    mesh.led("eu", 3).await;
    let first = evaluator(&mesh).await;
    origin.answer(|_| Reply::new(503));
    mesh.node(&first).metric_is("starling_alerts_sent_total", &[], 1.0).await;
    for node in mesh.running() {
        assert_eq!(node.admin_json("/v1/alerts").await["alerts"][0], alerts(&webhook, "OriginDown")[0]);
    }

    mesh.kill9(&first).await;
    let second = evaluator(&mesh).await;
    mesh.node(&second)
        .purge(serde_json::json!({ "all": true, "wait": "committed", "timeout_ms": 30_000 }))
        .await;
    at_least(1, async || alerts(&webhook, "PurgeIncomplete")).await;
    assert_eq!(alerts(&webhook, "OriginDown").len(), 1);
    origin.answer(|_| Reply::new(200));
    mesh.node(&second).metric_is("starling_alerts_sent_total", &[], 2.0).await;

    // It comes back with an alert on its disk that has been resolved since.
    mesh.restart(&first).await;
    assert_eq!(fired_and_was_resolved_once(&webhook, "PurgeIncomplete").await["node"], first);
    assert_eq!(fired_and_was_resolved_once(&webhook, "OriginDown").await["service"], "shop");
}

#[tokio::test]
async fn misses_errors_and_an_open_circuit_raise_alerts() {
    let (origin, webhook) = (origin().await, receiver(200).await);
    let toml = settings(&webhook) + "requests_min = 10\nerrors_max_percent = 20\n";
    let node = Node::builder().origin(origin.url()).toml(toml).start().await;
    let mut number = 0;
    let mut load = async |step: usize, name: &str, count: usize| {
        let ask = async || {
            number += step;
            node.get(&format!("/{number}")).await;
            alerts(&webhook, name)
        };
        at_least(count, ask).await
    };
    load(1, "HitRatioLow", 1).await;
    load(0, "HitRatioLow", 2).await;
    fired_and_was_resolved_once(&webhook, "HitRatioLow").await;
    assert!(alerts(&webhook, "ErrorRateHigh").is_empty());
    let address = origin.address();
    origin.stop().await;
    load(1, "OriginDown", 1).await;
    load(1, "ErrorRateHigh", 1).await;
    let _origin = TestOrigin::start_at(address, |_| Reply::new(200)).await;
    load(1, "OriginDown", 2).await;
    fired_and_was_resolved_once(&webhook, "OriginDown").await;
}

#[tokio::test]
async fn an_alert_outlasts_a_failing_webhook_and_a_restart() {
    let (origin, down, webhook) = (origin().await, receiver(500).await, receiver(200).await);
    let dir = tempfile::tempdir().unwrap();
    let issue = || TestCa::new().issue(dir.path(), "shop", &["shop.test"]);
    let (files, key) = (issue(), rcgen::KeyPair::generate().unwrap());
    let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    params.not_after = (std::time::SystemTime::now() + std::time::Duration::from_secs(3 * 86_400)).into();
    std::fs::write(&files.cert, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&files.key, key.serialize_pem()).unwrap();
    let mut node =
        Node::builder().origin(origin.url()).certificate(&files).toml(settings(&down)).start().await;
    down.asked("/", 2).await;
    problem(&node, "[alerts]").await;
    issue();
    node.restart().await;
    reload(&node, &settings(&webhook)).await;
    assert_eq!(fired_and_was_resolved_once(&webhook, "CertificateExpiring").await["hosts"], "shop.test");
}
