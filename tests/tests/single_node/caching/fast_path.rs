//! The fast path of hits: what it costs, and bodies that leave by `sendfile`.

use serde_json::json;
use starling_tests::{Node, Received, Reply, Request, TestOrigin, content, require};

/// Instructions that a connection spends on one hit of 1 KiB over HTTP/1.1, in the profile of the tests on x86-64. A change
/// that is worth its cost, or saves some, sets this to the figure that the test prints.
const INSTRUCTIONS: f64 = 88_000.0;
/// The C library chooses its routines by processor, and a request may find the connection asleep or awake.
const TOLERANCE: f64 = 0.10;
const HITS: u32 = 2_000;

#[tokio::test]
#[cfg_attr(not(all(debug_assertions, target_arch = "x86_64")), ignore = "the count is that of another build")]
async fn a_hit_takes_the_instructions_that_it_took() {
    require("valgrind");
    let origin = TestOrigin::start(|_: &Received| Reply::cacheable(content(1, 1_024))).await;
    let profile = tempfile::NamedTempFile::new().expect("a file");
    let out = format!("--callgrind-out-file={}", profile.path().display());
    let toggle = "--toggle-collect=starling_front::h1::connection::serve::{{closure}}";
    let builder = Node::builder().origin(origin.url()).toml("[store]\ndisk_bytes_max = 0");
    let mut node = builder.under(&["valgrind", "--tool=callgrind", toggle, &out]).start().await;
    let mut client = node.connect().await;
    for _ in 0..HITS {
        client.send(&Request::get("/a")).await.expect("is answered").expect_status(200);
    }
    drop(client);
    node.stop().await;
    let profile = std::fs::read_to_string(profile).expect("callgrind wrote it");
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
    let each = total.expect("the profile has a total") / f64::from(HITS);
    println!("{each:.0} instructions for a hit");
    assert!((each / INSTRUCTIONS - 1.0).abs() <= TOLERANCE, "{each:.0} instructions, not {INSTRUCTIONS}");
}

#[tokio::test]
async fn a_popular_body_comes_from_a_file_until_it_is_purged() {
    for bytes in [64 << 10, (1 << 20) + 7] {
        let (old, new) = (content(1, bytes), content(2, bytes));
        let served = old.clone();
        let origin = TestOrigin::start(move |_: &Received| Reply::cacheable(served.clone())).await;
        let node = Node::before(&origin).await;
        let mut client = node.connect().await;
        // Requests that are sent together fill the socket, so bodies leave in parts.
        let request = Request::get("/a").host("a.test");
        client.write(request.encode("a.test").repeat(100)).await.expect("is taken");
        for _ in 0..100 {
            assert!(client.read_response("GET").await.expect("is answered").body == old);
        }
        let files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("is listed");
        let files = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
        assert_eq!(files.filter(|file| file.to_string_lossy().contains("starling-body")).count(), 1);
        let served = new.clone();
        origin.answer(move |_: &Received| Reply::cacheable(served.clone()));
        node.purge(json!({ "urls": ["http://a.test/a"] })).await;
        for _ in 0..2 {
            assert!(client.send(&request).await.expect("is answered").body == new);
        }
        assert_eq!(origin.total(), 2);
    }
}
