//! The requests by which nodes check each other.
//!
//! Such a request passes the rules and guards like a visitor's. It bypasses the cache, and no log, counter or limit sees it. It is
//! therefore signed for its URL, with a key that this node gives only to its peers and accepts for one to two minutes.

use std::{
    collections::VecDeque,
    net::Ipv4Addr,
    sync::{Arc, Weak},
};

use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::handler::Request;
use starling_cache::{Ask, Delivery};
use starling_outcomes::cache_result::{CacheResult, Outcome};
use starling_proto::{Authority, FieldList, cache::key::split_query, field_list::is_value};
use starling_service::{
    rules::Decision,
    service::Service,
    staging::StagedChange,
    synthetic::{BUCKET, Synthetic},
};

/// The `detail` of a response from the files that were deployed with a function.
pub(crate) const ASSET: &str = "asset";
/// In a request it holds the signature. In the response it holds the reason, and after a space the rule that answered.
pub const FIELD: &str = "starling-check";
const KEY_PERIOD_MS: u64 = 60_000;
const REDIRECTED_MAX: usize = 4;
/// The dummy address of RFC 7600.
const STRANGER: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

pub type CheckKey = [u8; 32];

/// How far a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Depth {
    /// The node answers as soon as it has found the service.
    Node,
    Origin,
    /// To the origin, by the definition that the other PoPs serve while this one has a staged change.
    Unstaged,
}

/// The redirects that visitors got under a staged definition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Redirects {
    pub count: u64,
    /// The hosts and paths of the last ones.
    pub latest: VecDeque<(String, String)>,
}

pub(crate) struct State {
    secret: [u8; 32],
    redirects: Mutex<Vec<(Weak<StagedChange>, Redirects)>>,
}

impl Depth {
    pub fn sign(self, key: &CheckKey, authority: &str, target: &str) -> blake3::Hash {
        blake3::keyed_hash(key, format!("{} {authority} {target}", self as u8).as_bytes())
    }
}

impl State {
    pub fn new() -> Self {
        Self { secret: rand::random(), redirects: Mutex::default() }
    }

    #[cold]
    pub fn note_redirect(&self, change: &Arc<StagedChange>, request: &Request, target: &str) {
        let mut all = self.redirects.lock();
        let at = all.iter().position(|(known, _)| known.as_ptr() == Arc::as_ptr(change));
        let at = at.unwrap_or_else(|| {
            all.retain(|(known, _)| known.strong_count() > 0);
            all.push((Arc::downgrade(change), Redirects::default()));
            all.len() - 1
        });
        let Redirects { count, latest } = &mut all[at].1;
        *count += 1;
        let page = (Authority::split(&request.authority).host().to_owned(), split_query(target).0.to_owned());
        if request.method == Method::GET && !latest.contains(&page) {
            latest.push_front(page);
            latest.truncate(REDIRECTED_MAX);
        }
    }

    pub fn redirects_under(&self, change: &Arc<StagedChange>) -> Redirects {
        let all = self.redirects.lock();
        let own = all.iter().find(|(known, _)| known.as_ptr() == Arc::as_ptr(change));
        own.map(|(_, redirects)| redirects.clone()).unwrap_or_default()
    }

    pub fn key(&self, up_ms: u64) -> CheckKey {
        blake3::keyed_hash(&self.secret, &(up_ms / KEY_PERIOD_MS).to_le_bytes()).into()
    }
}

/// Removes the signature. Without a valid one, the request is a visitor's.
#[cold]
pub(crate) fn verify(state: &State, request: &mut Request, now: u64) -> Option<Depth> {
    let signature = blake3::Hash::from_hex(request.fields.get(FIELD)?).ok();
    request.fields.remove(FIELD);
    if request.method != Method::GET || request.body_bytes != Some(0) {
        return None;
    }
    let signature = signature?;
    let keys = [now, now.saturating_sub(KEY_PERIOD_MS)].map(|time| state.key(time));
    let depth = [Depth::Node, Depth::Origin, Depth::Unstaged].into_iter().find(|depth| {
        keys.iter().any(|key| depth.sign(key, &request.authority, &request.target) == signature)
    })?;
    // A visitor may have chosen any other path, and must not gain the rights of a node's address.
    if request.target != "/" {
        request.peer.set_ip(STRANGER.into());
    }
    Some(depth)
}

/// The answer at [`Depth::Node`], which says whether the origins are worth a request.
pub(crate) fn reached(service: &Service) -> Synthetic {
    let origins = service.pool.health();
    let is_failing = !origins.is_empty() && origins.iter().all(|origin| origin.problem.is_some());
    Synthetic::new(StatusCode::NO_CONTENT, if is_failing { "origin-suspect" } else { "reached" }, "")
}

/// A gRPC server resets or refuses a plain GET. If it answers a call, that takes the place of its refusal.
pub(crate) async fn try_grpc(ask: &Ask, delivery: &mut Delivery) {
    let may_be_grpc = delivery.status == StatusCode::UNSUPPORTED_MEDIA_TYPE
        || matches!(delivery.result.detail, Some("reset" | "bad-response"));
    if may_be_grpc && ask.service.pool.speaks_grpc(&ask.request.authority).await {
        *delivery = Synthetic::new(StatusCode::NO_CONTENT, "grpc", "").into();
        delivery.result = CacheResult::new(Outcome::Pass);
    }
}

/// Tells the checking node who made the response.
#[cold]
pub(crate) fn explain(
    service: Option<&Service>,
    decision: &Decision,
    result: &CacheResult,
    fields: &mut FieldList,
) {
    let Some(reason) = result.detail.filter(|_| result.outcome == Outcome::Answered) else {
        let source = match (result.detail, result.origin.as_deref()) {
            (Some(ASSET), _) => "function-asset",
            (_, Some(BUCKET)) => BUCKET,
            _ => "origin",
        };
        return fields.set(FIELD, source);
    };
    let rule = service.zip(decision.logged);
    let is_for_all = reason == "rule" && rule.is_some_and(|(service, position)| takes_all(service, position));
    let name = decision.waf_rule.clone().or(rule.map(|(service, position)| service.rules.name(position)));
    let name = name.filter(|name| is_value(name.as_bytes())).unwrap_or_default();
    fields.set(FIELD, [if is_for_all { "rule-for-all" } else { reason }, " ", &name].concat().trim_end());
}

/// Whether every request of the service gets to this rule and meets its condition.
fn takes_all(service: &Service, position: u32) -> bool {
    let mut earlier = service.rules.iter().take(position as usize).map(|(_, compiled)| &compiled.rule);
    service.rules.get(position).rule.when.uses().fields.is_empty()
        && earlier.all(|rule| !rule.last && !rule.redirects() && rule.respond.is_none())
}
