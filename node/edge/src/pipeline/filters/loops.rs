//! Ends a request that an origin has sent back to this node (RFC 8586).

use std::sync::Arc;

use http::StatusCode;

use crate::{
    ServiceSettings, Shared,
    pipeline::{Answer, Filter},
    synthetic::Synthetic,
    types::Request,
};

struct Loops;

pub(in crate::pipeline) fn compile(_: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    Some(Box::new(Loops))
}

impl Filter for Loops {
    fn request(&self, shared: &Arc<Shared>, request: &Request) -> Option<Answer> {
        let text = "this request has passed this node before; an origin points back here";
        is_loop(shared, request).then(|| Answer::now(Synthetic::new(StatusCode::LOOP_DETECTED, "loop", text)))
    }
}

/// Whether this process has seen the request before.
pub fn is_loop(shared: &Shared, request: &Request) -> bool {
    let members = request.fields.all("cdn-loop").flat_map(|line| line.split(|byte| *byte == b','));
    let mut ids = members.filter_map(|member| member.split(|byte| *byte == b';').next());
    ids.any(|id| id.trim_ascii() == shared.loop_mark.as_bytes())
}
