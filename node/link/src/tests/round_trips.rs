//! Tests of successful requests.

use super::*;

#[tokio::test]
async fn a_request_and_its_response_arrive() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let (request, to) = (fetch("/a?b=c"), server.peer(carrier));
        let answer = async {
            let Incoming { from, fetch, answering } = server.next_fetch().await;
            assert_eq!((from, &fetch), (client.identity.id, &request));
            let mut body = answering.answer(head(206)).await?;
            body.send(Bytes::from_static(b"hello ")).await?;
            body.send(Bytes::from_static(b"world")).await?;
            body.finish().await
        };
        let ask = async { client.link.ask(to, &request).await?.answer().await };
        let (answered, sent) = soon(async { tokio::join!(ask, answer) }).await;
        sent.expect("the requester waits");
        let mut answered = answered.expect("answered");
        assert_eq!(answered.head, head(206));
        assert_eq!(read(&mut answered.body).await.expect("whole"), b"hello world");
        assert!(answered.body.next().await.is_none(), "it stays at its end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_of_all_sizes_arrive_whole_on_both_carriers() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        server.serve();
        for bytes in [0, 1, 1 << 10, 8 << 10, (8 << 10) + 1, 256 << 10, 5 << 20] {
            let whole = get(&client, server.peer(carrier), &format!("/{bytes}")).await.expect("answered");
            assert!(whole == pattern(bytes), "{bytes} over {carrier:?}");
        }
        let stats = &client.entry_of(&server).counters;
        assert_eq!(
            (stats.connects.get(), stats.reuses.get(), stats.asked.get(), client.in_flight(&server).0),
            (1, 6, 7, 0),
            "{carrier:?}"
        );
        assert!(stats.bytes_in.get() > 5 << 20, "{carrier:?}");
        let ack = client.entry_of(&server).acks.lock().mean();
        assert!(ack.is_some() && client.link.usual_ack(server.identity.id) >= ack);
        let stats = &server.entry_of(&client).counters;
        assert_eq!((stats.answered.get(), stats.connections_in.get()), (7, 1), "{carrier:?}");
        assert!(stats.bytes_out.get() > 5 << 20, "{carrier:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_requests_at_once_do_not_mix() {
    for carrier in BOTH {
        let limits = Limits { wide_fetches_max: 2, ..Limits::default() };
        let client = Node::start_with(settings(), limits, Keypair::generate_ed25519()).await;
        let mut server = Node::start().await;
        server.serve();
        let mut clients = tokio::task::JoinSet::new();
        let to = server.peer(carrier);
        for bytes in (0..24).map(|nth| 50_000 + nth * 7_001) {
            let link = client.link.clone();
            clients.spawn(async move {
                let server = link.ask(to, &fetch(&format!("/{bytes}"))).await.expect("taken on");
                let mut body = server.answer().await.expect("answered").body;
                assert!(read(&mut body).await.expect("whole") == pattern(bytes));
            });
        }
        soon(clients.join_all()).await;
        let stats = &client.entry_of(&server).counters;
        assert_eq!(stats.connects.get() + stats.reuses.get(), 24);
        assert!(carrier == Carrier::Tcp || stats.connects.get() <= 3, "the others share one QUIC connection");
    }
}

#[tokio::test]
async fn a_refusal_names_its_reason_and_the_connection_goes_on() {
    for carrier in BOTH {
        let (client, mut server) = (Node::start().await, Node::start().await);
        let to = server.peer(carrier);
        for dropped in [false, true] {
            let refuse = async {
                let answering = server.next_fetch().await.answering;
                match dropped {
                    false => answering.refuse(wire::Refusal::NotStored).await,
                    true => drop(answering),
                }
            };
            let request = fetch("/");
            let ask = async { client.link.ask(to, &request).await?.answer().await.map(drop) };
            let (error, ()) = soon(async { tokio::join!(ask, refuse) }).await;
            let error = error.expect_err("refused");
            assert_eq!(error.peer, Some(server.identity.id));
            match (dropped, error.kind) {
                (false, AskErrorKind::Refused(wire::Refusal::NotStored)) => {}
                (true, AskErrorKind::Refused(wire::Refusal::Failed(_))) => {}
                (_, kind) => panic!("{kind:?}"),
            }
        }
        server.serve();
        assert_eq!(get(&client, to, "/3").await.expect("answered"), pattern(3));
        assert_eq!(client.entry_of(&server).counters.connects.get(), 1, "{carrier:?}");
        assert_eq!(client.failed(&server, "refused"), 2);
    }
}

#[tokio::test]
async fn calls_are_answered_also_while_all_places_for_fetches_are_taken() {
    for carrier in BOTH {
        let tight = Settings { requests_max: 1, ..settings() };
        let client = Node::start_with(tight, Limits::default(), Keypair::generate_ed25519()).await;
        let mut server = Node::start().await;
        let to = server.peer(carrier);
        let request = fetch("/");
        let (held, incoming) =
            soon(async { tokio::join!(client.link.ask(to, &request), server.next_fetch()) }).await;
        let held = held.expect("taken on");
        let full = client.link.ask(to, &request).await.map(drop).expect_err("one at a time");
        assert_eq!(full.kind, AskErrorKind::Full);
        let answer = async {
            let IncomingCall { from, call, reply } = server.events.calls.recv().await.expect("a call");
            assert_eq!((from, call), (client.identity.id, wire::Call::Ping));
            reply.send(wire::Reply::Pong).expect("it waits");
        };
        let (reply, ()) =
            soon(async { tokio::join!(client.link.call(to, wire::Call::Ping, SOON), answer) }).await;
        assert_eq!(reply, Ok(wire::Reply::Pong));
        drop((held, incoming));
        assert_eq!(client.in_flight(&server).0, 0);
    }
}

#[tokio::test]
async fn observations_of_a_peer_are_reported() {
    let (mut client, mut server) = (Node::start().await, Node::start().await);
    server.serve();
    get(&client, server.peer(Carrier::Tcp), "/1").await.expect("answered");
    let report = soon(client.events.reports.recv()).await.expect("the link runs");
    assert_eq!(report.peer, server.identity.id);
    assert!(report.outcome.expect("it took it on") < SOON);
    let nobody = Peer { address: client.link.addresses().1, ..server.peer(Carrier::Tcp) };
    let error = get(&client, nobody, "/1").await.expect_err("nobody is there");
    assert_eq!(error.kind, AskErrorKind::Connect);
    let report = soon(client.events.reports.recv()).await.expect("the link runs");
    assert_eq!(report.outcome, Err(AskErrorKind::Connect));
    get(&client, server.peer(Carrier::Tcp), "/1").await.expect("answered");
    let report = client.events.reports.try_recv().expect("a success after a failure is reported at once");
    assert!(report.outcome.is_ok());
}

#[tokio::test]
async fn a_stream_arrives_up_to_its_end_or_its_error() {
    use futures_util::{StreamExt, stream};

    let (client, mut server) = (Node::start().await, Node::start().await);
    let chunks = [3, 0, 40_000, 9_000, 700_000, 5, 20_000].map(pattern);
    for (carrier, error) in BOTH.into_iter().flat_map(|carrier| [(carrier, None), (carrier, Some(Err(())))]) {
        let (to, fails) = (server.peer(carrier), error.is_some());
        let send = async {
            let sender = server.next_fetch().await.answering.answer(head(200)).await.unwrap();
            sender
                .send_all(
                    stream::iter(Vec::from_iter(chunks.clone().map(Ok).into_iter().chain(error))).boxed(),
                )
                .await
        };
        let (sent, got) = tokio::join!(send, get(&client, to, "/"));
        assert_eq!((sent.is_err(), got.is_err()), (fails, fails));
        assert!(got.into_iter().all(|body| body == chunks.concat()));
    }
}
