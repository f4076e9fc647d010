//! The content version of each scope.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Object, SCOPES_MAX, Scope};

/// The version of an object that was never published.
const FIRST: u64 = 1;

/// The versions of all scopes that were ever published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentVersions {
    pub last: u64,
    /// The key is the scope as JSON.
    pub of: BTreeMap<String, u64>,
}

impl ContentVersions {
    /// The version of an object: the greatest of the scopes that name it.
    pub fn of(&self, object: &Object) -> u64 {
        let given = object.scopes().into_iter().filter_map(|scope| self.of.get(&key(&scope)));
        given.copied().max().unwrap_or(FIRST)
    }

    /// The version that a scope gets next; none when there are too many scopes.
    pub(super) fn coming(&self, scope: &Scope) -> Option<u64> {
        let has_room = self.of.len() < SCOPES_MAX || self.of.contains_key(&key(scope));
        has_room.then(|| self.last.max(FIRST) + 1)
    }

    pub(super) fn give(&mut self, scope: &Scope, version: u64) {
        self.last = self.last.max(version);
        self.of.insert(key(scope), version);
    }

    /// Validates versions from a client or a file, and describes the first problem.
    pub(super) fn wrong(&self) -> Option<String> {
        if self.of.len() > SCOPES_MAX {
            return Some(format!("{} scopes; at most {SCOPES_MAX}", self.of.len()));
        }
        // Keys are compared as text, so only the text that is written here will do.
        let strange = self.of.iter().find(|(text, version)| {
            let scope = serde_json::from_str::<Scope>(text);
            !scope.is_ok_and(|scope| key(&scope) == **text) || **version > self.last
        });
        strange.map(|(text, version)| format!("{text}: {version}: no such scope, or later than `last`"))
    }
}

fn key(scope: &Scope) -> String {
    serde_json::to_string(scope).expect("names and numbers are JSON")
}
