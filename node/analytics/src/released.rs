//! Released methods that the node no longer uses. It calls its peers through [`starling_link::rpc`].

use std::time::Duration;

use starling_link::{
    Link,
    rpc::{self, CallError, Rpc},
};
use starling_proto::{
    NodeId,
    wire::{Call, Reply},
};

use super::{Analytics, Error, Peers};

/// Any call, with any reply.
struct Untyped(Call);

impl Rpc for Untyped {
    type Reply = Reply;

    fn into_call(self) -> Call {
        self.0
    }

    fn read(reply: Reply) -> Result<Reply, CallError> {
        Ok(reply)
    }
}

impl Analytics {
    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }
}

impl Peers {
    pub fn link(&self) -> Option<&Link> {
        self.nodes.link.as_ref()
    }

    /// Asks another node. A refusal is an error.
    pub async fn call(&self, node: NodeId, call: Call, timeout: Duration) -> Result<Reply, Error> {
        let reply = self.nodes.call(node, Untyped(call), timeout).await;
        reply.map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// Runs `ask` for each node, for a bounded number at a time. The results come in any order.
    pub async fn each<F: Future>(nodes: Vec<NodeId>, ask: impl FnMut(NodeId) -> F) -> Vec<F::Output> {
        rpc::ask_each(nodes, ask).await
    }
}
