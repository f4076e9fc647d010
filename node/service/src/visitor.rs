//! What the requests of a page or a function inherit from the request that they serve.

use std::sync::Arc;

use starling_proto::cache::key;

use crate::{
    RoutedRequest,
    rules::{Check, Decision},
    types::Request,
};

#[derive(Clone)]
pub struct Visitor {
    /// The request as it came, with the proven identity. For a variant of an image it has the original's target.
    pub request: Request,
    /// The functions that the request has passed.
    pub functions: Vec<String>,
    /// Functions get its inner requests like those of a client, even a function that it has passed.
    pub reenters_functions: bool,
    /// The rules by which its response depends on the visitor.
    pub depends_on: Vec<u32>,
    /// It has missed the cache in front of its function, and has thus passed the checks of misses.
    pub has_missed: bool,
    /// A challenge for one of its inner requests can still reach it. If not, those requests are not challenged.
    pub can_be_challenged: bool,
    /// Each target that it has had.
    pub(crate) names: Vec<String>,
    /// The URLs by which purges name it.
    pub urls: Vec<String>,
    pub(crate) checks: Vec<Check>,
    pub(crate) signed: Vec<u32>,
    pub(crate) verified: Vec<u32>,
    /// The variant that its URL names.
    pub(crate) recipe: Option<Arc<str>>,
    pub(crate) waf: starling_firewall::Mode,
}

impl Visitor {
    /// `request` has passed its checks, and `url` is that of its key. `outer` is what it has inherited itself.
    pub fn new(request: &RoutedRequest, url: &str, decision: &Decision, outer: Option<&Self>) -> Self {
        let (arrived, outer) = (decision.arrived(request), outer.into_iter());
        let names = decision.names.iter().map(|name| &name.target).chain([&arrived.target]);
        // A write also invalidates what rules leave other visitors of its URL.
        let written = (!request.method.is_safe())
            .then(|| key::normalise_host(&request.authority) + &key::origin_target(&arrived.target));
        Self {
            functions: outer.clone().flat_map(|outer| &outer.functions).cloned().collect(),
            depends_on: decision.dependence.rules.to_vec(),
            reenters_functions: false,
            has_missed: false,
            can_be_challenged: outer.clone().all(|outer| outer.can_be_challenged),
            names: names.chain(outer.clone().flat_map(|outer| &outer.names)).cloned().collect(),
            urls: request.notes.urls.iter().cloned().chain([url.to_owned()]).chain(written).collect(),
            checks: decision.checks.iter().chain(outer.flat_map(|outer| &outer.checks)).cloned().collect(),
            signed: decision.signed.to_vec(),
            verified: decision.verified.to_vec(),
            recipe: request.notes.recipe.clone().filter(|_| decision.with_options.is_some()),
            waf: decision.waf,
            request: arrived,
        }
    }

    /// The rules to which it has shown a password, a login or a signature.
    pub fn proven_guards(&self) -> impl Iterator<Item = u32> {
        let logins = self.checks.iter().filter(|check| check.authenticates());
        logins.map(|check| check.position).chain(self.verified.iter().copied())
    }

    /// The same visitor, as if it had come by no URL. Rules then judge an inner request by its own names alone.
    pub fn without_names(&self) -> Self {
        Self { names: Vec::new(), ..self.clone() }
    }
}
