//! The minimum content version that purges demand of reads.
//!
//! A purge covers all content that the origin served before the commit. The commit is no earlier than the first attempt
//! with the purge's key, whichever attempt was acknowledged. So a read must return at least the highest version that
//! was published by then for the object, its group or its host. Later publications are not demanded.
//!
//! Of several purges, the one first sent last demands the most, so one entry per scope suffices.
//!
//! Soft purges demand nothing, because a stale copy may be served at any time while it is revalidated.

use std::collections::HashMap;

use crate::{
    chaos::{
        checker::index::{Committed, scopes_of},
        history::{By, Micros},
    },
    versioned::{Object, Scope},
};

use super::seconds;

pub struct Demands<'a, Why> {
    by_scope: HashMap<Scope, Demand<'a, Why>>,
}

/// The purge of a scope that demands the most.
#[derive(Clone, Copy)]
pub struct Demand<'a, Why> {
    pub purge: Committed<'a>,
    /// The evidence that the purge applies.
    pub why: Why,
}

impl<Why> Default for Demands<'_, Why> {
    fn default() -> Self {
        Self { by_scope: HashMap::new() }
    }
}

impl<'a, Why> Demands<'a, Why> {
    pub fn add(&mut self, purge: Committed<'a>, why: Why) {
        if purge.purge.soft {
            return;
        }
        let demands = self.by_scope.get(&purge.purge.scope);
        if demands.is_none_or(|stands| stands.purge.first_us < purge.first_us) {
            self.by_scope.insert(purge.purge.scope.clone(), Demand { purge, why });
        }
    }

    /// The purge that demands the most for an object, if any does.
    pub fn of(&self, object: &Object) -> Option<&Demand<'a, Why>> {
        let demands = scopes_of(object).into_iter().filter_map(|scope| self.by_scope.get(&scope));
        demands.max_by_key(|demand| demand.purge.first_us)
    }

    pub fn clear(&mut self) {
        self.by_scope.clear();
    }
}

/// Describes a purge so that it can be found in the history.
pub fn describe(committed: &Committed<'_>) -> String {
    let Committed { id, purge, first_us } = committed;
    let by = match purge.by {
        By::Url => "URL",
        By::Tag => "tag",
        By::Prefix => "prefix",
        By::Host => "host",
        By::All => "all",
    };
    format!(
        "purge {id} of {} by {by} (key {}, first sent at {}, acknowledged by {} at {})",
        scope(&purge.scope),
        purge.key,
        seconds(*first_us),
        purge.node,
        seconds(purge.done_us)
    )
}

pub fn scope(scope: &Scope) -> String {
    match scope {
        Scope::Object(host, group, name) => format!("{}/o/{group}/{name}", host.name()),
        Scope::Group(host, group) => format!("{}/o/{group}/*", host.name()),
        Scope::All(host) => format!("{}/*", host.name()),
    }
}

/// The time from which a purge applies.
pub type Since = Micros;
