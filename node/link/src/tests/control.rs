//! A link whose control plane has its own runtime.

use std::sync::atomic::Ordering::Relaxed;

use tokio::runtime::{Builder, Handle};

use super::*;

/// A node whose control plane runs on the test's runtime, and answers each call there.
fn start(clients: &Handle) -> Node {
    let (control, mut calls) = ControlPlane::new(Handle::current());
    tokio::spawn(async move {
        while let Some(call) = calls.recv().await {
            call.reply.send(wire::Reply::Pong).expect("the caller waits");
        }
    });
    let control = ControlPlane { clients: clients.clone(), ..control };
    let _runtime = clients.enter();
    let mut node =
        Node::start_on(settings(), Limits::default(), identity(Keypair::generate_ed25519()), Some(control));
    node.serve();
    node
}

#[tokio::test]
async fn control_calls_are_answered_and_fetches_refused_while_the_threads_for_clients_stand_still() {
    let clients = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (client, server) = (start(clients.handle()), start(clients.handle()));
    let tcp = server.peer(Carrier::Tcp);
    assert_eq!(get(&client, tcp, "/300000").await.unwrap(), pattern(300_000));

    let ((resume, resumed), (stop, stopped)) =
        (std::sync::mpsc::sync_channel::<()>(1), tokio::sync::oneshot::channel());
    clients.spawn(async move { (stop.send(()), resumed.recv()) });
    stopped.await.unwrap();
    for carrier in BOTH {
        for call in [wire::Call::Ping, wire::Call::Leases, wire::Call::Head] {
            assert_eq!(client.link.call(server.peer(carrier), call, SOON).await.unwrap(), wire::Reply::Pong);
        }
    }
    eventually(|| server.link.0.is_behind.load(Relaxed)).await;
    let other = Node::start().await;
    for carrier in BOTH {
        let refused = get(&other, server.peer(carrier), "/1").await.unwrap_err();
        assert_eq!(refused.kind, AskErrorKind::Refused(wire::Refusal::Busy));
    }
    drop(resume);
    eventually(|| !server.link.0.is_behind.load(Relaxed)).await;

    assert_eq!(get(&client, tcp, "/300000").await.unwrap(), pattern(300_000));
    assert_eq!(
        client.entry_of(&server).counters.connects.get(),
        3,
        "one for fetches, and one for each carrier's calls"
    );
    clients.shutdown_background();
}

/// Earlier releases do so.
#[tokio::test]
async fn a_peer_may_mix_control_calls_and_fetches_on_one_connection() {
    let (client, server) = (Node::start().await, start(&Handle::current()));
    let tcp = server.peer(Carrier::Tcp);
    for _ in 0..2 {
        assert_eq!(client.link.call(tcp, wire::Call::Ping, SOON).await.unwrap(), wire::Reply::Pong);
        assert_eq!(get(&client, tcp, "/300000").await.unwrap(), pattern(300_000));
    }
    assert_eq!(client.entry_of(&server).counters.connects.get(), 1);
}

#[tokio::test]
async fn a_peer_is_judged_by_its_own_time_and_not_by_the_deadline_of_the_caller() {
    let (mut client, mut server) = (Node::start().await, Node::start().await);
    for is_answered in [true, false] {
        let call = client.link.call(server.peer(Carrier::Tcp), wire::Call::Head, Duration::from_millis(1));
        assert_eq!(call.await.unwrap_err().kind, AskErrorKind::Silent);
        assert!(client.events.reports.try_recv().is_err(), "the peer still has time");

        let IncomingCall { reply, .. } = soon(server.events.calls.recv()).await.expect("a call");
        let _unanswered = match is_answered {
            true => reply.send(wire::Reply::Head(None)).map(|()| None).expect("the call goes on"),
            false => Some(reply),
        };
        let report = soon(client.events.reports.recv()).await.expect("a report");
        assert_eq!(report.outcome.err(), (!is_answered).then_some(AskErrorKind::Silent));
    }
}
