//! Tests of slow and stalled readers.

use super::*;

/// More than any window has room for.
const LONG_BYTES: usize = 40 << 20;

/// Regression: unread bodies filled the only connection to a peer and blocked all requests, so the peer was declared
/// dead.
#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_reader_blocks_neither_calls_nor_other_fetches() {
    for carrier in BOTH {
        let limits = Limits { wide_fetches_max: 4, ..Limits::default() };
        let start = || Node::start_with(settings(), limits, Keypair::generate_ed25519());
        let (client, mut server) = (start().await, start().await);
        let to = server.peer(carrier);
        let (sent, mut progress) = watch::channel(0_usize);
        let mut unread = Vec::new();
        for _ in 0..12 {
            let request = fetch("/");
            let (taken, incoming) =
                soon(async { tokio::join!(client.link.ask(to, &request), server.next_fetch()) }).await;
            let sent = sent.clone();
            tokio::spawn(async move {
                let mut body = incoming.answering.answer(head(200)).await?;
                let piece = Bytes::from(vec![7; 64 << 10]);
                for _ in 0..LONG_BYTES / piece.len() {
                    body.send(piece.clone()).await?;
                    sent.send_modify(|pieces| *pieces += 1);
                }
                body.finish().await
            });
            unread.push(soon(taken.expect("taken on").answer()).await.expect("answered").body);
        }
        // All are full when nothing moves any more.
        while tokio::time::timeout(Duration::from_millis(300), progress.changed()).await.is_ok() {}

        let answer = async {
            let IncomingCall { reply, .. } = server.events.calls.recv().await.expect("a call");
            reply.send(wire::Reply::Pong).expect("it waits");
        };
        let (reply, ()) =
            soon(async { tokio::join!(client.link.call(to, wire::Call::Ping, SOON), answer) }).await;
        assert_eq!(reply, Ok(wire::Reply::Pong), "{carrier:?}");
        server.serve();
        for bytes in [1_000, 3_000_000] {
            let whole = get(&client, to, &format!("/{bytes}")).await;
            assert!(whole.is_ok_and(|whole| whole == pattern(bytes)), "{bytes} over {carrier:?}");
        }
        let whole = read(&mut unread.pop().expect("there are twelve")).await;
        assert_eq!(whole.map(|whole| whole.len()), Ok(LONG_BYTES), "{carrier:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_answers_too_late_gets_no_new_connection_for_that() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let to = server.peer(carrier);
        for _ in 0..5 {
            let failed = client.link.call(to, wire::Call::Head, Duration::from_millis(1)).await;
            assert_eq!(failed.map_err(|error| error.kind), Err(AskErrorKind::Silent));
            let IncomingCall { reply, .. } = soon(server.events.calls.recv()).await.expect("a call");
            reply.send(wire::Reply::Head(None)).expect("it waits");
            eventually(|| client.link.0.policy.late_calls.is_empty()).await;
        }
        assert_eq!(client.entry_of(&server).counters.connects.get(), 1, "{carrier:?}");
    }
}

/// A detour drops its call when its own time is over, as does any caller with a deadline of its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_ends_although_its_call_is_dropped() {
    let (client, server) = (Node::start().await, Node::start().await);
    let call = client.link.call(server.peer(Carrier::Quic), wire::Call::Ping, SOON);
    assert!(futures_util::FutureExt::now_or_never(call).is_none());
    eventually(|| client.entry_of(&server).counters.connects.get() == 1).await;
}

/// The longest reply, in one piece.
#[tokio::test(flavor = "multi_thread")]
async fn the_longest_calls_and_replies_arrive() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let to = server.peer(carrier);
        let long = pattern((4 << 20) - 64);
        let answer = async {
            let IncomingCall { call, reply, .. } = server.events.calls.recv().await.expect("a call");
            assert!(call == wire::Call::Group(long.clone()));
            reply.send(wire::Reply::Group(long.clone())).expect("it waits");
        };
        let call = wire::Call::Group(long.clone());
        let (reply, ()) = soon(async { tokio::join!(client.link.call(to, call, SOON), answer) }).await;
        assert!(reply == Ok(wire::Reply::Group(long)), "{carrier:?}");
    }
}
