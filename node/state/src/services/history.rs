//! The versions of each service, as records of the catalog.
//!
//! A version is written after its change, and a failure to write it does not fail the change. A change without a record, such
//! as one through an earlier release, counts as a version of an unknown author, and the next change records it.
//!
//! A key is `service/node/slot`. No two nodes write the same key, and a node reuses its slots, so tombstones do not pile up.

use std::{cmp::Reverse, collections::HashMap, time::Duration};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
pub use starling_api::services::VersionAction;
use starling_base::{
    clock::unix_ms,
    records::{CommitError, Records},
};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, Hlc, Record, ServiceChange, kinds},
};

use super::definition::FROM_FILE;
use crate::audit::Author;

/// The kind of the records. It has its own room in the catalog, apart from that of the definitions.
pub const VERSION: &str = kinds::VERSION.name;
/// So many versions stay whatever their age.
const VERSIONS_MIN: usize = 20;
/// Up to so many stay if they were in effect within [`KEPT_FOR_MS`].
const VERSIONS_MAX: usize = 200;
const KEPT_FOR_MS: u64 = 30 * 24 * 3_600_000;
/// One change deletes so many outdated versions, since each is a commit.
const DELETIONS_MAX: usize = 8;
/// The rest of the kind's room is left for tombstones and concurrent writers.
const BYTES_MAX: usize = Catalog::RECORDS_BYTES_MAX / 4 * 3;
const RECORD_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    pub number: u64,
    /// The [`change_id`].
    pub change: String,
    pub time_ms: UnixMs,
    #[serde(flatten)]
    pub cause: Cause,
    /// A deletion has none.
    pub definition: Option<String>,
    /// The key of its record, if it has one.
    #[serde(skip)]
    key: Option<String>,
}

/// Who made a version, and how.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cause {
    pub author: Author,
    pub action: VersionAction,
    /// The version that a rollback returned to.
    pub restores: Option<u64>,
}

impl Cause {
    /// The cause of a plain change to this definition.
    pub fn of(author: Author, definition: Option<&str>) -> Self {
        let action = match definition {
            None => VersionAction::Delete,
            Some(FROM_FILE) => VersionAction::Reset,
            Some(_) => VersionAction::Set,
        };
        Self { author, action, restores: None }
    }
}

/// Names a change by its time. Ids sort as the times do.
pub fn change_id(at: Hlc) -> String {
    format!("{:012x}{:08x}{}", at.ms, at.count, short(at.node))
}

/// The versions of a service, the oldest first, and the number of the one in effect.
pub fn of(catalog: &Catalog, name: &str) -> (Vec<Version>, Option<u64>) {
    with_current(catalog, name, catalog.service(name))
}

/// The versions of anything that keeps its history under this name, and the number of the one that is `current`.
pub(crate) fn with_current(
    catalog: &Catalog,
    name: &str,
    current: Option<&ServiceChange>,
) -> (Vec<Version>, Option<u64>) {
    let mut versions = stored(catalog, name);
    let current = current.map(|change| include(&mut versions, change));
    let number = current.map(|at| versions[at].number);
    (versions, number)
}

/// Records the change from `before` to `now`, and returns its version. A change to the same definition keeps the version.
pub async fn record(
    records: &Records,
    me: NodeId,
    before: Option<&ServiceChange>,
    now: &ServiceChange,
    cause: Cause,
) -> Option<u64> {
    let mut versions = stored(&records.catalog(), &now.name);
    if let Some(before) = before {
        include(&mut versions, before);
    }
    let at = include(&mut versions, now);
    let version = &mut versions[at];
    let number = version.number;
    if version.key.is_none() && version.change == change_id(now.at) {
        version.cause = cause;
        version.time_ms = unix_ms();
    }
    let error = match tokio::time::timeout(RECORD_TIMEOUT, write(records, me, &now.name, versions)).await {
        Ok(Ok(())) => return Some(number),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it timed out".to_owned(),
    };
    tracing::warn!(service = now.name, error, "a change is committed, but its version may lack the author");
    None
}

async fn write(
    records: &Records,
    me: NodeId,
    name: &str,
    mut versions: Vec<Version>,
) -> Result<(), CommitError> {
    let delete = |keys: Vec<String>| {
        try_join_all(keys.into_iter().map(|key| async move { records.set(VERSION, &key, None, None).await }))
    };
    let surplus = surplus(&versions, unix_ms()).min(DELETIONS_MAX);
    delete(versions.drain(..surplus).filter_map(|version| version.key).collect()).await?;
    for version in versions.iter().filter(|version| version.key.is_none()) {
        let value = serde_json::to_string(version).expect("strings and numbers are JSON");
        delete(evicted(&records.catalog(), value.len())).await?;
        let catalog = records.catalog();
        let is_free = |key: &String| catalog.record(VERSION, key).is_none_or(|record| record.value.is_none());
        let key = (0..usize::MAX).map(|slot| format!("{name}/{}/{slot}", short(me))).find(is_free);
        records.set(VERSION, &key.expect("the catalog is finite"), Some(value), None).await?;
    }
    Ok(())
}

/// The number of the oldest versions that need not stay. A version ages from when the next one replaced it.
fn surplus(versions: &[Version], now: UnixMs) -> usize {
    let successors = versions.iter().skip(1);
    let outdated = successors.take_while(|next| now.saturating_sub(next.time_ms) > KEPT_FOR_MS).count();
    outdated.clamp(versions.len().saturating_sub(VERSIONS_MAX), versions.len().saturating_sub(VERSIONS_MIN))
}

fn stored(catalog: &Catalog, name: &str) -> Vec<Version> {
    let read = |record: &Record| {
        Some(Version { key: Some(record.key.clone()), ..serde_json::from_str(record.value.as_ref()?).ok()? })
    };
    let mut versions: Vec<_> =
        catalog.records(VERSION).filter(|record| service_of(record) == name).filter_map(read).collect();
    versions.sort_by(|one, other| (&one.change, &one.key).cmp(&(&other.change, &other.key)));
    versions.dedup_by(|one, other| one.change == other.change);
    renumber(&mut versions);
    versions
}

/// Finds the position of a change's version, which it adds if it is missing.
fn include(versions: &mut Vec<Version>, change: &ServiceChange) -> usize {
    let id = change_id(change.at);
    let at = versions.partition_point(|version| version.change <= id);
    if at > 0 && versions[at - 1].definition == change.definition {
        return at - 1;
    }
    let definition = change.definition.clone();
    let time_ms = change.at.ms;
    let cause = Cause::of(Author::default(), definition.as_deref());
    versions.insert(at, Version { number: 1, change: id, time_ms, cause, definition, key: None });
    renumber(versions);
    at
}

/// Concurrent changes may have taken the same number. The later one gets the next, on all nodes alike.
fn renumber(versions: &mut [Version]) {
    let mut last = 0;
    for version in versions {
        version.number = version.number.max(last + 1);
        last = version.number;
    }
}

/// The keys to delete so that `needed` bytes fit. The services with the largest histories lose their oldest versions first,
/// and the latest version of a service goes last.
fn evicted(catalog: &Catalog, needed: usize) -> Vec<String> {
    let bytes = |record: &Record| record.value.as_ref().map_or(0, |value| record.key.len() + value.len());
    let mut excess = (catalog.records(VERSION).map(bytes).sum::<usize>() + needed).saturating_sub(BYTES_MAX);
    if excess == 0 {
        return Vec::new();
    }
    let mut all: Vec<_> =
        catalog.records(VERSION).filter(|record| record.value.is_some()).map(|record| (0, record)).collect();
    all.sort_unstable_by_key(|(_, record)| Reverse(record.at));
    let mut newer_bytes = HashMap::<&str, usize>::new();
    for (weight, record) in &mut all {
        let newer = newer_bytes.entry(service_of(record)).or_default();
        (*weight, *newer) = (*newer, *newer + bytes(record));
    }
    all.sort_unstable_by_key(|(weight, record)| (Reverse(*weight), record.at));
    let is_needed = |record: &&Record| {
        let before = excess;
        excess = excess.saturating_sub(bytes(record));
        before > 0
    };
    all.into_iter().map(|(_, record)| record).take_while(is_needed).map(|record| record.key.clone()).collect()
}

fn service_of(record: &Record) -> &str {
    record.key.split('/').next().unwrap_or_default()
}

fn short(node: NodeId) -> String {
    hex::encode(&node.as_bytes()[..4])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::AuthorKind;

    async fn set(records: &Records, name: &str, ms: u64, definition: &str) -> ServiceChange {
        let change = ServiceChange {
            name: name.to_owned(),
            at: Hlc { ms, ..Hlc::default() },
            definition: Some(definition.to_owned()),
        };
        records.restore(change.clone()).await.unwrap();
        change
    }

    async fn set_and_record(records: &Records, name: &str, ms: u64, definition: &str) -> Option<u64> {
        let before = records.catalog().service(name).cloned();
        let now = set(records, name, ms, definition).await;
        record(
            records,
            NodeId::default(),
            before.as_ref(),
            &now,
            Cause::of(Author::node("n1"), Some(definition)),
        )
        .await
    }

    #[tokio::test]
    async fn stored_concurrent_and_unrecorded_changes_each_have_one_number() {
        const FIXTURE: &str = r#"{"number":7,"change":"0000000000010000000000000000","time_ms":1,"author":{"kind":"token","name":"ci","user":null},"action":"rollback","restores":5,"definition":"a"}"#;
        let records = Records::in_memory();
        let concurrent = FIXTURE.replace("0001", "0002").replace(r#""a""#, r#""b""#);
        for (key, value) in [("shop/ffffffff/0", FIXTURE.to_owned()), ("shop/eeeeeeee/0", concurrent)] {
            records.set(VERSION, key, Some(value), None).await.unwrap();
        }
        set(&records, "shop", 3, "c").await;
        assert_eq!(of(&records.catalog(), "shop").1, Some(9));
        assert_eq!(set_and_record(&records, "shop", 4, "d").await, Some(10));
        assert_eq!(set_and_record(&records, "shop", 5, "d").await, Some(10), "the definition is the same");
        let (versions, _) = of(&records.catalog(), "shop");
        let listed = versions
            .iter()
            .map(|one| (one.number, one.definition.as_deref().unwrap(), one.cause.author.kind));
        let (token, unknown, node) = (AuthorKind::Token, AuthorKind::Unknown, AuthorKind::Node);
        assert_eq!(
            Vec::from_iter(listed),
            [(7, "a", token), (8, "b", token), (9, "c", unknown), (10, "d", node)]
        );
    }

    #[tokio::test]
    async fn the_history_is_bounded_and_large_services_do_not_displace_a_small_one() {
        let records = Records::in_memory();
        for ms in 1..=210 {
            set_and_record(&records, "small", ms, &ms.to_string()).await;
        }
        assert_eq!(records.catalog().records(VERSION).count(), VERSIONS_MAX, "slots are reused");
        for (ms, name) in (1..=40).zip(["one", "two"].iter().cycle()) {
            let version = set_and_record(&records, name, ms, &format!("{ms:>60000}")).await;
            assert_eq!(version, Some(ms.div_ceil(2)));
        }
        let kept = ["small", "one", "two"].map(|name| of(&records.catalog(), name).0.len());
        assert_eq!([kept[0], kept[1] + kept[2]], [VERSIONS_MAX, 25], "25 large versions fit");
        assert!(kept[1].abs_diff(kept[2]) <= 2, "{kept:?}");
    }

    #[test]
    fn a_version_stays_for_a_month_after_its_replacement() {
        let version = |time_ms| Version {
            number: 1,
            change: String::new(),
            time_ms,
            cause: Cause::default(),
            definition: None,
            key: None,
        };
        let now = 2 * KEPT_FOR_MS;
        for (old, recent, expected) in [(20, 0, 0), (50, 0, 30), (1, 50, 0), (10, 50, 9), (0, 205, 5)] {
            let versions = [vec![version(0); old], vec![version(now); recent]].concat();
            assert_eq!(surplus(&versions, now), expected, "{old} old and {recent} recent versions");
        }
    }
}
