//! The server keeps to the windows and frame sizes that the client grants (RFC 9113 sections 5.2, 6.5.2, 6.9).

use starling_tests::{
    Node, Received, Reply, TestOrigin,
    frames::{Frame, Incoming, Peer, flag, get, kind, ping, setting, settings, window_update},
};

const BODY_BYTES: usize = 200_000;

async fn fixture() -> (TestOrigin, Node) {
    let origin = TestOrigin::start(|_: &Received| {
        Reply::new(200).header("cache-control", "no-store").body(vec![b'x'; BODY_BYTES])
    })
    .await;
    let node = Node::before(&origin).await;
    (origin, node)
}

/// The next `DATA` of any stream.
async fn next_data(peer: &mut Peer) -> Frame {
    loop {
        match peer.next().await {
            Incoming::Frame(frame) if frame.kind == kind::DATA => return frame,
            Incoming::Frame(frame) if matches!(frame.kind, kind::RST_STREAM | kind::GOAWAY) => {
                panic!("{frame:?}")
            }
            Incoming::Frame(_) => {}
            other => panic!("waiting for DATA: {other:?}"),
        }
    }
}

/// Counts the `DATA` bytes before a `PING` is acknowledged. They must not exceed the windows.
async fn data_before_pong(peer: &mut Peer, mark: &[u8; 8]) -> usize {
    peer.send(&ping(*mark)).await;
    let mut bytes = 0;
    loop {
        match peer.next().await {
            Incoming::Frame(frame) if frame.kind == kind::DATA => bytes += frame.payload.len(),
            Incoming::Frame(frame) if frame.kind == kind::PING && frame.payload == mark => return bytes,
            Incoming::Frame(frame) if matches!(frame.kind, kind::RST_STREAM | kind::GOAWAY) => {
                panic!("{frame:?}")
            }
            Incoming::Frame(_) => {}
            other => panic!("waiting for the answer to PING: {other:?}"),
        }
    }
}

/// Reads `DATA` until this many bytes have come, exactly.
async fn data_of(peer: &mut Peer, count: usize) {
    let mut bytes = 0;
    while bytes < count {
        bytes += next_data(peer).await.payload.len();
    }
    assert_eq!(bytes, count);
}

#[tokio::test]
async fn a_window_of_one_byte_is_kept() {
    let (_origin, node) = fixture().await;
    let mut peer = Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 1)]).await.expect("greeted");
    peer.send(&get(1, "/")).await;
    assert_eq!(next_data(&mut peer).await.payload.len(), 1);
    assert_eq!(data_before_pong(&mut peer, b"one more").await, 0);
    peer.send(&window_update(1, 5)).await;
    data_of(&mut peer, 5).await;
    assert_eq!(data_before_pong(&mut peer, b"no more!").await, 0);
}

#[tokio::test]
async fn a_setting_opens_the_windows_of_streams_under_way() {
    let (_origin, node) = fixture().await;
    let mut peer = Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 0)]).await.expect("greeted");
    peer.send(&get(1, "/")).await;
    peer.send(&settings(&[(setting::INITIAL_WINDOW_SIZE, 1)])).await;
    assert_eq!(next_data(&mut peer).await.payload.len(), 1);
}

#[tokio::test]
async fn a_window_may_become_negative() {
    let (_origin, node) = fixture().await;
    let mut peer = Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 3)]).await.expect("greeted");
    peer.send(&get(1, "/")).await;
    data_of(&mut peer, 3).await;
    // The window is 2 - 3 = -1, then 1.
    peer.send(&settings(&[(setting::INITIAL_WINDOW_SIZE, 2)])).await;
    assert_eq!(data_before_pong(&mut peer, b"negative").await, 0);
    peer.send(&window_update(1, 2)).await;
    assert_eq!(next_data(&mut peer).await.payload.len(), 1);
}

#[tokio::test]
async fn of_two_values_of_a_setting_the_last_counts() {
    let (_origin, node) = fixture().await;
    let mut peer =
        Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 100), (setting::INITIAL_WINDOW_SIZE, 1)])
            .await
            .expect("greeted");
    peer.send(&get(1, "/")).await;
    assert_eq!(next_data(&mut peer).await.payload.len(), 1);
}

#[tokio::test]
async fn the_window_of_the_connection_is_shared_by_its_streams() {
    let (_origin, node) = fixture().await;
    let mut peer =
        Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 1 << 20)]).await.expect("greeted");
    peer.send(&[get(1, "/"), get(3, "/")].concat()).await;
    data_of(&mut peer, 65_535).await;
    assert_eq!(data_before_pong(&mut peer, b"is full!").await, 0);
    peer.send(&window_update(0, (2 * BODY_BYTES) as u32)).await;
    data_of(&mut peer, 2 * BODY_BYTES - 65_535).await;
}

#[tokio::test]
async fn no_frame_is_larger_than_the_client_takes() {
    let (_origin, node) = fixture().await;
    let mut peer =
        Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 1 << 20)]).await.expect("greeted");
    peer.send(&[window_update(0, 1 << 20), get(1, "/")].concat()).await;
    let mut bytes = 0;
    loop {
        let frame = next_data(&mut peer).await;
        assert!(frame.payload.len() <= 1 << 14, "{} bytes in one frame", frame.payload.len());
        bytes += frame.payload.len();
        if frame.has(flag::END_STREAM) {
            break;
        }
    }
    assert_eq!(bytes, BODY_BYTES);
}

/// RFC 9218 section 8.
#[tokio::test]
async fn the_response_that_its_origin_calls_urgent_goes_first() {
    const BYTES: usize = 16_000;
    let origin = TestOrigin::start(|request: &Received| {
        let reply = Reply::cacheable(vec![b'x'; BYTES]).header("content-type", "image/png");
        if &*request.target == "/urgent" { reply.header("priority", "u=0") } else { reply }
    })
    .await;
    let node = Node::before(&origin).await;
    let requests = [get(1, "/usual"), get(3, "/urgent")].concat();
    // A miss and a hit of each, after which both are whole in memory.
    for _ in 0..2 {
        let mut earlier = Peer::greeted(node.http(), &[]).await.expect("greeted");
        earlier.send(&requests).await;
        data_of(&mut earlier, 2 * BYTES).await;
    }

    let mut peer = Peer::greeted(node.http(), &[(setting::INITIAL_WINDOW_SIZE, 0)]).await.expect("greeted");
    peer.send(&requests).await;
    assert_eq!(data_before_pong(&mut peer, b"both hit").await, 0);
    peer.send(&settings(&[(setting::INITIAL_WINDOW_SIZE, 65_535)])).await;
    let mut bytes = 0;
    while bytes < BYTES {
        let frame = next_data(&mut peer).await;
        assert_eq!(frame.stream, 3, "after {bytes} bytes");
        bytes += frame.payload.len();
    }
}
