//! Bodies: back-pressure, ends of all kinds.

use super::*;

/// The most that windows, kernel buffers and queues may hold for a stalled reader.
const ON_ITS_WAY_MAX: usize = 24 << 20;

async fn ask_and_take(client: &Node, server: &mut Node, carrier: Carrier) -> (PendingResponse, Answering) {
    let (to, request) = (server.peer(carrier), fetch("/"));
    let (held, incoming) =
        soon(async { tokio::join!(client.link.ask(to, &request), server.next_fetch()) }).await;
    (held.expect("taken on"), incoming.answering)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_reader_stops_the_sender() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let (held, answering) = ask_and_take(&client, &mut server, carrier).await;
        let (sent, mut progress) = watch::channel(0);
        let sending = tokio::spawn(async move {
            let mut body = answering.answer(head(200)).await?;
            let piece = Bytes::from(vec![7; 64 << 10]);
            for nth in 1..=2 * ON_ITS_WAY_MAX / piece.len() {
                body.send(piece.clone()).await?;
                sent.send_replace(nth * piece.len());
            }
            body.finish().await
        });
        let mut body = soon(held.answer()).await.expect("answered").body;
        // It has stopped when nothing moves any more.
        while tokio::time::timeout(Duration::from_millis(300), progress.changed()).await.is_ok() {}
        let stopped_at = *progress.borrow();
        assert!(stopped_at < ON_ITS_WAY_MAX, "{stopped_at} bytes went nowhere over {carrier:?}");
        assert!(!sending.is_finished());
        let whole = read(&mut body).await.expect("it goes on when it is read");
        assert_eq!(whole.len(), 2 * ON_ITS_WAY_MAX);
        soon(sending).await.expect("no panic").expect("the requester waits");
    }
}

#[tokio::test]
async fn giving_up_reaches_who_answers() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        // Before the head.
        let (held, mut answering) = ask_and_take(&client, &mut server, carrier).await;
        drop(held);
        soon(answering.cancelled()).await;
        assert_eq!(answering.answer(head(200)).await.map(drop), Err(Gone));
        // In the middle of a body, while it is idle and while it is sent.
        for is_idle in [true, false] {
            let (held, answering) = ask_and_take(&client, &mut server, carrier).await;
            let mut sender = answering.answer(head(200)).await.expect("it waits");
            sender.send(pattern(100_000)).await.expect("it waits");
            let mut body = soon(held.answer()).await.expect("answered").body;
            soon(body.next()).await.expect("a piece").expect("bytes");
            drop(body);
            if is_idle {
                soon(sender.cancelled()).await;
            }
            soon(async { while sender.send(pattern(100_000)).await.is_ok() {} }).await;
            assert_eq!(sender.finish().await, Err(Gone));
        }
        eventually(|| server.in_flight(&client).1 == 0).await;
        assert_eq!(client.in_flight(&server).0, 0);
    }
}

#[tokio::test]
async fn a_request_given_up_before_it_is_taken_on_is_cancelled_too() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let (to, request) = (server.peer(carrier), fetch("/"));
        let mut incoming = tokio::select! {
            biased;
            incoming = server.next_fetch() => incoming,
            _ = async { let _held = client.link.ask(to, &request).await; std::future::pending::<()>().await } => unreachable!(),
        };
        soon(incoming.answering.cancelled()).await;
    }
}

#[tokio::test]
async fn a_body_that_is_given_up_by_its_sender_is_broken_and_never_short() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let (held, answering) = ask_and_take(&client, &mut server, carrier).await;
        let mut sender = answering.answer(head(200)).await.expect("it waits");
        sender.send(pattern(1_000)).await.expect("it waits");
        drop(sender);
        let mut body = soon(held.answer()).await.expect("answered").body;
        let error = read(&mut body).await.expect_err("it is not whole");
        assert_eq!(error.kind, AskErrorKind::Broken);
        assert!(body.next().await.is_none(), "nothing after an error");
    }
}

#[tokio::test]
async fn a_body_dropped_at_its_end_costs_no_connection() {
    let (client, mut server) = (Node::start().await, Node::start().await);
    for _ in 0..3 {
        let (held, answering) = ask_and_take(&client, &mut server, Carrier::Tcp).await;
        let mut sender = answering.answer(head(200)).await.expect("it waits");
        sender.send(pattern(1_000)).await.expect("it waits");
        sender.finish().await.expect("it waits");
        let mut body = soon(held.answer()).await.expect("answered").body;
        assert_eq!(soon(body.next()).await.expect("a piece").expect("bytes"), pattern(1_000));
        // An unread end frame must not force a new connection.
        eventually(|| server.in_flight(&client).1 == 0).await;
        drop(body);
    }
    assert_eq!(client.entry_of(&server).counters.connects.get(), 1);
}

#[tokio::test]
async fn a_busy_peer_is_awaited_before_the_head_and_in_the_body() {
    let wait_over = async |carrier| {
        let impatient = Settings { silence_timeout: Duration::from_secs(2), ..settings() };
        let start = || Node::start_with(impatient.clone(), Limits::default(), Keypair::generate_ed25519());
        let (client, mut server) = (start().await, start().await);
        let (held, answering) = ask_and_take(&client, &mut server, carrier).await;
        let long = impatient.silence_timeout * 3;
        let answer = async {
            // This test needs real time to pass.
            tokio::time::sleep(long).await;
            let mut sender = answering.answer(head(200)).await?;
            sender.send(pattern(10)).await?;
            tokio::time::sleep(long).await;
            sender.send(pattern(10)).await?;
            sender.finish().await
        };
        let ask = async { read(&mut held.answer().await?.body).await };
        let both = tokio::time::timeout(2 * long + SOON, async { tokio::join!(ask, answer) });
        let (whole, sent) = both.await.expect("it ends");
        assert_eq!(whole.expect("it was waited for").len(), 20, "{carrier:?}");
        sent.expect("the requester waits");
    };
    futures_util::future::join_all(BOTH.map(wait_over)).await;
}
