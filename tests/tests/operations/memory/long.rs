//! All kinds of work at once, at a fixed rate, for `STARLING_SOAK_SECONDS` or half an hour.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use serde_json::json;
use starling_tests::{Reply, require};
use tokio::time::{Instant, sleep_until};

use super::*;
use crate::waf;

#[tokio::test]
async fn a_soak_keeps_memory_and_descriptors_flat() {
    require(waf::NEED);
    let seconds = std::env::var("STARLING_SOAK_SECONDS").map_or(1_800, |text| text.parse().unwrap());
    let (group, film) = (Group::new(LIMIT_BYTES), content(1, 24 << 20));
    let origin = origin(film.clone()).await;
    let firewall = format!("[services.waf]\nmode = 'block'\nrules = '{}'\ntimeout = '30s'", waf::CRS);
    let services = [("site", "images = {}"), ("shop", &firewall), ("app", "")];
    let node = builder(&group, &origin, &services).start().await;
    set_function(&node, "app").await;
    let fetch =
        async |service: &str, target: String| node.send(get(service, &target)).await.expect_status(200);
    // The memory tier is full before anything is measured.
    for number in 0..600 {
        fetch("site", format!("/file/{}", number / 2)).await;
    }

    let end = Instant::now() + Duration::from_secs(seconds);
    let (samples, variants) = (RefCell::new(Vec::new()), Cell::new(0));
    tokio::join!(
        every(100, end, async |round| {
            let number = if round.is_multiple_of(4) { round } else { rand::random_range(0..300) };
            assert!(fetch("site", format!("/file/{number}")).await.body == film[..FILE_BYTES]);
        }),
        every(10_000, end, async |round| assert!(
            fetch("site", format!("/film/{}", round / 2)).await.body == film
        )),
        // These visitors read nothing, and leave after a while.
        every(10_000, end, async |round| {
            let mut connection = node.connect().await;
            assert_eq!(
                connection.begin(&get("site", &format!("/film/left-{round}"))).await.unwrap().status,
                200
            );
            tokio::time::sleep(Duration::from_secs(8)).await;
        }),
        every(500, end, async |round| {
            let coding = ["br", "zstd", "gzip"][round % 3];
            node.send(get("site", &format!("/page/{round}")).header("accept-encoding", coding))
                .await
                .expect_status(200);
        }),
        every(2_000, end, async |round| {
            let (name, format) =
                (if round.is_multiple_of(5) { "large" } else { "photo" }, ["webp", "jpeg", "png"][round % 3]);
            let variant = fetch(
                "site",
                format!("/cdn-cgi/image/trim.width=640,trim.height=480,w=320,f={format}/{name}/{round}.png"),
            )
            .await;
            variants.set(variants.get() + u64::from(variant.header("cache-control") != Some("no-store")));
            node.send(get("site", "/huge/a.png?width=1920")).await.expect_status(413);
        }),
        every(200, end, async |round| {
            let mib = if round.is_multiple_of(25) { 32 } else { 1 };
            assert_eq!(fetch("app", format!("/?mib={mib}")).await.text(), mib.to_string());
            fetch("app", format!("/page/{}?fetch", round % 50)).await;
        }),
        every(250, end, async |round| {
            let words: String = (0..200).map(|_| format!("w{}+", rand::random::<u32>())).collect();
            let (text, status) =
                if round.is_multiple_of(10) { ("1%27%20or%20%271%27=%271", 403) } else { (&*words, 200) };
            let form = Request::new("POST", "/form").host("shop").body(format!("text={text}"));
            node.send(form.header("content-type", "application/x-www-form-urlencoded"))
                .await
                .expect_status(status);
        }),
        every(1_000, end, async |round| {
            node.purge(match round % 120 {
                119 => json!({ "service": "site", "all": true }),
                _ => json!({ "urls": [format!("http://site/file/{}", round % 300)] }),
            })
            .await;
        }),
        every(250, end, async |_| {
            let files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count();
            samples.borrow_mut().push([group.used_bytes() / MIB, files as u64]);
        }),
    );

    println!("{} variants, {:?} of CPU time", variants.get(), node.cpu_time());
    println!("{}", node.admin_json("/v1/status").await["memory"]);
    let samples = samples.into_inner();
    let growth = [(0, "MiB"), (1, "descriptors")]
        .map(|(column, unit)| growth(unit, samples.iter().map(|sample| sample[column]).collect()));
    assert_eq!(group.kills(), 0);
    assert!(growth[0] <= 24 && growth[1] <= 16, "{growth:?}");
    assert!(variants.get() > 0);
}

const FILE_BYTES: usize = 512 << 10;

async fn origin(film: Bytes) -> TestOrigin {
    let [photo, large, huge] =
        [png(1_600, 1_200, 2 << 20), png(6_000, 4_000, 5 << 20), png(9_900, 10_000, 0)];
    TestOrigin::start(move |request| match request.path().split('/').nth(1).unwrap_or_default() {
        "file" => Reply::cacheable(film.slice(..FILE_BYTES)),
        "film" => Reply::file(request, film.clone(), "\"1\""),
        "photo" => Reply::cacheable(photo.clone()),
        "large" => Reply::cacheable(large.clone()),
        "huge" => Reply::cacheable(huge.clone()),
        _ => Reply::cacheable("<p>text</p>".repeat(2_000)).header("content-type", "text/html"),
    })
    .await
}

/// Takes one step in each period, unless the last one is still going on.
async fn every(period_ms: u64, end: Instant, step: impl AsyncFn(usize)) {
    for round in (0..).take_while(|_| Instant::now() < end) {
        let next = Instant::now() + Duration::from_millis(period_ms);
        step(round).await;
        sleep_until(next).await;
    }
}

/// By how much any later tenth of the run exceeds the second. In the first, the disk fills. Each counts with its lower quartile,
/// since the time that large pictures hold their memory depends on the machine's load.
fn growth(unit: &str, mut samples: Vec<u64>) -> u64 {
    let (peak, tenth) = (*samples.iter().max().unwrap(), samples.len() / 10);
    let levels: Vec<u64> =
        samples.chunks_exact_mut(tenth).map(|part| *part.select_nth_unstable(tenth / 4).1).collect();
    println!("{unit}: lower quartiles {levels:?}, peak {peak}");
    levels[1..].iter().max().unwrap() - levels[1]
}
