//! The order of responses (RFC 9218).

use super::*;
use crate::tests::without_stall;

const WINDOW_BYTES: u32 = 10_000;

async fn until(condition: impl Fn() -> bool) {
    without_stall(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// The client reads one response at a time. Bytes of any other would fill the connection's window, and stall it.
#[tokio::test]
async fn responses_arrive_by_urgency_then_in_the_order_of_their_requests_and_incremental_ones_last() {
    let mut pair = pair(limits()).await;
    let mut transport = quinn::TransportConfig::default();
    transport.receive_window(WINDOW_BYTES.into());
    pair.config.transport_config(Arc::new(transport));
    pair.endpoint.set_default_client_config(pair.config.clone());
    let (quic, mut control) = connect(&pair.endpoint, &pair.front).await;
    let pair = Pair { quic, ..pair };
    let counters = &pair.front.counters;
    let fetch = async |priority| {
        let before = counters.requests_http3.get();
        let head = [request("GET", "/at-hand/50000"), vec![("priority", priority)]].concat();
        let (mut send, receive) = pair.send(&fields(&head)).await;
        send.finish().unwrap();
        until(|| counters.requests_http3.get() > before).await;
        receive
    };

    let filling_the_window = fetch("u=7").await;
    let image = fetch("i").await;
    let first_script = fetch("u=3").await;
    let second_script = fetch("u=3").await;
    let raised_image = fetch("u=5, i").await;

    let mut update = Vec::new();
    put_varint(&mut update, raised_image.id().into());
    update.extend(b"u=1, i");
    let before = counters.bytes_in.get();
    control.write_all(&frame(0xf0700, &update)).await.unwrap();
    until(|| counters.bytes_in.get() > before).await;

    drop(filling_the_window);
    for response in [raised_image, first_script, second_script, image] {
        assert_eq!(without_stall(answer(response)).await.unwrap()[0].body.len(), 50_000);
    }
}

#[tokio::test]
async fn a_download_ends_beside_an_urgent_response_that_is_paused_and_one_that_is_endless() {
    let pair = pair(limits()).await;
    let head = |path, priority| fields(&[request("GET", path), vec![("priority", priority)]].concat());
    let (_, _paused) = pair.send(&head("/endless", "u=0")).await;
    let (_, mut endless) = pair.send(&head("/endless", "u=0")).await;
    endless.read_exact(&mut [0; 1000]).await.unwrap();
    tokio::spawn(async move { while endless.read_chunk(usize::MAX, true).await.is_ok() {} });
    let download = without_stall(pair.ask(&head("/at-hand/200000", "u=7"))).await;
    assert_eq!(download.unwrap().body.len(), 200_000);
}
