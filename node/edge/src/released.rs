//! Released functions that the node does not use. Programs that call them keep working.

use std::sync::Arc;

use starling_proto::{cache::path::Readings, wire};

use super::{Edge, Redirect, Service, pipeline, synthetic::Synthetic, types::ClientHead};

#[doc(hidden)]
impl Service {
    pub fn for_request(&self, request: &ClientHead) -> Option<Arc<Self>> {
        self.route_for(&request.into(), &Readings::of(&request.path_and_query)).0.cloned()
    }
}

#[doc(hidden)]
impl Redirect {
    pub fn to_https(request: &ClientHead) -> Option<Self> {
        pipeline::to_https(&request.into())
    }

    pub fn answer(&self, request: &ClientHead) -> Synthetic {
        self.respond(&request.into())
    }
}

impl Edge {
    /// Refuses the lookups of `starling-link/4`, whose sender then fetches.
    pub fn look_up(&self, _: &wire::Lookups) -> wire::Reply {
        wire::Reply::Refused(wire::Refusal::NotServed)
    }
}
