//! ACME's HTTP-01 challenges (RFC 8555 section 8.3). The node answers its own, and passes on the origin's.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::cache::path::Readings;

use crate::{
    ServiceSettings, Shared,
    pipeline::{Answer, Delivery, Filter},
    synthetic::Synthetic,
    types::{CHALLENGES, ClientBody, Request},
};

/// Gives the key authorization for a token, if an order of this mesh has it.
pub type ChallengeAnswers = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

struct Challenges;

pub(in crate::pipeline) fn compile(_: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    Some(Box::new(Challenges))
}

impl Filter for Challenges {
    fn request(&self, shared: &Arc<Shared>, request: &Request) -> Option<Answer> {
        answer(shared, request).map(Answer::now)
    }

    /// The origin's responses change with each order.
    fn bypasses(&self, _: &Request, path: &Readings<'_>) -> bool {
        path.any(|path| path.starts_with(CHALLENGES))
    }
}

/// A name may need a certificate although no service answers for it.
pub fn answer(shared: &Shared, request: &Request) -> Option<Delivery> {
    let token = request
        .target
        .strip_prefix(CHALLENGES)
        .filter(|_| matches!(request.method, Method::GET | Method::HEAD))?;
    let authorization = shared.challenge_answers.get()?(token)?;
    let mut response = Delivery::from(Synthetic::new(StatusCode::OK, "acme-challenge", ""));
    response.fields.set("content-type", "application/octet-stream");
    response.fields.set_number("content-length", authorization.len() as u64);
    Some(Delivery { body: ClientBody::full(authorization.into()), ..response })
}
