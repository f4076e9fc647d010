//! What authorities are told that ask whether a name leads here.

use std::collections::VecDeque;

use aws_lc_rs::digest;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::future::{Either, ready};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde::{Deserialize, Serialize};

use super::Acme;
use crate::edge::types::{
    CHALLENGES, ClientBody, ClientRequest, ClientResponse, FieldSink, Handler, PlainGet,
};

/// Answers that are kept. An order needs one, for some seconds; the oldest give way.
const ANSWERS_MAX: usize = 1_024;
/// Texts at one name of the DNS.
const TEXTS_MAX: usize = 4;

/// The answer to one question, in either way of asking it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Which name is asked about.
    pub name: String,
    /// What is asked for.
    pub token: String,
    /// What is told: the token, and whose account it is.
    pub authorization: String,
    /// Whether the DNS of the name is asked. Else what stands there is somebody else's affair.
    #[serde(default)]
    pub is_in_dns: bool,
}

impl Answer {
    /// What stands for it where it is public.
    pub fn digest(&self) -> [u8; 32] {
        let digest = digest::digest(&digest::SHA256, self.authorization.as_bytes());
        digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

/// The name whose DNS tells of this one: a wildcard stands below it.
pub(super) fn base_of(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

/// The answers of the latest orders.
#[derive(Default)]
pub(super) struct Answers(VecDeque<Answer>);

impl Answers {
    /// Keeps one more; answers with the name about which nothing is known any more, if there is one.
    pub fn keep(&mut self, answer: Answer) -> Option<String> {
        let oldest = if self.0.len() >= ANSWERS_MAX { self.0.pop_front() } else { None };
        self.0.push_back(answer);
        oldest.map(|oldest| oldest.name).filter(|name| self.0.iter().all(|answer| answer.name != *name))
    }

    /// The digests of the latest answers about a name, as they stand in its DNS. There may be two at a time: for the name
    /// itself, and for the wildcard below it.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let answers = self.0.iter().rev().filter(|answer| answer.is_in_dns && base_of(&answer.name) == name);
        answers.take(TEXTS_MAX).map(|answer| URL_SAFE_NO_PAD.encode(answer.digest())).collect()
    }

    pub fn of(&self, token: &str) -> Option<&Answer> {
        self.0.iter().find(|answer| answer.token == token)
    }
}

/// Answers authorities, and has `inner` answer everybody else: also what asks for a token of somebody behind it.
#[derive(Clone)]
pub struct ChallengeResponder<H> {
    /// Who knows the answers; none where no certificates are ordered.
    pub acme: Option<Acme>,
    /// Who answers the rest.
    pub inner: H,
}

impl<H: Handler> Handler for ChallengeResponder<H> {
    fn handle(&self, request: ClientRequest) -> impl Future<Output = ClientResponse> + Send {
        let answer = self.acme.as_ref().and_then(|acme| {
            let token = request.head.path_and_query.strip_prefix(CHALLENGES)?;
            let is_read = matches!(request.head.method, Method::GET | Method::HEAD);
            acme.answer_to(token).filter(|_| is_read)
        });
        match answer {
            Some(authorization) => Either::Left(ready(told(authorization))),
            None => Either::Right(self.inner.handle(request)),
        }
    }

    fn fast_path(&self, request: &PlainGet<'_>, fields: &mut impl FieldSink) -> Option<ClientBody> {
        match self.acme.is_some() && request.target.starts_with(CHALLENGES) {
            true => None,
            false => self.inner.fast_path(request, fields),
        }
    }
}

fn told(authorization: String) -> ClientResponse {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::CONTENT_LENGTH, authorization.len().into());
    ClientResponse { status: StatusCode::OK, headers, body: ClientBody::full(Bytes::from(authorization)) }
}
