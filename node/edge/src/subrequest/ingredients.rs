//! What the responses that a function has fetched mean for the sharing of its own.

use std::collections::BTreeSet;

use starling_outcomes::cache_result::{CacheResult, Outcome};
use starling_proto::{
    FieldList,
    cache::{NoStoreReason, fields::list},
};

/// What a function has had from its own service.
#[derive(Default)]
pub(crate) struct Ingredients {
    pub has_own_body: bool,
    /// Some of it has other guards than its page.
    pub is_guarded: bool,
    /// A response was private or stale, or it is a file that each node has anyway.
    pub is_unfit: bool,
    /// The tags and URLs of the parts of the assembled pages among them.
    pub part_tags: BTreeSet<String>,
    /// The tags of a part could not be read.
    pub lacks_part_tags: bool,
    /// The [`directives`] of each response.
    directives: Vec<blake3::Hash>,
    /// The same of the responses that may be for this visitor alone.
    unconfirmed: Vec<blake3::Hash>,
}

impl Ingredients {
    pub fn add(&mut self, fields: &FieldList, result: &CacheResult, is_limited_by_rules: bool) {
        self.is_unfit |= is_limited_by_rules
            || result.outcome == Outcome::Stale
            || result.detail == Some(NoStoreReason::Private.as_str());
        self.directives.push(directives(fields));
    }

    pub fn add_unconfirmed(&mut self, fields: &FieldList) {
        self.unconfirmed.push(directives(fields));
    }

    /// Whether a response has its lifetime from one that may be for this visitor alone (guarantee P16). A script that states
    /// another lifetime speaks for the operator.
    pub fn lends_unconfirmed_lifetime(&self, fields: &FieldList) -> bool {
        self.unconfirmed.contains(&directives(fields))
    }

    /// Whether the response is one that the function has fetched, so that only the origin calls it public. The function may
    /// have admitted the visitor or chosen a variant, and the cache behind it has the response anyway.
    pub fn is_passed_on(&self, fields: &FieldList) -> bool {
        !self.has_own_body && self.directives.contains(&directives(fields))
    }
}

/// Stands for what a response says to caches.
fn directives(fields: &FieldList) -> blake3::Hash {
    let lines = ["cache-control", "cdn-cache-control", "surrogate-control"]
        .into_iter()
        .flat_map(|name| fields.all(name));
    blake3::hash(&lines.flat_map(list).collect::<Vec<_>>().join(&b','))
}
