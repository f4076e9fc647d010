//! Carries out the limits, authentications and challenges that a request's rules ask for.
//!
//! Most checks end at once. One that must wait returns a future, and the later ones run after it.

use futures_util::future::{BoxFuture, FutureExt};
use http::{HeaderValue, StatusCode, header};
use starling_base::clock::unix_ms;
use starling_proto::FieldList;
use starling_rules::{
    bandwidth::Download,
    challenge::{Shown, Token},
    language::Value,
    rate::network_of,
};
use std::sync::Arc;

use super::{
    Challenge, Check, Decision, KeyPart, Kind, Limit, authenticate,
    limiter::{Action, Admission},
};
use crate::{Service, Shared, synthetic::Synthetic, types::Request};

/// The result of a check: the fields and cookies of an authenticating server, or the refusal.
pub type Checked = Result<FieldList, Box<Synthetic>>;

pub enum Progress {
    Passed,
    Refused(Box<Synthetic>),
    /// The check with this index waits.
    Waits(usize, BoxFuture<'static, Checked>),
}

pub(super) enum Step {
    Passed,
    /// The request has passed, and keeps this place until its response ends.
    Holds(Box<Download>),
    Refused(Box<Synthetic>),
    Waits(BoxFuture<'static, Checked>),
}

/// The checks of one request, either those on arrival or those of a miss.
pub struct Checks<'a> {
    pub shared: &'a Arc<Shared>,
    pub service: &'a Arc<Service>,
    pub decision: &'a mut Decision,
    pub is_miss: bool,
}

impl Checks<'_> {
    /// Runs the checks from this index on, as far as they go without waiting.
    #[inline]
    pub fn start(&mut self, request: &Request, from: usize) -> Progress {
        for index in from..self.decision.checks.len() {
            let check = &self.decision.checks[index];
            if check.is_of_miss != self.is_miss || check.is_passed {
                continue;
            }
            match self.step(check, request) {
                Step::Passed => {}
                Step::Holds(download) => self.decision.hold(*download),
                Step::Waits(future) => return Progress::Waits(index, future),
                Step::Refused(refusal) => {
                    let rule = &self.service.rules.get(check.position).rule;
                    self.decision.logged = Some(check.position);
                    if !rule.log_only {
                        self.decision.lacks_credentials =
                            authenticate::lacks_credentials(&check.kind, request);
                        return Progress::Refused(refusal);
                    }
                }
            }
        }
        Progress::Passed
    }

    /// Waits for the rest.
    pub async fn finish(&mut self, request: &Request, mut progress: Progress) -> Result<(), Box<Synthetic>> {
        loop {
            let (index, checked) = match progress {
                Progress::Passed => return Ok(()),
                Progress::Refused(refusal) => return Err(refusal),
                Progress::Waits(index, future) => (index, future.await),
            };
            let position = self.decision.checks[index].position;
            match checked {
                Ok(fields) => {
                    if let (Kind::Forward(_), Some(auth)) = (
                        &self.decision.checks[index].kind,
                        &self.service.rules.get(position).rule.forward_auth,
                    ) {
                        self.decision.learn_identity(auth, fields);
                    }
                }
                Err(refusal) => {
                    self.decision.logged = Some(position);
                    if !self.service.rules.get(position).rule.log_only {
                        self.decision.lacks_credentials =
                            authenticate::lacks_credentials(&self.decision.checks[index].kind, request);
                        return Err(refusal);
                    }
                }
            }
            progress = self.start(request, index + 1);
        }
    }

    fn step(&self, check: &Check, request: &Request) -> Step {
        let (shared, compiled) = (self.shared, self.service.rules.get(check.position));
        match (&check.kind, &compiled.rule.limit) {
            (Kind::Limit(key), Some(limit)) => {
                let action = if limit.statuses.is_empty() { Action::Take } else { Action::Check };
                let (address, is_trial) = (request.peer.ip(), compiled.rule.log_only);
                match shared.limiter.admit(shared, limit, *key, action) {
                    Admission::Now(Ok(())) => Step::Passed,
                    Admission::Now(Err(wait_ms)) => {
                        Step::Refused(limited(shared, limit, (address, is_trial), wait_ms))
                    }
                    Admission::Later(admitted) => {
                        let (shared, rule) = (Arc::clone(shared), Arc::clone(&compiled.rule));
                        Step::Waits(Box::pin(admitted.map(move |admitted| match (admitted, &rule.limit) {
                            (Ok(Err(wait_ms)), Some(limit)) => {
                                Err(limited(&shared, limit, (address, is_trial), wait_ms))
                            }
                            // The sender ends only with the node.
                            _ => Ok(FieldList::default()),
                        })))
                    }
                }
            }
            (Kind::Limit(_), None) => Step::Passed,
            (Kind::Bandwidth(key), _) => {
                let allowance =
                    compiled.rule.bandwidth.as_ref().map(|limit| limit.allowance()).unwrap_or_default();
                shared.pacer.admit(*key, allowance).map_or_else(Step::Refused, Step::Holds)
            }
            (Kind::Password, _) => authenticate::by_password(self.service, check.position, request),
            (Kind::Forward(request), _) => {
                let (shared, service, request) =
                    (Arc::clone(shared), Arc::clone(self.service), request.clone());
                Step::Waits(authenticate::by_server(shared, service, check.position, request).boxed())
            }
            (Kind::Challenge(shown), _) => {
                if compiled.rule.challenge == Some(Challenge::Pressure)
                    && !shared.is_under_pressure(self.service)
                {
                    return Step::Passed;
                }
                Step::Refused(Box::new(self.challenge(request, *shown)))
            }
        }
    }

    fn challenge(&self, request: &Request, shown: Shown) -> Synthetic {
        let text = "this URL needs a browser that has passed the site's challenge";
        let mut answer = Synthetic::new(StatusCode::FORBIDDEN, CHALLENGE, text);
        if shown == Shown::Nothing {
            return answer;
        }
        let now_s = unix_ms() / 1_000;
        let token = match &self.decision.token {
            Some(token) => Token::clone(token),
            None => self.shared.protection.load().passes.issue(request, now_s),
        };
        answer.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        if let Some(cookie) = token.cookie().and_then(|cookie| HeaderValue::from_str(&cookie).ok()) {
            answer.headers.insert(header::SET_COOKIE, cookie);
        }
        Synthetic { body: Some(token.page(shown, now_s).into()), ..answer }
    }
}

/// The reason of a challenge in `Cache-Status`.
pub const CHALLENGE: &str = "challenge";

pub const RATE_LIMIT: &str = "rate-limit";

/// Makes the refusal, and puts the client on the limit's list.
fn limited(
    shared: &Shared,
    limit: &Limit,
    (address, is_trial): (std::net::IpAddr, bool),
    wait_ms: u64,
) -> Box<Synthetic> {
    if let (Some(list), false) = (&limit.list, is_trial)
        && !shared.protection.load().environment.lists.contains(list, &Value::Address(address))
    {
        let prefix = limit
            .by
            .iter()
            .find_map(|part| if let KeyPart::Network(v4, v6) = part { Some((*v4, *v6)) } else { None });
        let (v4, v6) = prefix.unwrap_or((32, 64));
        let network = network_of(address, v4, v6);
        let entry = format!("{network}/{}", if network.is_ipv4() { v4 } else { v6 });
        shared.limiter.ban(list, entry, unix_ms() + wait_ms);
    }
    Box::new(
        Synthetic::new(limit.status, RATE_LIMIT, "too many requests; try again later")
            .retry_after(wait_ms.div_ceil(1_000)),
    )
}
