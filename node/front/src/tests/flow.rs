//! Slow clients, and streams that share a connection.

use std::{future::poll_fn, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use h2::{
    RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
};
use http::{Method, StatusCode};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
    time::sleep,
};

use super::{
    http2::{ask, client, get},
    limits, run, without_stall,
};
use crate::settings::Limits;

async fn length_of(mut body: RecvStream) -> usize {
    let mut length = 0;
    while let Some(piece) = body.data().await {
        let bytes = piece.unwrap().len();
        body.flow_control().release_capacity(bytes).unwrap();
        length += bytes;
    }
    length
}

async fn post(client: &SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let mut request = get(path);
    *request.method_mut() = Method::POST;
    client.clone().ready().await.unwrap().send_request(request, false).unwrap()
}

/// Starts an upload that nobody reads, and sends this much of it.
async fn stuck_upload(client: &SendRequest<Bytes>, bytes: usize) -> (ResponseFuture, SendStream<Bytes>) {
    upload(client, "/wait", bytes).await
}

async fn upload(
    client: &SendRequest<Bytes>,
    path: &str,
    mut left: usize,
) -> (ResponseFuture, SendStream<Bytes>) {
    let (response, mut body) = post(client, path).await;
    while left > 0 {
        body.reserve_capacity(left);
        let bytes = poll_fn(|cx| body.poll_capacity(cx)).await.unwrap().unwrap();
        body.send_data(vec![0; bytes].into(), false).unwrap();
        left -= bytes;
    }
    (response, body)
}

/// The kernel reports room only when some 256 KiB have left, which takes this client longer than the timeout.
#[tokio::test]
async fn a_steady_reader_is_not_cut_between_two_writes() {
    const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
        \0\0\x06\x04\0\0\0\0\0\0\x04\x7f\0\0\0\
        \0\0\x04\x08\0\0\0\0\0\x7f\0\0\0\
        \0\0\x0f\x01\x05\0\0\0\x01\x82\x86\x04\x08/endless\x01\x01a";
    let front = run(Limits { write_idle_timeout: Duration::from_secs(3), ..limits() }).await;
    let read = async |request: &[u8]| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut stream = socket.connect(front.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        for _ in 0..110 {
            stream.read_exact(&mut [0; 2048]).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        stream
    };
    let _open = tokio::join!(read(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n"), read(HTTP2));
    assert_eq!(front.counters.timeout_write.get(), 0);
}

#[tokio::test]
async fn a_stream_with_small_windows_is_not_cut_while_its_connection_moves() {
    const TWO_REQUESTS_WITHOUT_WINDOWS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
        \0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0\
        \0\0\x0f\x01\x05\0\0\0\x01\x82\x86\x04\x08/endless\x01\x01a\
        \0\0\x0f\x01\x05\0\0\0\x03\x82\x86\x04\x08/endless\x01\x01a";
    const WINDOWS_OF_1_AND_1024: &[u8] =
        b"\0\0\x04\x08\0\0\0\0\x01\0\0\0\x01\0\0\x04\x08\0\0\0\0\x03\0\0\x04\0";
    let front = run(Limits { write_idle_timeout: Duration::from_secs(4), ..limits() }).await;
    let mut stream = TcpSocket::new_v4().unwrap().connect(front.address).await.unwrap();
    stream.write_all(TWO_REQUESTS_WITHOUT_WINDOWS).await.unwrap();
    for _ in 0..55 {
        sleep(Duration::from_millis(100)).await;
        stream.write_all(WINDOWS_OF_1_AND_1024).await.unwrap();
        stream.read_exact(&mut [0; 1025]).await.unwrap();
    }
    assert_eq!(front.counters.timeout_write_rate.get(), 0);
}

#[tokio::test]
async fn a_client_that_takes_nothing_holds_a_few_pieces_and_later_gets_all() {
    let front = run(limits()).await;
    let client = client(&front).await;
    let responses = (0..100).map(|_| client.clone().send_request(get("/large"), true).unwrap().0);
    let responses = join_all(responses).await;
    let read = front.seen.pieces_read.load(Ordering::SeqCst);
    assert!((1..=16).contains(&read), "{read} pieces were read");
    let bodies = responses.into_iter().map(|response| length_of(response.unwrap().into_body()));
    assert_eq!(join_all(bodies).await, [512 << 10; 100]);
}

#[tokio::test]
async fn waiting_uploads_leave_room_and_a_client_without_room_is_not_blamed() {
    let front = run(Limits { body_idle_timeout: Duration::from_secs(1), ..limits() }).await;
    let client = client(&front).await;
    // The reply shows that the server's settings have arrived.
    ask(&client, get("/")).await.unwrap();
    let mut uploads = Vec::new();
    for _ in 0..16 {
        uploads.push(stuck_upload(&client, 256 << 10).await);
    }
    let (response, mut body) = post(&client, "/echo").await;
    body.send_data("small".into(), true).unwrap();
    assert_eq!(length_of(response.await.unwrap().into_body()).await, 5);

    uploads.push(stuck_upload(&client, (256 << 10) - 5).await);
    let (response, mut body) = post(&client, "/echo").await;
    body.send_data(vec![0; 100_000].into(), true).unwrap();
    sleep(Duration::from_millis(2_500)).await;
    uploads.clear();
    assert_eq!(response.await.unwrap().status(), StatusCode::OK);
}

#[tokio::test]
async fn a_distant_upload_gets_a_larger_window_and_takes_none_from_others() {
    let front = run(limits()).await;
    let (client, connection) = h2::client::handshake(front.connect().await).await.unwrap();
    while front.counters.bytes_out.get() == 0 {
        sleep(Duration::from_millis(10)).await;
    }
    // The settings are acknowledged after this round trip.
    sleep(Duration::from_secs(1)).await;
    tokio::spawn(connection);
    // The second round uses the room that the first has left.
    for _ in 0..2 {
        let mut uploads = vec![without_stall(upload(&client, "/read-4-mib", 6 << 20)).await];
        for _ in 0..15 {
            uploads.push(without_stall(stuck_upload(&client, 256 << 10)).await);
        }
        let (response, mut body) = without_stall(upload(&client, "/echo", 100_000)).await;
        body.send_data(Bytes::new(), true).unwrap();
        assert_eq!(length_of(response.await.unwrap().into_body()).await, 100_000);
    }
}

#[tokio::test]
async fn a_client_that_leaves_frees_the_body() {
    let front = run(limits()).await;
    let client = client(&front).await;
    for path in ["/endless", "/stalled"] {
        let mut stream = front.connect().await;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_u8().await.unwrap();
        drop(stream);
        without_stall(front.seen.body_dropped.notified()).await;

        drop(client.clone().send_request(get(path), true).unwrap().0.await.unwrap());
        without_stall(front.seen.body_dropped.notified()).await;
    }
}
