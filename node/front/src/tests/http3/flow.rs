//! Streams that pause or leave.

use super::*;
use crate::tests::without_stall;

#[tokio::test]
async fn uploads_have_windows_for_a_long_path_and_paused_ones_stall_no_other() {
    let pair = pair(limits()).await;
    let post = |path, bytes| [&fields(&request("POST", path))[..], &frame(0, &vec![b'x'; bytes])].concat();
    let mut paused = Vec::new();
    for _ in 0..16 {
        paused.push(without_stall(pair.send(&post("/wait", 3_140_000))).await);
    }
    assert_eq!(without_stall(pair.ask(&post("/echo", 10 << 20))).await.unwrap().body.len(), 10 << 20);
}

#[tokio::test]
async fn a_client_that_leaves_frees_the_body() {
    let pair = pair(limits()).await;
    for path in ["/endless", "/stalled"] {
        let (_, mut receive) = pair.send(&get(path)).await;
        receive.read_exact(&mut [0; 1000]).await.unwrap();
        assert_eq!(without_stall(pair.ask(&get("/large"))).await.unwrap().body.len(), 512 << 10);
        drop(receive);
        without_stall(pair.front.seen.body_dropped.notified()).await;
    }
}
