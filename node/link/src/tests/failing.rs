//! Tests of peers that die, freeze or have the wrong identity.

use starling_proto::{
    members::{Member, Profile, Status, View},
    wire,
};

use super::{raw::Acted, *};
use crate::frame::Kind;

fn impatient() -> Settings {
    let short = Duration::from_millis(300);
    Settings { ack_timeout: short, silence_timeout: short, ..settings() }
}

async fn client(settings: Settings) -> Node {
    Node::start_with(settings, Limits::default(), Keypair::generate_ed25519()).await
}

#[tokio::test]
async fn a_peer_that_dies_in_a_body_breaks_it() {
    for carrier in BOTH {
        let (client, mut server) = (client(impatient()).await, Node::start().await);
        let (to, request) = (server.peer(carrier), fetch("/"));
        let (held, incoming) =
            soon(async { tokio::join!(client.link.ask(to, &request), server.next_fetch()) }).await;
        let mut sender = incoming.answering.answer(head(200)).await.expect("it waits");
        sender.send(pattern(1_000)).await.expect("it waits");
        let mut body = soon(held.expect("taken on").answer()).await.expect("answered").body;
        soon(body.next()).await.expect("a piece").expect("bytes");
        // This simulates a crash.
        server.running.abort();
        let error = read(&mut body).await.expect_err("it is not whole");
        assert_eq!(error.kind, AskErrorKind::Broken, "{carrier:?}");
    }
}

#[tokio::test]
async fn a_frozen_peer_is_given_up_before_it_takes_the_request_on() {
    let (client, frozen) = (client(impatient()).await, Acted::new().await);
    let request = fetch("/");
    let (error, _held) =
        soon(async { tokio::join!(client.link.ask(frozen.peer(), &request), frozen.accept_request()) }).await;
    assert_eq!(error.map(drop).expect_err("silent").kind, AskErrorKind::Silent);
}

#[tokio::test]
async fn a_peer_that_freezes_later_is_given_up_too() {
    let (client, frozen) = (client(impatient()).await, Acted::new().await);
    let request = fetch("/");
    // The peer fails after its acknowledgement.
    let play = async {
        let mut framed = frozen.accept_request().await;
        framed.put_bare(Kind::Working);
        framed.flush(SOON).await.expect("sent");
        framed
    };
    let (held, _framed) = soon(async { tokio::join!(client.link.ask(frozen.peer(), &request), play) }).await;
    let error = soon(held.expect("taken on").answer()).await.map(drop).expect_err("silent");
    assert_eq!(error.kind, AskErrorKind::Silent);
    // In the middle of a piece.
    let play = async {
        let mut framed = frozen.accept_request().await;
        framed.put(Kind::Answer, &head(200)).expect("short");
        framed.put_made(&[Kind::Data as u8, 0, 0, 0, 9, b'a']);
        framed.flush(SOON).await.expect("sent");
        framed
    };
    let (held, _framed) = soon(async { tokio::join!(client.link.ask(frozen.peer(), &request), play) }).await;
    let mut body = soon(held.expect("taken on").answer()).await.expect("answered").body;
    assert_eq!(soon(body.next()).await.expect("a piece").expect("bytes"), b"a".as_slice());
    assert_eq!(read(&mut body).await.expect_err("silent").kind, AskErrorKind::Silent);
}

#[tokio::test]
async fn a_body_that_just_ends_is_broken() {
    let (client, acted) = (client(settings()).await, Acted::new().await);
    let request = fetch("/");
    let play = async {
        let mut framed = acted.accept_request().await;
        framed.put(Kind::Answer, &head(200)).expect("short");
        framed.put_made(&[Kind::Data as u8, 0, 0, 0, 1, b'a']);
        framed.flush(SOON).await.expect("sent");
    };
    let (held, ()) = soon(async { tokio::join!(client.link.ask(acted.peer(), &request), play) }).await;
    let mut body = soon(held.expect("taken on").answer()).await.expect("answered").body;
    assert_eq!(read(&mut body).await.expect_err("no End came").kind, AskErrorKind::Broken);
}

#[tokio::test]
async fn somebody_else_at_the_address_is_asked_nothing() {
    for carrier in BOTH {
        let (client, mut server, other) = (Node::start().await, Node::start().await, Node::start().await);
        let wrong = Peer { id: other.identity.id, ..server.peer(carrier) };
        let error = get(&client, wrong, "/").await.expect_err("it is somebody else");
        assert!(matches!(error.kind, AskErrorKind::NotAdmitted(_)), "{:?}", error.kind);
        assert!(error.to_string().contains(&server.identity.id.to_string()), "{error}");
        assert!(server.link.0.peers.all().is_empty(), "it was told nothing, so it let nobody in");
        server.serve();
        get(&client, server.peer(carrier), "/1").await.expect("the right one is asked");
        let myself = client.peer(carrier);
        let error = get(&client, myself, "/").await.expect_err("nobody asks itself");
        assert!(matches!(error.kind, AskErrorKind::NotAdmitted(_)), "{:?}", error.kind);
    }
}

#[tokio::test]
async fn a_dial_to_a_former_address_yields_to_the_present_one() {
    let never = Duration::from_secs(3_600);
    let (client, mut server) =
        (client(Settings { connect_timeout: never, ..settings() }).await, Node::start().await);
    let (present, deaf) =
        (server.peer(Carrier::Quic), tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let early =
        client.link.call(Peer { address: deaf.local_addr().unwrap(), ..present }, wire::Call::Ping, never);
    let late = async {
        deaf.recv(&mut [0; 2_048]).await.expect("the first packet of the dial");
        client.link.call(present, wire::Call::Ping, never).await
    };
    let answer = async {
        for _ in 0..2 {
            let call = server.events.calls.recv().await.expect("a call");
            call.reply.send(wire::Reply::Pong).expect("it waits");
        }
    };
    let (early, late, ()) = soon(async { tokio::join!(early, late, answer) }).await;
    assert!(early.is_ok() && late.is_ok(), "{early:?} {late:?}");
}

#[tokio::test]
async fn a_connection_closed_while_it_idled_costs_no_request() {
    let (client, acted) = (client(settings()).await, Acted::new().await);
    let request = fetch("/");
    let ask = || async { client.link.ask(acted.peer(), &request).await?.answer().await.map(|a| a.head) };
    // The peer answers once, then closes at the next request: as if it had closed just before.
    let play = async {
        let mut framed = acted.accept_request().await;
        framed.put(Kind::Answer, &head(201)).expect("short");
        framed.put_bare(Kind::End);
        framed.flush(SOON).await.expect("sent");
        framed
    };
    let (first, mut framed) = soon(async { tokio::join!(ask(), play) }).await;
    assert_eq!(first.expect("answered"), head(201));
    let play = async {
        let request = framed.next(crate::frame::Expect::Request).await.expect("a frame");
        assert!(request.is_some(), "it is asked on the same connection");
        drop(framed);
        let mut framed = acted.accept_request().await;
        framed.put(Kind::Answer, &head(202)).expect("short");
        framed.put_bare(Kind::End);
        framed.flush(SOON).await.expect("sent");
        framed
    };
    let (second, _framed) = soon(async { tokio::join!(ask(), play) }).await;
    assert_eq!(second.expect("asked again on a fresh one"), head(202));
}

#[tokio::test]
async fn a_peer_that_came_back_is_asked_at_once() {
    for carrier in BOTH {
        let client = client(settings()).await;
        let mut server = Node::start().await;
        server.serve();
        let to = server.peer(carrier);
        get(&client, to, "/1").await.expect("answered");
        let keypair = server.identity.keypair.clone();
        let (listen, listen_quic) = server.link.addresses();
        server.running.abort();
        server.link.0.endpoint.close(0u8.into(), b"");
        soon(server.link.0.endpoint.wait_idle()).await;
        drop(server);
        let again = Settings { listen, listen_quic, ..settings() };
        let mut server = loop {
            // Its sockets close when its last task has ended.
            tokio::time::sleep(Duration::from_millis(5)).await;
            let free =
                std::net::UdpSocket::bind(listen_quic).is_ok() && std::net::TcpListener::bind(listen).is_ok();
            if free {
                break Node::start_with(again, Limits::default(), keypair).await;
            }
        };
        server.serve();
        assert_eq!(get(&client, to, "/2").await.expect("answered"), pattern(2), "{carrier:?}");
    }
}

#[tokio::test]
async fn garbage_for_an_answer_is_named() {
    let (client, acted) = (client(settings()).await, Acted::new().await);
    let request = fetch("/");
    let too_long = (256 << 10) + 1_u32;
    let mut long_data = vec![Kind::Data as u8];
    long_data.extend(too_long.to_be_bytes());
    let bad: [&[u8]; 4] =
        [b"HTTP/1.1 200", &[Kind::Fetch as u8, 0, 0, 0, 0], &[Kind::Answer as u8, 0, 0, 0, 1, 9], &long_data];
    for bytes in bad {
        let play = async {
            let mut framed = acted.accept_request().await;
            framed.put_made(bytes);
            framed.flush(SOON).await.expect("sent");
            framed
        };
        let (error, _framed) =
            soon(async { tokio::join!(client.link.ask(acted.peer(), &request), play) }).await;
        let error = error.map(drop).expect_err("garbage");
        assert!(matches!(error.kind, AskErrorKind::Protocol(_)), "{:?}", error.kind);
    }
}

/// What a node knows of its peer after so many restarts.
fn view_after(restarts: u64, node: &Node, peer: &Node) -> Arc<View> {
    let profile = peer.hello.borrow().state.profile.clone();
    let profile = Profile { incarnation: profile.incarnation + restarts, ..profile };
    Arc::new(View {
        me: node.identity.id,
        members: [(peer.identity.id, Member::new(profile, Status::Alive))].into(),
        ring: Arc::default(),
        previous: None,
        hot: Arc::default(),
        pops: Arc::default(),
    })
}

#[tokio::test]
async fn a_failed_request_counts_only_against_the_process_that_was_asked() {
    for (is_fetch, has_restarted) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut client, mut server) = (Node::start().await, Node::start().await);
        let to = server.peer(Carrier::Tcp);
        let views = watch::Sender::new(view_after(0, &client, &server));
        let later = view_after(has_restarted.into(), &client, &server);
        client.link.follow(views.subscribe());
        let crash = async {
            let unanswered = tokio::select! {
                call = server.events.calls.recv() => (call, None),
                fetch = server.events.fetches.recv() => (None, fetch),
            };
            views.send_replace(later);
            server.running.abort();
            unanswered
        };
        let request = async {
            if is_fetch {
                get(&client, to, "/").await.is_err()
            } else {
                client.link.call(to, wire::Call::Head, SOON).await.is_err()
            }
        };
        let (has_failed, _unanswered) = soon(async { tokio::join!(request, crash) }).await;
        assert!(has_failed);
        let mut reports = std::iter::from_fn(|| client.events.reports.try_recv().ok());
        assert_eq!(reports.any(|report| report.outcome.is_err()), !has_restarted, "is_fetch: {is_fetch}");
    }
}

async fn ping(client: &Node, to: Peer, server: &mut Node) {
    let answer = async { server.events.calls.recv().await.expect("a call").reply.send(wire::Reply::Pong) };
    let (reply, _) = soon(async { tokio::join!(client.link.call(to, wire::Call::Ping, SOON), answer) }).await;
    reply.expect("it is answered");
}

#[tokio::test]
async fn calls_leave_their_connection_when_its_peer_has_restarted() {
    let (client, mut server) = (Node::start().await, Node::start().await);
    let views = watch::Sender::new(view_after(0, &client, &server));
    client.link.follow(views.subscribe());
    for (restarts, connections) in [(0, 1), (0, 1), (1, 2), (1, 2)] {
        views.send_replace(view_after(restarts, &client, &server));
        ping(&client, server.peer(Carrier::Quic), &mut server).await;
        assert_eq!(client.entry_of(&server).counters.connects.get(), connections);
    }
}

#[tokio::test]
async fn a_connection_is_given_up_when_a_call_gets_no_packet_in_return() {
    let (client, mut server) = (client(impatient()).await, Node::start().await);
    let (direct, path) =
        (server.peer(Carrier::Quic), tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let to = Peer { address: path.local_addr().unwrap(), ..direct };
    let carry = async {
        let mut datagram = [0; 2_048];
        loop {
            let (bytes, from) = path.recv_from(&mut datagram).await.unwrap();
            let next = if from == direct.address { client.peer(Carrier::Quic) } else { direct };
            path.send_to(&datagram[..bytes], next.address).await.unwrap();
        }
    };
    tokio::select! {
        () = ping(&client, to, &mut server) => {}
        () = carry => {}
    }

    // From here on, the path drops all packets. A new handshake begins with an Initial packet (RFC 9000 section 17.2.2).
    let new_handshake = async {
        let mut datagram = [0; 2_048];
        while datagram[0] & 0xb0 != 0x80 {
            path.recv(&mut datagram).await.unwrap();
        }
    };
    tokio::select! {
        outcome = client.link.call(to, wire::Call::Ping, 2 * SOON) => panic!("{outcome:?}"),
        () = soon(new_handshake) => {}
    }
}
