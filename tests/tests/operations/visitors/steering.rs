//! A node steers DNS clients and a video player among mock CDNs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Instant,
};

use serde_json::{Value, json};
use starling_tests::{Node, Reply, TestOrigin, require, until, workspace};
use tokio::process::Command;

use super::{command, send_from, two_networks, with_places};
use crate::analytics::browser::Browser;

const DNS: &str = r#"
[[anycast.pops]]
pop = "lon"
ipv4 = ["203.0.113.1"]
[dns]
listen = ["127.0.0.1:0"]
rate = { replies_per_second = 0 }
[[dns.zones]]
name = "cdn.test."
nameservers = [{ name = "ns1.cdn.test.", addresses = ["192.0.2.53"] }]
"#;
const OWN: &str = "203.0.113.1";
/// The first byte of the addresses of each network.
const NETWORKS: [u8; 2] = [10, 200];
const SUBNETS: usize = 100;

/// The keys of a service. This mesh is never full, however busy the machine is.
fn service(origin: &str, keys: &str, cdns: &[(&str, &TestOrigin, u32)]) -> String {
    let cdn = |(name, mock, price): &(&str, &TestOrigin, u32)| {
        format!(
            ", {{ name = {name:?}, cname = \"{name}.example\", url = {:?}, price_per_gb = {price} }}",
            mock.url()
        )
    };
    format!(
        "hosts = [\"*\"]\norigins = [{origin:?}]\nrum = {{ inject = false }}\nsteering = {{ {keys}, load_max_percent = 1000, \
         health = {{ path = \"/health\", interval_ms = 200, timeout_ms = 30000 }}, cdns = [{{ name = \"own\", price_per_gb = 5 }}{}] }}\n",
        cdns.iter().map(cdn).collect::<String>()
    )
}

/// The answers for many subnets of a network.
async fn answers(node: &Node, network: u8) -> Vec<String> {
    let mut dig = Command::new("dig");
    dig.args([
        "@127.0.0.1",
        "-b",
        "127.0.0.9",
        "-p",
        &node.dns().port().to_string(),
        "+short",
        "+tries=1",
        "+time=20",
    ]);
    for subnet in 0..SUBNETS {
        dig.args(["wWw.cdn.test", &format!("+subnet={network}.0.{subnet}.0/24")]);
    }
    let output = dig.kill_on_drop(true).output().await.expect("dig runs");
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(".example.", "")).collect()
}

/// Waits until most clients of each network get this answer, and returns all answers.
async fn moves(node: &Node, event: &str, expected: [&str; 2]) -> Vec<String> {
    let begun = Instant::now();
    let mut before = Default::default();
    let all = until(event, async || {
        let all = [answers(node, NETWORKS[0]).await, answers(node, NETWORKS[1]).await];
        let share =
            |network: usize| all[network].iter().filter(|answer| *answer == expected[network]).count();
        // The shares may have changed in the middle of one round.
        let is_steady = std::mem::replace(&mut before, all.clone()) == all;
        if is_steady && share(0).min(share(1)) > SUBNETS * 3 / 4 {
            Ok(all.concat())
        } else {
            Err(format!("{all:?}"))
        }
    })
    .await;
    println!("{event}: the answers are {expected:?} after {:?}", begun.elapsed());
    all
}

async fn report(node: &Node, network: u8, times: &str) {
    for subnet in 0..40 {
        let target = format!("/.starling/beacon?{times}");
        send_from(node, &format!("{network}.{subnet}.0.1"), "POST", &target).await.expect_status(204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_gives_a_cdn_its_weight_while_it_is_healthy() {
    require("dig");
    let a = TestOrigin::start(|_| Reply::new(200)).await;
    let site = service(&a.url(), "names = ['www.cdn.test']", &[("a", &a, 1)])
        .replace("price_per_gb = 1", "weight = 10");
    let node = Node::builder()
        .args(&["--pop", "lon"])
        .toml(format!("{DNS}[[services]]\nname = 'shop'\n{site}"))
        .start()
        .await;
    let share = [("service", "shop"), ("cdn", "a")];
    node.metric_is("starling_steering_share_ratio", &share, 0.1).await;
    let all = moves(&node, "with a weight", [OWN, OWN]).await;
    assert!((10..=30).contains(&all.iter().filter(|answer| *answer == "a").count()), "{all:?}");
    a.answer(|_| Reply::new(503));
    node.metric_is("starling_steering_share_ratio", &share, 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_clients_leave_a_slow_a_dead_and_a_dear_cdn_once_each() {
    require("dig");
    let mock = async || TestOrigin::start(|_| Reply::new(200)).await;
    let (a, b, c, database) = (mock().await, mock().await, mock().await, two_networks());
    let builder = Node::builder().origin(a.url()).args(&["--pop", "lon", "--log-level", "info"]);
    let node = builder.toml(with_places(&database) + DNS).start().await;
    let (file, unused) = (node.dir().join("service.toml"), a.url());
    let set_price_of_a = async |price| {
        let keys = "names = [\"www.cdn.test.\"], standby_percent = 4";
        let text = service(&unused, keys, &[("a", &a, price), ("b", &b, 2), ("c", &c, 3)]);
        std::fs::write(&file, text.replace("[\"*\"]", "[\"shop.test\"]")).expect("the file can be written");
        command(&node, &["services", "set", "shop", &file.display().to_string()]).await;
    };
    // Just after the start, DNS has no address for this mesh.
    moves(&node, "without steering", [OWN, OWN]).await;
    set_price_of_a(1).await;
    let first = moves(&node, "at first", ["a", "a"]).await;
    assert!([OWN, "b", "c"].iter().all(|standby| first.iter().any(|answer| answer == standby)), "{first:?}");

    report(&node, NETWORKS[0], "cdn.a=50&cdn.b=52&cdn.c=48").await;
    report(&node, NETWORKS[1], "cdn.a=400&cdn.b=52&cdn.c=48").await;
    moves(&node, "a is slow for one network", ["a", "b"]).await;
    let manifest =
        send_from(&node, "200.0.0.1", "GET", "/.starling/steering/dash?_DASH_pathway=%22a%22").await;
    let manifest: Value = serde_json::from_slice(&manifest.body).expect("it is JSON");
    assert_eq!(manifest["SERVICE-LOCATION-PRIORITY"], manifest["PATHWAY-PRIORITY"]);
    assert_eq!(manifest["PATHWAY-PRIORITY"].as_array().map(Vec::len), Some(4));

    b.answer(|_| Reply::new(503));
    let all = moves(&node, "b dies", ["a", "c"]).await;
    assert!(all.iter().all(|answer| answer != "b"), "{all:?}");

    set_price_of_a(9).await;
    let last = moves(&node, "a becomes dear", ["c", "c"]).await;
    let text = command(&node, &["steering"]).await;
    for row in [
        "shop AS1 c 92.0 % 47 ms preferred",
        "shop AS2 a 4.0 % 412 ms slow",
        "down: health check: status 503",
    ] {
        assert!(text.contains(row), "{row:?} is not in {text}");
    }
    assert_eq!(moves(&node, "nothing happens", ["c", "c"]).await, last);

    let log = node.stderr();
    let changes = log.lines().filter(|line| line.contains("the shares of the CDNs change"));
    let changes: Vec<_> = changes.filter(|line| !line.contains("not checked yet")).collect();
    println!("{}", changes.join("\n"));
    for why in
        ["a 4 % (slow with 412 ms)", "b 0 % (down: health check: status 503)", "a 4 % (standby at 9 per GB)"]
    {
        assert!(changes.iter().any(|line| line.contains(why)), "{why:?} is not logged");
    }
    assert!(
        changes.iter().all(|line| !(line.contains("world") && line.contains("slow"))),
        "one network moved all"
    );
    // The first decision, and at most one for each event.
    for visitors in ["world", "AS1", "AS2"] {
        assert!(changes.iter().filter(|line| line.contains(visitors)).count() <= 4, "{visitors} flap");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cdn_gets_no_visitors_while_its_first_check_runs_and_idle_names_are_reported() {
    // The listener takes connections, and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (origin, dead) =
        (TestOrigin::start(|_| Reply::new(200)).await, TestOrigin::start(|_| Reply::new(503)).await);
    let node = Node::builder().origin(origin.url()).args(&["--pop", "lon"]).toml(DNS).start().await;
    let set = async |name: &str, names: &str, path: &str| {
        let cdns = [("dead", &dead, 1), ("good", &origin, 2)];
        let silent = format!(
            "{{ name = \"silent\", cname = \"s.example\", url = \"http://{}\" }}, {{ name = \"own\"",
            silent.local_addr().expect("it is bound")
        );
        let text = service(&origin.url(), &format!("names = {names}"), &cdns)
            .replace("[\"*\"]", &format!("[\"{name}.test\"]"))
            .replace("{ name = \"own\"", &silent)
            .replace("/health", path);
        let file = node.dir().join("service.toml");
        std::fs::write(&file, text).expect("the file can be written");
        command(&node, &["services", "set", name, &file.display().to_string()]).await;
    };
    set("blog", r#"["www.cdn.test"]"#, "/health").await;
    let shown = until("the good CDN is preferred", async || {
        let text = command(&node, &["steering"]).await;
        if text.contains("good 98.0 %") && text.contains("status 503") { Ok(text) } else { Err(text) }
    })
    .await;
    assert!(shown.contains("silent 0.0 %"), "{shown}");

    set("blog", r#"["www.cdn.test"]"#, "/other").await;
    set("shop", r#"["www.cdn.test", "cdn.test", "shop.cdn.test"]"#, "/health").await;
    let problems = until("the names are reported", async || {
        let problems = node.admin_json("/v1/status").await["problems"].to_string();
        if problems.contains("steering.names") { Ok(problems) } else { Err(problems) }
    })
    .await;
    assert_eq!(problems.matches("steering.names").count(), 2, "{problems}");
    assert!(
        problems.contains("service blog steers it") && problems.contains("shop: cdn.test in"),
        "{problems}"
    );
    let text = command(&node, &["steering"]).await;
    assert!(text.contains("blog world good 98.0 %"), "{text}");
}

/// A CDN with two minutes of silent MP3 in segments. After a request for `/fail`, only its health check fails.
async fn audio_cdn() -> TestOrigin {
    let has_failed = Arc::new(AtomicBool::new(false));
    TestOrigin::start(move |request| {
        let reply = match request.path() {
            "/health" if has_failed.load(SeqCst) => Reply::new(503),
            "/health" => Reply::new(200),
            "/fail" => {
                has_failed.store(true, SeqCst);
                Reply::new(200)
            }
            "/media.m3u8" => {
                let segments: String =
                    (0..120).map(|number| format!("#EXTINF:1.0188,\n{number}.mp3\n")).collect();
                Reply::new(200).body(format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n{segments}#EXT-X-ENDLIST\n"))
            }
            // 39 frames of 128 kbit/s at 44.1 kHz.
            _ => Reply::new(200).body([&[0xff, 0xfb, 0x90, 0x00][..], &[0; 413]].concat().repeat(39)),
        };
        reply.header("access-control-allow-origin", "*")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_with_hls_js_changes_its_cdn_while_it_plays() {
    require("hls_js");
    let (browser, a, b) = (Browser::find(), audio_cdn().await, audio_cdn().await);
    let variants = [("a", &a), ("b", &b)].map(|(name, cdn)| {
        format!("#EXT-X-STREAM-INF:BANDWIDTH=128000,PATHWAY-ID=\"{name}\"\n{}/media.m3u8\n", cdn.url())
    });
    let playlist = format!(
        "#EXTM3U\n#EXT-X-CONTENT-STEERING:SERVER-URI=\"/.starling/steering/hls\",PATHWAY-ID=\"a\"\n{}",
        variants.concat()
    );
    let origin = TestOrigin::start(move |request| match request.path() {
        "/main.m3u8" => Reply::cacheable(playlist.clone()),
        _ => Reply::cacheable("<video muted></video>").header("content-type", "text/html"),
    })
    .await;
    let keys = service(&origin.url(), "standby_percent = 0, ttl_s = 1", &[("a", &a, 1), ("b", &b, 2)]);
    let node = Node::builder().toml(format!("[[services]]\nname = \"shop\"\n{keys}")).start().await;
    let library = workspace().join("target/tools/hls/node_modules/hls.js/dist/hls.min.js");
    let given = json!({ "admin": node.admin_url(), "site": format!("http://{}", node.http()), "a": a.url(), "b": b.url(), "library": library });
    browser.play("steering.js", &given).await;
}
