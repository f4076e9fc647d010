//! How full the mesh's records are, and the changes that lost to concurrent ones.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::{
    problem::Problem,
    purge::{
        Catalog, Conflict,
        kinds::{self, Kind, SERVICE},
    },
    text::timestamp,
};

/// The status names so many conflicts, and counts the others.
const PROBLEMS_MAX: usize = 100;

#[derive(Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecordsReport {
    pub kinds: Vec<RecordKind>,
    /// The size of all kinds together, as nodes send them to each other.
    pub bytes: usize,
    pub bytes_max: usize,
    pub conflicts: Vec<RecordConflict>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecordKind {
    pub name: String,
    /// What a record holds.
    pub value: String,
    /// Concurrent changes merge by `entry`, `member` or `record`. With `latest`, they never conflict.
    pub unit: String,
    /// The kinds that its records name.
    pub refers: Vec<String>,
    pub in_backup: bool,
    /// It includes recently deleted ones.
    pub names: usize,
    pub bytes: usize,
    pub bytes_max: usize,
}

/// An acknowledged change that lost to one which did not know of it.
#[derive(Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecordConflict {
    pub kind: String,
    pub key: String,
    /// The entry or secret, if only that was lost.
    pub unit: Option<String>,
    /// When the losing side last changed the record (RFC 3339).
    pub time: String,
}

impl RecordsReport {
    /// The conflicts, and a warning before all kinds together reach their limit.
    pub fn diagnosis(catalog: &Catalog) -> Vec<Problem> {
        let conflicts = conflicts(catalog);
        let mut problems: Vec<_> = conflicts.iter().take(PROBLEMS_MAX).map(RecordConflict::problem).collect();
        if conflicts.len() > PROBLEMS_MAX {
            let text = format!("{} more changes lost to concurrent ones", conflicts.len() - PROBLEMS_MAX);
            problems.push(Problem::warning("RecordConflict", text, "`starling records` lists them"));
        }
        let percent = 100 * catalog.bytes() / Catalog::BYTES_MAX;
        if percent >= 80 {
            let text = format!(
                "the records of all kinds take {percent} % of their room; at 100 % new ones are refused, and from 133 % \
                 nodes may be unable to merge their catalogs"
            );
            let remedy = "delete some of a kind that `starling records` shows as large";
            problems.push(
                Problem::warning("RecordsFull", text, remedy).in_check("limits").failing_if(percent >= 100),
            );
        }
        problems
    }

    #[doc(hidden)]
    pub fn of(catalog: &Catalog) -> Self {
        let describe = |kind: &Kind| {
            let usage = catalog.usage().find(|usage| usage.kind == kind.name);
            RecordKind {
                name: kind.name.to_owned(),
                value: kind.value.to_owned(),
                unit: kind.unit.as_str().to_owned(),
                refers: kind.refers.iter().map(|reference| reference.kind.to_owned()).collect(),
                in_backup: kind.is_portable,
                names: usage.map_or(0, |usage| usage.names),
                bytes: usage.map_or(0, |usage| usage.text_bytes),
                bytes_max: kind.bytes_max,
            }
        };
        let kinds = kinds::ALL.iter().map(describe).collect();
        Self { kinds, bytes: catalog.bytes(), bytes_max: Catalog::BYTES_MAX, conflicts: conflicts(catalog) }
    }
}

impl RecordConflict {
    fn problem(&self) -> Problem {
        let Self { kind, key, unit, time } = self;
        let unit = unit.as_ref().map(|unit| format!(" ({unit})")).unwrap_or_default();
        let text = format!(
            "a change of the {kind} {key}{unit} at {time} lost to a concurrent one, which conflicts with it"
        );
        let remedy = format!("repeat it if it is wanted, and run `starling records dismiss '{kind}/{key}'`");
        if kind == SERVICE.name {
            let remedy = format!("`starling services history '{key}'` has both; {remedy}");
            return Problem::warning("RecordConflict", text, remedy).about("service", key);
        }
        Problem::warning("RecordConflict", text, remedy).about("record", format!("{kind}/{key}"))
    }
}

/// The last loser of each record or unit.
pub fn conflicts(catalog: &Catalog) -> Vec<RecordConflict> {
    let all = catalog.conflicts();
    let groups = all.chunk_by(|one, next| (one.kind, one.key, one.unit) == (next.kind, next.key, next.unit));
    let describe = |lost: &Conflict<'_>| RecordConflict {
        kind: lost.kind.to_owned(),
        key: lost.key.to_owned(),
        unit: lost.unit.map(str::to_owned),
        time: timestamp(lost.at.ms),
    };
    groups.filter_map(<[_]>::last).map(describe).collect()
}
