//! Tests of the calls of `rpc`.

use starling_proto::wire::{Call, Refusal, Reply};

use super::*;
use crate::rpc::CallError;

#[tokio::test]
async fn a_typed_call_gives_the_content_of_its_reply_or_the_reason_for_none() {
    let (client, mut server) = (Node::start().await, Node::start().await);
    let to = server.peer(Carrier::Tcp);
    let page = Bytes::from_static(b"page");
    for (reply, expected) in [
        (Reply::RoundTrips(page.clone()), Ok(page.clone())),
        (Reply::Analytics(page), Err(CallError::OtherReply)),
        (Reply::Refused(Refusal::NotServed), Err(CallError::EarlierRelease)),
        (Reply::Refused(Refusal::Failed("no disk".to_owned())), Err(CallError::Failed("no disk".to_owned()))),
        (Reply::Refused(Refusal::Busy), Err(CallError::Refused(Refusal::Busy))),
    ] {
        let answer = async {
            loop {
                let incoming = server.events.calls.recv().await.expect("the link runs");
                // The link may ping first, to learn the peer's protocol.
                if incoming.call == Call::Ping {
                    incoming.reply.send(Reply::Pong).expect("the caller waits");
                    continue;
                }
                assert_eq!(incoming.call, Call::RoundTrips(7));
                return incoming.reply.send(reply).expect("the caller waits");
            }
        };
        let call = rpc::call(&client.link, to, rpc::RoundTrips { position: 7 }, SOON);
        let (result, ()) = soon(async { tokio::join!(call, answer) }).await;
        assert_eq!(result, expected);
    }
}

#[tokio::test]
async fn each_node_is_asked_once_and_only_some_at_a_time() {
    let nodes = Vec::from_iter((0..100).map(|_| identity(Keypair::generate_ed25519()).id));
    let begun = &std::cell::Cell::new(0);
    let ask = |node| async move {
        begun.set(begun.get() + 1);
        tokio::time::sleep(Duration::from_millis(1)).await;
        (node, begun.get())
    };
    tokio::time::pause();
    let answers = rpc::ask_each(nodes.clone(), ask).await;
    assert_eq!(answers[0].1, 64);
    assert_eq!(answers.len(), nodes.len());
    assert_eq!(BTreeSet::from_iter(answers.into_iter().map(|(node, _)| node)), BTreeSet::from_iter(nodes));
}
