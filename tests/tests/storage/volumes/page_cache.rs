//! What the kernel's page cache holds of the segments.

use super::*;

/// Sums a column of `fincore` over the segments.
async fn bytes_of(machine: &Machine, column: &str) -> usize {
    let script = format!("find b -name '*.seg' -exec fincore --bytes --noheadings --output {column} {{}} +");
    machine.run(&script).await.lines().map(|bytes| bytes.trim().parse::<usize>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn misses_leave_the_page_cache_to_hits() {
    let (machine, site) = (Machine::start().await, Site::start().await);
    let body = |path: &str| path[1..].parse().map(|bytes: usize| content(bytes as u64, bytes)).unwrap();
    site.origin.answer(move |request| Reply::cacheable(body(request.path())));
    let mut node = machine.node().toml(site.config(&store_on(&machine, &["b"]))).start().await;
    let read_all = async |node: &Node| {
        for bytes in [65_536, 65_537, 100_000, 131_071, 200_000, 262_144] {
            let path = format!("/{bytes}");
            assert!(node.send(Request::get(&path).host(HOST)).await.body == body(&path), "{path}");
            assert_eq!(site.origin.count(&path), 1, "{path}");
        }
    };
    read_all(&node).await;
    assert!(node.stop().await.success());
    assert_eq!(bytes_of(&machine, "RES").await, 0);
    assert!(bytes_of(&machine, "SIZE").await < 850_000);

    node.restart().await;
    read_all(&node).await;
    assert!(bytes_of(&machine, "RES").await > 0);
}
