//! Questions through delegates.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    members::{Addresses, Member, Profile, Status, View},
    ring::Ring,
    ticket::{Claim, Ticket},
    wire::{self, Call, Refusal, Reply},
};

use crate::{AskError, AskErrorKind, Caller, Greeting, Peer, rpc, spread};

const POP_SIZE: u8 = 50;

/// The link of one node. A node answers a question with its number.
struct Fake {
    view: View,
    silent: Option<NodeId>,
    called: Mutex<BTreeSet<u8>>,
}

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

impl Fake {
    fn at(me: NodeId, silent: Option<NodeId>) -> Self {
        let member = |number: u8| {
            let (name, region, pop) = (number.to_string(), "eu".to_owned(), (number / POP_SIZE).to_string());
            let claim = Claim { node: id(number), name, region, pop, may_shield: true, expires_ms: u64::MAX };
            let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
            let addresses = Addresses { mesh: nowhere, link_quic: nowhere };
            let profile =
                Profile { ticket: Ticket { claim, signature: None }, incarnation: 1, addresses, weight: 100 };
            (id(number), Member::new(profile, Status::Alive))
        };
        let (members, ring) = ((0..4 * POP_SIZE).map(member).collect(), Arc::new(Ring::new(&[])));
        let view = View { me, members, ring, previous: None, hot: Arc::default(), pops: Arc::default() };
        Self { view, silent, called: Mutex::default() }
    }

    /// Asks all nodes of the other PoPs, and returns those whose own answer came back.
    async fn ask_elsewhere(&self) -> usize {
        let (nodes, request) =
            ((POP_SIZE..4 * POP_SIZE).map(id).collect(), rpc::Analytics { request: "?".into() });
        let replies: Vec<_> =
            spread::ask(Some(self), &self.view, nodes, &request, Duration::from_secs(9)).collect().await;
        replies
            .iter()
            .filter(|(node, reply)| reply.as_ref().is_ok_and(|answer| **answer == node.as_bytes()[..1]))
            .count()
    }
}

impl Caller for Fake {
    fn call(&self, to: Peer, call: Call, _: Duration) -> BoxFuture<'_, Result<Reply, AskError>> {
        self.called.lock().insert(to.id.as_bytes()[0]);
        async move {
            match call {
                _ if Some(to.id) == self.silent => Err(AskErrorKind::Silent.of(to.id)),
                Call::Spread { nodes, timeout_ms, call } => {
                    let delegate = Self::at(to.id, self.silent);
                    Ok(spread::answer(&delegate, &delegate.view, nodes, timeout_ms, &call).await)
                }
                _ => Ok(Reply::Analytics(to.id.as_bytes()[..1].to_vec().into())),
            }
        }
        .boxed()
    }

    fn greet(&self, _: SocketAddr, _: Option<NodeId>) -> BoxFuture<'_, Result<Greeting, AskError>> {
        unreachable!("a question needs no greeting")
    }

    fn revoke(&self, _: BTreeSet<NodeId>) {}

    fn set_shields(&self, _: Vec<NodeId>) {}
}

#[tokio::test]
async fn a_question_to_all_calls_one_node_of_each_pop() {
    let link = Fake::at(id(0), Some(id(77)));
    assert_eq!(link.ask_elsewhere().await, 149);
    assert_eq!(*link.called.lock(), [50, 100, 150].into());
}

#[tokio::test]
async fn the_nodes_of_a_silent_delegate_are_asked_directly() {
    assert_eq!(Fake::at(id(0), Some(id(50))).ask_elsewhere().await, 149);
}

#[tokio::test]
async fn a_delegate_passes_on_only_questions_and_only_inside_its_pop() {
    let link = Fake::at(id(0), None);
    let answer = async |node, call| {
        spread::answer(&link, &link.view, vec![id(node)], 9, &wire::encode(&call).unwrap()).await
    };
    assert_eq!(answer(1, Call::Head).await, Reply::Refused(Refusal::NotServed));
    let Reply::Spread(replies) = answer(POP_SIZE, Call::Admin("?".into())).await else {
        panic!("it is refused")
    };
    assert!(replies[0].1.is_err() && link.called.lock().is_empty());
}
