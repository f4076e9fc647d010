//! Holds the predictions of `starling plan` against a node.

use std::{path::PathBuf, time::Duration};

use serde_json::Value;
use starling_tests::{
    Node, Received, Reply, Request, TestOrigin, readers::refusals_of_part, starling, starling_within, until,
};

/// A node that writes an access log. `more` continues its service.
async fn site(origin: &TestOrigin, store: &str, more: &str) -> (Node, PathBuf) {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let log = dir.path().join("access.log");
    let toml = format!(
        "[log]\naccess = \"full\"\naccess_file = {log:?}\n[store]\n{store}\n\
         [[services]]\nname = \"site\"\nhosts = [\"*\"]\norigins = [{:?}]\n{more}",
        origin.url()
    );
    (Node::builder().toml(toml).start_in(dir).await, log)
}

/// Sends the requests in turn, and returns the percentage of hits once the log has them all.
async fn play((node, log): &(Node, PathBuf), requests: &[Request]) -> f64 {
    let (mut connection, mut hits) = (node.connect().await, 0);
    for request in requests {
        hits += u32::from(connection.send(request).await.expect("a response").expect_status(200).is_hit());
    }
    until("the log has every request", async || {
        let lines = std::fs::read_to_string(log).unwrap_or_default().lines().count();
        if lines == requests.len() { Ok(()) } else { Err(format!("{lines} lines")) }
    })
    .await;
    100.0 * f64::from(hits) / requests.len() as f64
}

async fn plan(arguments: &[&str]) -> Value {
    let output = starling(&[&["plan"], arguments, &["--json"]].concat()).await;
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{}", output.stderr))
}

fn named<'a>(plan: &'a Value, list: &str, name: &str) -> &'a Value {
    let found = plan[list].as_array().into_iter().flatten().find(|one| one["name"] == name);
    found.unwrap_or_else(|| panic!("{name} is not in {plan:#}"))
}

fn assert_near(plan: &Value, figure: &str, measured: f64) {
    let predicted = named(plan, "figures", figure)["value"].as_f64().expect("a number");
    println!("{figure}: {predicted:.1} % predicted, {measured:.1} % measured");
    assert!((predicted - measured).abs() <= 2.0, "{figure} is {measured} at a node: {plan:#}");
}

/// A seeded sequence of numbers below a limit, of which the low ones are popular.
fn popular() -> impl FnMut(u32) -> u32 {
    let mut state = 7_u64;
    move |limit| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        f64::from(limit + 1).powf((state >> 11) as f64 / (1_u64 << 53) as f64) as u32 - 1
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_the_predicted_hit_ratio_in_memory_and_on_disk() {
    let size =
        |request: &Received| 500 + request.path()[1..].parse::<usize>().expect("a number") * 7919 % 30_000;
    let origin = TestOrigin::start(move |request| Reply::cacheable(vec![b'x'; size(request)])).await;
    let mut next = popular();
    let requests: Vec<_> = (0..2500).map(|_| Request::get(&format!("/{}", next(1500)))).collect();
    for disk in ["0", "5MiB"] {
        let site =
            site(&origin, &format!("memory_bytes_max = \"1MiB\"\ndisk_bytes_max = {disk:?}"), "").await;
        let measured = play(&site, &requests).await;
        let log = site.1.to_str().expect("the path is text");
        assert_near(
            &plan(&["hit-ratio", "--log", log, "--memory", "1MiB", "--disk", disk]).await,
            "hit_ratio",
            measured,
        );
    }
}

/// `STARLING_TRACE` names a file with lines of `NUMBER [SIZE]`, and `STARLING_SIZES` lists `MEMORY/DISK` with spaces.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs a trace"]
async fn a_node_has_the_hit_ratio_that_is_predicted_for_a_trace() {
    let [trace, sizes] = ["STARLING_TRACE", "STARLING_SIZES"].map(|name| std::env::var(name).expect(name));
    let lines = std::fs::read_to_string(&trace).expect("the trace is text");
    for (memory, disk) in sizes.split(' ').filter_map(|sizes| sizes.split_once('/')) {
        // The size travels in a header that is no credential.
        let size =
            |request: &Received| request.header("width").and_then(|size| size.parse().ok()).unwrap_or(2000);
        // A node can fetch an evicted slice again only with a validator.
        let origin = TestOrigin::start(move |request| match vec![b'x'; size(request)] {
            body if body.len() > 256 << 10 => Reply::file(request, body.into(), "\"1\""),
            body => Reply::cacheable(body),
        })
        .await;
        let store = format!("[store]\nmemory_bytes_max = {memory:?}\ndisk_bytes_max = {disk:?}\n");
        let toml = store + "[limits]\nrequests_per_connection_max = 1_000_000_000\n";
        let node = Node::builder().origin(origin.url()).toml(toml).start().await;
        let (mut connection, mut hits) = (node.connect().await, 0);
        for line in lines.lines() {
            let (object, size) = line.split_once(' ').unwrap_or((line, "-"));
            let response = connection.send(&Request::get(&format!("/{object}")).header("width", size)).await;
            hits += u32::from(response.expect("a response").expect_status(200).is_hit());
        }
        let arguments = ["plan", "hit-ratio", "--json", "--log", &trace, "--object-size", "2000"];
        let arguments = [&arguments[..], &["--memory", memory, "--disk", disk]].concat();
        let output = starling_within(Duration::from_secs(600), &arguments).await;
        print!("{memory}/{disk} ");
        let measured = 100.0 * f64::from(hits) / lines.lines().count() as f64;
        assert_near(&serde_json::from_str(&output.stdout).expect(&output.stderr), "hit_ratio", measured);
    }
}

/// A news site. Only its files and its campaign pages are cached as they should be.
fn news(request: &Received) -> Reply {
    let page =
        Reply::new(200).header("content-type", "text/html").body(format!("<h1>{}</h1>", request.path()));
    match request.path().split('/').nth(1).unwrap_or_default() {
        "live" => page.header("cache-control", "no-store"),
        "account" => page.header("cache-control", "private"),
        "articles" => {
            page.header("cache-control", "no-cache").header("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT")
        }
        "shop" => page.header("cache-control", "max-age=600").header("vary", "User-Agent"),
        _ => page.header("cache-control", "max-age=600"),
    }
}

fn visits() -> Vec<Request> {
    let mut next = popular();
    let visit = |at: u32| match at % 20 {
        0..=8 => Request::get(&format!("/static/{}.css", next(20))),
        9..=12 => Request::get(&format!("/offers/{}?utm_source=mail&fbclid={at}", next(10))),
        13..=15 => {
            Request::get(&format!("/articles/{}", next(10))).header("cookie", &format!("visitor={at}"))
        }
        16 | 17 => Request::get(&format!("/live/{}", next(5))),
        18 => Request::get(&format!("/shop/{}", next(2)))
            .header("user-agent", &format!("Mozilla/5.0 Build/{at}")),
        _ => Request::get("/account/home"),
    };
    (0..1200).map(visit).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_planted_causes_are_named_and_their_changes_gain_what_they_promise() {
    let (origin, visits) = (TestOrigin::start(news).await, visits());
    let before = site(&origin, "", "").await;
    let measured = play(&before, &visits).await;
    assert!((40.0..50.0).contains(&measured), "{measured}");
    let plan = plan(&["hit-ratio", "--log", before.1.to_str().expect("the path is text")]).await;
    assert_near(&plan, "hit_ratio", measured);
    let changes = plan["changes"].as_array().expect("a list");
    let text = |change: &Value, field: &str| change[field].as_str().expect("a text").to_owned();
    let causes: Vec<_> = changes.iter().map(|change| text(change, "cause")).collect();
    assert_eq!(causes, ["query", "cookie", "no-store", "vary"], "{plan:#}");
    for change in changes.iter().filter(|change| change["place"] == "service") {
        assert_eq!(refusals_of_part(&before.0, &text(change, "paste")).await, [""; 0]);
    }

    let try_changes = async |changes: &[Value]| {
        let pastes = |place: &str| {
            let at_place = changes.iter().rev().filter(|change| change["place"] == place);
            at_place.map(|change| text(change, "paste")).collect::<String>()
        };
        let header = pastes("origin");
        origin.answer(move |request| match header.trim().split_once(": ") {
            Some((name, value)) if request.path().starts_with("/live/") => news(request).header(name, value),
            _ => news(request),
        });
        play(&site(&origin, "", &pastes("service")).await, &visits).await
    };
    for change in changes {
        let gain = try_changes(std::slice::from_ref(change)).await - measured;
        let promised = change["gain_points"].as_f64().expect("a number");
        println!("{}: {promised:.1} points promised, {gain:.1} gained", change["cause"]);
        assert!((gain - promised).abs() <= 1.0, "{change:#} gains {gain}");
    }
    assert_near(&plan, "hit_ratio_after", try_changes(changes).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposed_rule_leaves_the_cookies_of_personal_paths_and_of_forms() {
    let origin = TestOrigin::start(news).await;
    let others = [("GET", "/articles/my-account/1"), ("POST", "/articles/2")];
    let visits = [("GET", "/articles/1"); 50].into_iter().chain(others);
    let visits: Vec<_> =
        visits.map(|(method, path)| Request::new(method, path).header("cookie", "a=1")).collect();
    let before = site(&origin, "", "").await;
    play(&before, &visits).await;
    let plan = plan(&["hit-ratio", "--log", before.1.to_str().expect("the path is text")]).await;
    let after = site(&origin, "", plan["changes"][0]["paste"].as_str().expect("a rule")).await;
    assert_near(&plan, "hit_ratio_after", play(&after, &visits).await);
    for (_, path) in others {
        assert_eq!(origin.last(path).expect("the origin was asked").header("cookie"), Some("a=1"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_analytics_supply_the_inputs_that_are_not_stated() {
    let origin = TestOrigin::start(news).await;
    let site = site(&origin, "", "").await;
    let measured = play(&site, &visits()[..100]).await;
    let admin = site.0.admin_url();
    let latency = until("the analytics have every request", async || {
        let plan = plan(&["latency", "--last", "5m", "--origin-time", "1s", "--admin", &admin]).await;
        if named(&plan, "inputs", "hit_ratio")["value"] == measured {
            Ok(plan)
        } else {
            Err(format!("{plan:#}"))
        }
    })
    .await;
    let sources =
        ["hit_ratio", "origin_time", "dns"].map(|name| named(&latency, "inputs", name)["source"].clone());
    assert_eq!(sources, ["analytics", "stated", "default"]);
    assert_near(&latency, "without_cdn", 1530.0);
    let text = starling(&["plan", "hit-ratio", "--last", "5m", "--admin", &admin]).await.stdout;
    assert!(text.contains("measured_hit_ratio") && text.contains("CDN-Cache-Control"), "{text}");
    let wrong = site.0.admin_get("/v1/plan/latency?hit_ratio=200").await.expect_status(422).text();
    assert!(wrong.contains("\"field\":\"hit_ratio\""), "{wrong}");
    assert_eq!(starling(&["plan", "latency", "--hit-ratio", "200"]).await.code, Some(2));
}
