//! The record of how far the purges have reached one CDN.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use starling_cluster::purges::ForwardState;
use starling_proto::{
    UnixMs,
    purge::{Catalog, EntryId, Versions, kinds},
};

/// The kind of the records, whose keys are the names of CDNs.
pub const KIND: &str = kinds::FORWARD.name;
const REJECTED_MAX: usize = 20;
const WAITING_MAX: usize = 50;
/// A rejection is a problem for this long.
const RECENT_MS: u64 = 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The id of the node that sends.
    pub sender: String,
    /// The purges up to here came before the CDN was configured.
    pub since: Versions,
    /// The cursor: the purges up to here are accepted or rejected.
    pub done: Versions,
    /// So are those up to here, unless they wait.
    pub tried: Versions,
    /// The last purges that were refused and are retried, by the reason.
    pub waiting: BTreeMap<String, Vec<EntryId>>,
    /// Up to here, a purge after `done` may wait without being listed.
    pub unlisted: Versions,
    /// Up to here, a purge may have been rejected without being listed.
    pub forgotten: Versions,
    /// The last rejected purges, with the reasons.
    pub rejected: VecDeque<(EntryId, String)>,
    pub rejected_ms: UnixMs,
    /// Why no purge passes now.
    pub error: Option<String>,
}

impl Progress {
    pub fn read(catalog: &Catalog, name: &str) -> Option<Self> {
        serde_json::from_str(catalog.record(KIND, name)?.value.as_ref()?).ok()
    }

    /// Returns false if another item of the purge has been rejected before.
    pub fn reject(&mut self, id: &EntryId, why: &str, now_ms: UnixMs) -> bool {
        if self.rejected.iter().any(|(other, _)| other == id) {
            return false;
        }
        self.rejected.push_back((id.clone(), why.to_owned()));
        self.rejected_ms = now_ms;
        if self.rejected.len() > REJECTED_MAX
            && let Some((oldest, _)) = self.rejected.pop_front()
        {
            self.forgotten.raise(&oldest.region, oldest.version);
        }
        true
    }

    /// Takes all purges that wait, the newest first.
    pub fn list_waiting<'a>(&mut self, mut all: impl Iterator<Item = (&'a EntryId, &'a String)>) {
        self.waiting.clear();
        for (id, why) in all.by_ref().take(WAITING_MAX) {
            self.waiting.entry(why.clone()).or_default().push(id.clone());
        }
        all.for_each(|(id, _)| self.unlisted.raise(&id.region, id.version));
    }

    /// Whether an item of a purge may still have to be sent.
    pub fn is_open(&self, id: &EntryId) -> bool {
        !has_passed(&self.done, id)
            && (!has_passed(&self.tried, id) || has_passed(&self.unlisted, id) || self.refusal(id).is_some())
    }

    /// The state of a purge with its error, unless it came before the CDN.
    pub fn state(&self, id: &EntryId) -> Option<(ForwardState, Option<String>)> {
        Some(match self.rejected.iter().find(|(other, _)| other == id) {
            Some((_, why)) => (ForwardState::Failed, Some(why.clone())),
            None if has_passed(&self.since, id) => return None,
            None if self.is_open(id) => {
                (ForwardState::Pending, self.refusal(id).or(self.error.as_ref()).cloned())
            }
            None if has_passed(&self.forgotten, id) => (ForwardState::Unknown, None),
            None => (ForwardState::Accepted, None),
        })
    }

    /// What an operator must know about the CDN of this name.
    pub fn problems(&self, name: &str, now_ms: UnixMs) -> impl Iterator<Item = String> {
        let retried = self.error.as_ref().or(self.waiting.keys().next());
        let rejected = self.rejected.back().filter(|_| now_ms < self.rejected_ms + RECENT_MS);
        let retried = retried.map(|why| format!("purges do not reach {name}, and are retried: {why}"));
        retried
            .into_iter()
            .chain(rejected.map(|(id, why)| format!("{name} has rejected the purge {id}: {why}")))
    }

    fn refusal(&self, id: &EntryId) -> Option<&String> {
        self.waiting.iter().find(|(_, ids)| ids.contains(id)).map(|(why, _)| why)
    }
}

fn has_passed(cursor: &Versions, id: &EntryId) -> bool {
    cursor.get(&id.region).is_some_and(|at| at >= id.version)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first format, with a member of a later release.
    const STORED: &str = r#"{"sender":"n","since":{"eu":{"epoch":1,"index":2}},"done":{"eu":{"epoch":1,"index":50}},
        "forgotten":{},"rejected":[[{"region":"eu","version":{"epoch":1,"index":4}},"no"]],"error":"down","later":1}"#;

    #[test]
    fn a_forgotten_rejection_is_never_reported_as_accepted() {
        use ForwardState::*;
        let id = |index: u64| format!("eu/1/{index}").parse::<EntryId>().unwrap();
        let states = |progress: &Progress| {
            [2, 3, 4, 5, 51].map(|index| progress.state(&id(index)).map(|(state, _)| state))
        };
        let mut progress: Progress = serde_json::from_str(STORED).unwrap();
        assert_eq!(states(&progress), [None, Some(Accepted), Some(Failed), Some(Accepted), Some(Pending)]);
        (10..30).for_each(|index| assert!(progress.reject(&id(index), "", 5)));
        assert_eq!([5, 5 + RECENT_MS].map(|now_ms| progress.problems("cdn", now_ms).count()), [2, 1]);
        assert_eq!(states(&progress), [None, Some(Unknown), Some(Unknown), Some(Accepted), Some(Pending)]);
    }
}
