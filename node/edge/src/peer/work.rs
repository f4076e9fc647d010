//! What all kinds of work for peers have in common.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use starling_cache::coding::Stream;
use starling_proto::wire::{FullAnswer, Refusal};
use tokio::sync::OwnedSemaphorePermit;

use crate::pipeline::Pipeline;

pub struct PeerResponse {
    pub head: FullAnswer,
    pub body: Stream,
}

/// Counts a peer's request as in flight until it is dropped.
pub(crate) struct Work {
    pub pipeline: Arc<Pipeline>,
    _permit: OwnedSemaphorePermit,
}

impl Work {
    pub fn begin(pipeline: &Arc<Pipeline>) -> Result<Self, Refusal> {
        if pipeline.is_leaving.load(Relaxed) {
            return Err(Refusal::Draining);
        }
        let permit = Arc::clone(&pipeline.peer_places).try_acquire_owned().map_err(|_| Refusal::Busy)?;
        pipeline.node.request_log.counters().peers.in_flight.increment();
        Ok(Self { pipeline: Arc::clone(pipeline), _permit: permit })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.pipeline.node.request_log.counters().peers.in_flight.decrement();
    }
}
