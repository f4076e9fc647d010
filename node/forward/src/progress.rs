//! The record of how far the purges have reached one CDN.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use starling_cluster::purges::ForwardState;
use starling_proto::purge::{Catalog, EntryId, Versions, kinds};

/// The kind of the records, whose keys are the names of CDNs.
pub const KIND: &str = kinds::FORWARD.name;
const REJECTED_MAX: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The id of the node that sends.
    pub sender: String,
    /// The purges up to here came before the CDN was configured.
    pub since: Versions,
    /// The cursor: the purges up to here are accepted or rejected.
    pub done: Versions,
    /// Up to here, a purge may have been rejected without being listed.
    pub forgotten: Versions,
    /// The last rejected purges, with the reasons.
    pub rejected: VecDeque<(EntryId, String)>,
    /// Why the last attempt failed, which is being repeated.
    pub error: Option<String>,
}

impl Progress {
    pub fn read(catalog: &Catalog, name: &str) -> Option<Self> {
        serde_json::from_str(catalog.record(KIND, name)?.value.as_ref()?).ok()
    }

    pub fn reject(&mut self, id: EntryId, why: String) {
        self.rejected.push_back((id, why));
        if self.rejected.len() > REJECTED_MAX
            && let Some((oldest, _)) = self.rejected.pop_front()
        {
            self.forgotten.raise(&oldest.region, oldest.version);
        }
    }

    /// The state of a purge with its error, unless it came before the CDN.
    pub fn state(&self, id: &EntryId) -> Option<(ForwardState, Option<String>)> {
        let has_passed = |versions: &Versions| versions.get(&id.region).is_some_and(|at| at >= id.version);
        Some(match self.rejected.iter().find(|(other, _)| other == id) {
            Some((_, why)) => (ForwardState::Failed, Some(why.clone())),
            None if has_passed(&self.since) => return None,
            None if has_passed(&self.forgotten) => (ForwardState::Unknown, None),
            None if has_passed(&self.done) => (ForwardState::Accepted, None),
            None => (ForwardState::Pending, self.error.clone()),
        })
    }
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
        (10..30).for_each(|index| progress.reject(id(index), String::new()));
        assert_eq!(states(&progress), [None, Some(Unknown), Some(Unknown), Some(Accepted), Some(Pending)]);
    }
}
