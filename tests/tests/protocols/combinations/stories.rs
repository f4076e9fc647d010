//! Combinations with known right values. `stories.txt` describes their form.

use std::{fs, sync::atomic::Ordering::SeqCst};

use serde_json::{Value, json};
use starling_tests::{starling, until};

use super::{
    fixture::{Fixture, Nodes, is_hit, parameter, text},
    service::{Service, is_refused},
    visit::{VISITORS, Visit, token},
};

#[tokio::test]
async fn each_combination_has_its_right_value_on_one_node() {
    play(include_str!("stories.txt"), 1, &[]).await;
}

#[tokio::test]
async fn each_combination_has_its_right_value_on_three_nodes() {
    play(include_str!("stories.txt"), 3, &[]).await;
}

#[tokio::test]
#[ignore = "STARLING_FORMER_BINARY must name a release that guessed keys from the conditions of rules"]
async fn an_upgrade_drops_only_the_objects_with_wrong_keys() {
    let former = std::env::var("STARLING_FORMER_BINARY").expect("STARLING_FORMER_BINARY is set");
    let marker = tempfile::NamedTempFile::new().unwrap();
    // Only the first start finds the marker.
    let script =
        format!("if rm {:?}; then exec {former:?} \"$@\"; else exec \"$0\" \"$@\"; fi", marker.path());
    play(include_str!("upgrade.txt"), 1, &["sh", "-c", &script]).await;
}

#[tokio::test]
async fn a_refresh_repeats_nothing_that_identifies_a_visitor() {
    // By default, the first request of the node's own would be a confirmation.
    let mut service = Service::default();
    service.add("policy-stated");
    let fixture = Fixture::start(vec![service], 1).await;
    let visit = visit("eve GET /short | x-access-key: of-eve | referer: http://of-eve.test/");
    let mut ids = Vec::new();
    let refresh = until("the object is refreshed, or fetched twice more", async || {
        ids.push(
            parameter(&fixture.send(0, "www.s0.test", &visit).await, "starling-debug", "request_id")
                .to_owned(),
        );
        let refresh = fixture
            .origin
            .requests()
            .into_iter()
            .find(|one| !ids.contains(&one.joined("starling-request-id")));
        if refresh.is_some() || fixture.origin.total() > 2 { Ok(refresh) } else { Err(String::new()) }
    })
    .await;
    let head = format!("{:?}", refresh.map(|refresh| refresh.headers));
    assert!(!head.contains("of-eve") && !head.contains(visit.visitor.address), "{head}");
}

async fn play(script: &'static str, nodes: usize, command: &[&str]) {
    let (mut services, mut stories, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for story in script.split("\n\n").skip(1) {
        let (title, lines) = story.split_once('\n').unwrap();
        let (parts, steps): (Vec<_>, Vec<_>) = lines.lines().partition(|line| line.starts_with("with "));
        let mut service = Service::default();
        parts.iter().flat_map(|line| line["with ".len()..].split(" + ")).for_each(|part| service.add(part));
        if title.contains('`') && is_refused(&service).await {
            failures.push(format!("{title}\nthe service is refused"));
            continue;
        }
        services.push(service);
        stories.push((title, steps.into_iter()));
    }
    let mut fixture = Fixture::start_under(command, services, nodes).await;
    for id in 0..stories.len() {
        fixture.deploy(id).await;
    }
    loop {
        for (id, (title, steps)) in stories.iter_mut().enumerate() {
            let mut key = String::new();
            for line in steps.take_while(|line| *line != "restart") {
                let (step, expected) = line.split_once(" => ").unwrap_or((line, ""));
                let result = perform(&fixture, id, step, &mut key).await;
                let holds = |text: &str| {
                    result.contains(&text.trim_start_matches('!').replace("KEY", &key))
                        != text.starts_with('!')
                };
                if let Some(wrong) = expected.split(", ").find(|one| !one.split(" or ").any(holds)) {
                    failures.push(format!("{title}\n{step} => {wrong}\n  {result}"));
                    break;
                }
            }
        }
        match &mut fixture.nodes {
            Nodes::One(node) if failures.is_empty() && stories.iter().any(|(_, steps)| steps.len() > 0) => {
                node.restart().await
            }
            _ => break,
        }
    }
    assert!(failures.is_empty(), "{} stories fail:\n\n{}", failures.len(), failures.join("\n\n"));
}

/// Returns all that can be observed of a step. `key` is that of the last response.
async fn perform(fixture: &Fixture, id: usize, step: &'static str, key: &mut String) -> String {
    let (name, host, site) = (format!("s{id}"), format!("www.s{id}.test"), &fixture.sites[id]);
    let fill =
        |text: &str| text.replace("HOST", &host).replace("NAME", &name).replace("TOKEN", &token(&host));
    let (verb, rest) = step.split_once(' ').unwrap_or((step, ""));
    match verb {
        "why" | "rules/explain" | "ring" => fixture.predict(verb, id, &host, &visit(rest)).await.to_string(),
        "preview" => {
            fixture.admin(0, "POST", "/v1/purge-preview", &json!({"urls": [fill(rest)]})).await.to_string()
        }
        "api" => fixture.admin(0, "GET", rest, &Value::Null).await.to_string().replace(&host, "HOST"),
        "change" => site.version.fetch_add(1, SeqCst).to_string(),
        "purge" => {
            let (kind, selector) = rest.split_once(' ').unwrap();
            site.version.fetch_add(1, SeqCst);
            fixture.purge(id, kind, &fill(selector)).await;
            String::new()
        }
        "starling" => {
            let (mut parts, mut service) = (rest.split(" + "), site.service.clone());
            let (file, mut line) = (fixture.node(0).dir().join("draft.toml"), fill(parts.next().unwrap()));
            parts.for_each(|part| service.add(part));
            let mut toml = service.toml(&name, &fixture.origin.address().to_string());
            match line.contains("--config") {
                true => toml.insert_str(0, "[[services]]\n"),
                false => line += &format!(" --admin {}", fixture.node(0).admin_url()),
            }
            fs::write(&file, toml).unwrap();
            let output =
                starling(&Vec::from_iter(line.replace("FILE", file.to_str().unwrap()).split(' '))).await;
            if let Nodes::Three(mesh) = &fixture.nodes {
                mesh.converged().await;
            }
            format!("exit={} {}{}", output.code.unwrap_or(-1), output.stdout, output.stderr)
        }
        _ => {
            let before = fixture.origin.total();
            let response = fixture.send(id, &host, &visit(step)).await;
            parameter(&response, "starling-debug", "key").clone_into(key);
            let request_id = parameter(&response, "starling-debug", "request_id");
            let log = until("the log has the request", async || {
                fixture.log().remove(request_id).ok_or(format!("{step}: {response:?}"))
            })
            .await;
            let fetches =
                fixture.origin.requests().into_iter().skip(before).filter(|one| one.joined("host") == host);
            let fetches: Vec<_> =
                fetches.map(|one| format!("fetched {} {}", one.target, one.joined("referer"))).collect();
            let head = response.headers.iter().filter(|(name, _)| name != "starling-debug");
            let head = Vec::from_iter(head.map(|(name, value)| format!("{name}: {}", value.to_lowercase())))
                .join(" | ");
            let (status, hit, bytes) =
                (response.status, if is_hit(&response) { "HIT" } else { "MISS" }, response.body.len());
            format!(
                "<{status}> {hit} bytes={bytes} {} | {head} | fetches={} {fetches:?} {}",
                text(&response),
                fetches.len(),
                log.trim()
            )
        }
    }
}

fn visit(line: &'static str) -> Visit {
    let mut parts = line.split(" | ");
    let [name, method, target] = Vec::from_iter(parts.next().unwrap().split(' '))[..] else {
        panic!("{line}")
    };
    let visitor = VISITORS.iter().find(|visitor| visitor.name == name).expect(line);
    Visit {
        method,
        fields: parts.map(|field| field.split_once(": ").unwrap()).collect(),
        ..Visit::new(visitor, target)
    }
}
