//! The record of a change that one PoP serves first.
//!
//! The service's own entry in the catalog stays as it is, so other PoPs and earlier releases serve what they served. The record
//! names that entry as its base, and is in effect only while the entry is unchanged. Any later change of the service therefore
//! ends the staged one, on every node and in the same step.
//!
//! A promotion sets the service with the *record's* time. It can be repeated, and it loses against every change that was made
//! after the staging, whatever the order in which they arrive.

use serde::{Deserialize, Serialize};
pub use starling_api::services::StagedState;
use starling_base::{
    metrics::{By, Collector, Scrape, expose},
    records::Records,
};
use starling_proto::{
    UnixMs,
    purge::{Catalog, Hlc, Record, kinds},
};

use super::{history::change_id, outcomes::Outcomes};
use crate::audit::Author;

/// The kind of the records. The key is the name of the service.
pub const STAGED: &str = kinds::STAGED.name;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StagedRecord {
    #[serde(skip)]
    pub name: String,
    /// The time of the record.
    #[serde(skip)]
    pub at: Hlc,
    /// The [`change_id`] of the record that began it, which is itself written without one.
    pub id: String,
    pub region: String,
    pub pop: String,
    pub author: Author,
    pub started_ms: UnixMs,
    /// Without one, only a command promotes the change.
    pub duration_ms: Option<u64>,
    /// The [`change_id`] of the service's entry, if it has one.
    pub base: Option<String>,
    /// The record of an end has none.
    pub definition: Option<String>,
    pub state: StagedState,
    pub reason: Option<String>,
    pub baseline: Outcomes,
    pub observed: Outcomes,
}

/// The metrics of staged changes.
pub struct StagedMetrics(pub Records);

impl StagedRecord {
    pub fn of(catalog: &Catalog, name: &str) -> Option<Self> {
        Self::read(catalog, catalog.record(STAGED, name)?)
    }

    pub fn all(catalog: &Catalog) -> impl Iterator<Item = Self> {
        catalog.records(STAGED).filter_map(|record| Self::read(catalog, record))
    }

    pub fn running(catalog: &Catalog, name: &str) -> Option<Self> {
        Self::of(catalog, name).filter(Self::is_running)
    }

    pub fn is_running(&self) -> bool {
        self.state == StagedState::Running
    }

    pub fn is_at(&self, region: &str, pop: &str) -> bool {
        self.region == region && self.pop == pop
    }

    pub fn due_ms(&self) -> Option<UnixMs> {
        Some(self.started_ms.saturating_add(self.duration_ms?))
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers are JSON")
    }

    fn read(catalog: &Catalog, record: &Record) -> Option<Self> {
        let stored = serde_json::from_str(record.value.as_ref()?).ok()?;
        let mut this = Self { name: record.key.clone(), at: record.at, ..stored };
        if this.id.is_empty() {
            this.id = change_id(record.at);
        }
        let current = catalog.service(&this.name).map(|change| change_id(change.at));
        if current.as_ref() == Some(&this.id) && this.state != StagedState::Promoted {
            this.state = StagedState::Promoted;
            this.reason = None;
        } else if this.is_running() && current != this.base {
            this.state = StagedState::Superseded;
            this.reason = Some("the service was changed meanwhile".to_owned());
        }
        Some(this)
    }
}

impl Collector for StagedMetrics {
    fn collect(&self, out: &mut Scrape) {
        use StagedState::{Aborted, Promoted, Running, Superseded, Undone};
        let states: Vec<_> = StagedRecord::all(&self.0.catalog()).map(|record| record.state).collect();
        let counts = [Running, Promoted, Undone, Aborted, Superseded]
            .map(|state| (state.as_str(), states.iter().filter(|one| **one == state).count()));
        expose! { out;
            /// Services of the mesh by the state of their last staged change: `running`, or for a week `promoted`, `undone`, `aborted` or `superseded`.
            gauge starling_staged_changes = By("state", counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_proto::purge::ServiceChange;

    use super::*;

    const FIXTURE: &str = r#"{"id":"","region":"eu","pop":"lon","author":{"kind":"local","name":null,"user":"ann"},"started_ms":1,"duration_ms":300000,"base":null,"definition":"new","state":"running","reason":null,"baseline":{"requests":9,"server_errors":1,"client_errors":2,"unanswered":0},"observed":{"requests":0,"server_errors":0,"client_errors":0,"unanswered":0}}"#;

    #[tokio::test]
    async fn a_deletion_beats_the_promotion_that_it_races() {
        for is_deletion_first in [true, false] {
            let records = Records::in_memory();
            records.set(STAGED, "shop", Some(FIXTURE.to_owned()), None).await.unwrap();
            let staged = StagedRecord::running(&records.catalog(), "shop").unwrap();
            let change = |at, definition| ServiceChange { name: "shop".to_owned(), at, definition };
            let mut changes = [
                (change(staged.at, staged.definition), StagedState::Promoted),
                (change(staged.at.next(staged.at.node, 0), None), StagedState::Superseded),
            ];
            changes.rotate_left(usize::from(is_deletion_first));
            for (change, state) in changes {
                records.restore(change).await.unwrap();
                let expected = if is_deletion_first { StagedState::Superseded } else { state };
                assert_eq!(StagedRecord::of(&records.catalog(), "shop").unwrap().state, expected);
            }
            assert_eq!(records.catalog().service("shop").unwrap().definition, None);
        }
    }
}
