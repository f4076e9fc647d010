//! Nine nodes under load, of which two are killed; one of them is a whole PoP.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use serde_json::{Value, json};
use starling_tests::{Mesh, RawConn, Response, until};

use super::{browser::Browser, get, origin, services};

/// Requests to each node, with a pause after each.
const REQUESTS: usize = 900;
const PAUSE: Duration = Duration::from_millis(25);
const KILLED: [&str; 2] = ["fra-1", "nyc-2"];

/// The service and response of each request, until the node dies.
async fn client(
    address: SocketAddr,
    requests: usize,
    progress: &AtomicUsize,
) -> Vec<(&'static str, Response)> {
    let mut connection = RawConn::connect(address).await.expect("the node listens");
    let mut seen = Vec::new();
    for number in 0..requests {
        let service = if number % 3 == 0 { "images" } else { "shop" };
        let target = match number % 10 {
            0 => "/broken".to_owned(),
            1..=3 => "/popular".to_owned(),
            _ => format!("/page/{}", number % 47),
        };
        let Ok(response) = connection.send(&get(service, &target)).await else { break };
        seen.push((service, response));
        progress.fetch_add(1, Relaxed);
        tokio::time::sleep(PAUSE).await;
    }
    seen
}

fn count<'a>(responses: impl Iterator<Item = &'a Response>) -> Value {
    let all: Vec<_> = responses.collect();
    json!({
        "requests": all.len(),
        "hits": all.iter().filter(|response| response.joined("cache-status").contains("; hit")).count(),
        "errors": all.iter().filter(|response| response.status >= 500).count(),
        "bytes": all.iter().map(|response| response.body.len()).sum::<usize>(),
    })
}

/// Waits until the totals at `node` are within `tolerance` of what was counted.
async fn agrees(mesh: &Mesh, node: &str, query: &str, counted: &Value, tolerance: f64) {
    let fields = [
        ("requests", "/requests"),
        ("hits", "/hits"),
        ("errors", "/status/5xx"),
        ("bytes", "/bytes"),
        ("origin", "/origin/requests"),
    ];
    until(&format!("{node} agrees with {counted} about {query}"), async || {
        let report = mesh.node(node).admin_json(&format!("/v1/analytics?{query}")).await;
        let is_near = |(ours, theirs): (&str, &str)| {
            let reported = report["total"].pointer(theirs).and_then(Value::as_f64).expect("a number");
            counted[ours].as_f64().is_none_or(|counted| (reported - counted).abs() <= tolerance * counted)
        };
        fields
            .into_iter()
            .all(is_near)
            .then_some(())
            .ok_or_else(|| format!("{} {}", report["total"], report["coverage"]))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_late_gets_the_whole_history_of_one_that_stops() {
    let origin = origin().await;
    let mut mesh = Mesh::builder().pop("eu", "lon", 1).toml(&services(&origin)).patient().start().await;
    let seen = client(mesh.http_address("lon-1"), 20, &AtomicUsize::new(0)).await;
    mesh.join("ams-1", "eu", "ams", "lon-1").await;
    mesh.settled().await;
    let copy = mesh.node("ams-1").data().join("analytics");
    until("the copy begins", async || copy.exists().then_some(()).ok_or_else(String::new)).await;
    let counted = count(seen.iter().map(|(_, response)| response));
    agrees(&mesh, "ams-1", "last=1h", &counted, 0.0).await;
    mesh.stop("lon-1").await;
    mesh.restart("ams-1").await;
    agrees(&mesh, "ams-1", "node=lon-1", &counted, 0.0).await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nine_nodes_agree_with_their_clients_also_after_two_are_killed() {
        let browser = Browser::find();
        let origin = origin().await;
        let pops =
            Mesh::builder().pop("eu", "lon", 2).pop("eu", "fra", 1).pop("us", "nyc", 3).pop("ap", "sin", 3);
        let mut mesh = pops.toml(&services(&origin)).start().await;
        mesh.converged().await;
        let (names, progress) = (mesh.names(), AtomicUsize::new(0));
        let clients = join_all(names.iter().map(|name| client(mesh.http_address(name), REQUESTS, &progress)));
        let kill = async {
            for (node, rounds) in KILLED.into_iter().zip([3, 6]) {
                while progress.load(Relaxed) < rounds * REQUESTS {
                    let before = progress.load(Relaxed);
                    let goes_on =
                        async || (progress.load(Relaxed) > before).then_some(()).ok_or_else(String::new);
                    until("the load goes on", goes_on).await;
                }
                mesh.kill9(node).await;
            }
        };
        let (seen, ()) = tokio::join!(clients, kill);
        let counted = |pop: &str, service: &str| {
            let of_pop =
                names.iter().zip(&seen).filter(|(name, _)| name.starts_with(pop)).flat_map(|(_, seen)| seen);
            count(of_pop.filter(|(name, _)| name.starts_with(service)).map(|(_, response)| response))
        };
        let mut total = counted("", "");
        total["origin"] = origin.total().into();

        for node in mesh.names() {
            agrees(&mesh, &node, "last=1h", &total, 0.01).await;
        }
        println!(
            "counted {total}, reported {}",
            mesh.node("sin-1").admin_json("/v1/analytics").await["total"]
        );
        agrees(&mesh, "sin-1", "pop=lon&service=shop&last=30d", &counted("lon", "shop"), 0.0).await;
        let top = mesh.node("lon-1").admin_json("/v1/analytics/top").await;
        assert_eq!(top["urls"][0]["url"], "shop.example.org/popular");
        assert_eq!(top["misses"][0]["url"], "shop.example.org/broken");
        let given = json!({
            "admin": mesh.node("sin-2").admin_url(),
            "dead": KILLED,
            "total": total,
            "services": {"shop": counted("", "shop"), "images": counted("", "images")},
            "pops": {"eu/lon": counted("lon", ""), "ap/sin": counted("sin", "")},
        });
        browser.play("numbers.js", &given).await;

        // The nodes return with their own histories, which must not add to the replicas.
        mesh.restart_all().await;
        mesh.settled().await;
        agrees(&mesh, KILLED[0], "last=1h", &total, 0.01).await;
    }
}
