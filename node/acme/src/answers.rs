//! Responses to ACME challenges.

use std::collections::VecDeque;

use aws_lc_rs::digest;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

/// An order needs one response for a few seconds. The oldest are evicted.
const ANSWERS_MAX: usize = 1_024;
/// TXT records per DNS name. The CNAMEs of many hosts may lead to one.
const TEXTS_MAX: usize = 16;

/// The response to one challenge, of any type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The name being validated.
    pub name: String,
    pub token: String,
    /// The key authorization: the token and the account's thumbprint.
    pub authorization: String,
    /// Whether the challenge is DNS-01. Otherwise the name's TXT records are left alone.
    #[serde(default)]
    pub is_in_dns: bool,
}

impl Answer {
    /// The digest of the key authorization.
    pub fn digest(&self) -> [u8; 32] {
        let digest = digest::digest(&digest::SHA256, self.authorization.as_bytes());
        digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// The value of its TXT record.
    pub(super) fn text(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.digest())
    }
}

/// Returns the name without its wildcard label.
pub(super) fn base_of(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

pub(super) fn challenge_name(host: &str) -> String {
    format!("_acme-challenge.{}", base_of(host))
}

/// The challenge responses of recent orders, each with the alias of its DNS name.
#[derive(Default)]
pub(super) struct Answers(VecDeque<(Answer, Option<String>)>);

impl Answers {
    /// Adds a response. Returns the name whose last response was evicted, if any.
    pub fn keep(&mut self, answer: Answer, alias: Option<String>) -> Option<String> {
        let oldest = if self.0.len() >= ANSWERS_MAX { self.0.pop_front() } else { None };
        self.0.push_back((answer, alias));
        oldest
            .map(|(oldest, _)| oldest.name)
            .filter(|name| self.0.iter().all(|(answer, _)| answer.name != *name))
    }

    /// Returns the latest TXT values of a DNS name. A host and its wildcard may each have one at the same time.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let answers = self.0.iter().rev().filter(|(answer, alias)| {
            answer.is_in_dns && (challenge_name(&answer.name) == name || alias.as_deref() == Some(name))
        });
        answers.take(TEXTS_MAX).map(|(answer, _)| answer.text()).collect()
    }

    pub fn of(&self, token: &str) -> Option<&Answer> {
        self.0.iter().map(|(answer, _)| answer).find(|answer| answer.token == token)
    }
}
