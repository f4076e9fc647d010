//! A service's share of the catalog.
//!
//! An editor can add any number of functions, WAF exclusions and tokens. The other kinds need no share: a service has one
//! definition and one staged change, and the history of versions evicts from the largest first.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use serde::Deserialize;
use starling_api::shares::Shares;
use starling_base::{
    clock::unix_ms,
    records::{Commit, CommitError},
    text::size,
    tokens::person_of,
};
use starling_proto::{
    UnixMs,
    purge::{
        Catalog, Change, Record,
        kinds::{self, FUNCTION, TOKEN, WAF_EXCLUSION},
    },
};
use tokio::sync::watch;

/// A record costs at least this much, so that a share of a kind's bytes is also a share of its names.
const COST_BYTES_MIN: usize = Catalog::RECORDS_BYTES_MAX / Catalog::NAMES_MAX;
/// A crowded catalog can forget a deleted name after about this time.
const DELETION_COUNTS_MS: u64 = 31 * 86_400_000;

/// Wraps a node's commits, so that it proposes no record beyond the share of a service.
pub fn within_shares(catalog: watch::Receiver<Arc<Catalog>>, commit: Commit) -> Commit {
    // Simultaneous requests would otherwise all find the same room.
    let proposed = Mutex::new(Vec::<Weak<Record>>::new());
    Arc::new(move |change| {
        let record = match &change {
            Change::Record(record, _) if !owners(record).is_empty() => Arc::new(record.clone()),
            _ => return commit(change),
        };
        let mut proposed = proposed.lock();
        proposed.retain(|other| other.strong_count() > 0);
        let pending: Vec<_> = proposed.iter().filter_map(Weak::upgrade).collect();
        let catalog = Arc::clone(&catalog.borrow());
        if let Err(why) = check(&catalog, &pending, &record, unix_ms()) {
            return Box::pin(async { Err(CommitError::Refused(why)) });
        }

        proposed.push(Arc::downgrade(&record));
        let committing = commit(change);
        Box::pin(async move {
            let _pending = record;
            committing.await
        })
    })
}

/// A record that does not grow always fits, so a service that is over its share can shrink.
fn check(catalog: &Catalog, pending: &[Arc<Record>], new: &Record, now_ms: UnixMs) -> Result<(), String> {
    let kind = &new.kind;
    if new.value.is_none() || catalog.record(kind, &new.key).is_some_and(|old| cost(new) <= cost(old)) {
        return Ok(());
    }
    let is_unapplied =
        |record: &&Record| record.kind == *kind && catalog.version(kind, &record.key) < Some(record.at);
    let counts =
        |record: &&Record| record.value.is_some() || now_ms.saturating_sub(record.at.ms) < DELETION_COUNTS_MS;
    let all = catalog.records(kind).chain(pending.iter().map(|record| &**record).filter(is_unapplied));

    let mut held: BTreeMap<String, usize> = owners(new).into_iter().map(|service| (service, 0)).collect();
    let mut total = 0;
    for record in all.filter(|record| record.key != new.key).filter(counts).chain([new]) {
        total += cost(record);
        for service in owners(record) {
            held.entry(service).and_modify(|bytes| *bytes += cost(record));
        }
    }

    for (service, held) in held {
        let left_by_others = kinds::of(kind).bytes_max.saturating_sub(total - held);
        let share = Shares::of(catalog, &service).record_bytes_max.unwrap_or(left_by_others as u64 / 2);
        if held as u64 > share {
            return Err(format!(
                "the {kind}s of the service {service} would take {} of records, and its share is {}: delete some, or raise \
                 `record_bytes_max` in its grant",
                size(held as u64),
                size(share)
            ));
        }
    }
    Ok(())
}

/// The services whose shares a record counts against. A session counts against none, so that people can always sign in.
fn owners(record: &Record) -> BTreeSet<String> {
    #[derive(Deserialize)]
    struct Token {
        services: Option<BTreeSet<String>>,
    }

    if [FUNCTION.name, WAF_EXCLUSION.name].contains(&record.kind.as_str()) {
        record.key.split('/').take(1).map(str::to_owned).collect()
    } else if record.kind == TOKEN.name && person_of(&record.key).is_none() {
        let token = record.value.as_deref().and_then(|text| serde_json::from_str::<Token>(text).ok());
        token.and_then(|token| token.services).unwrap_or_default()
    } else {
        BTreeSet::new()
    }
}

fn cost(record: &Record) -> usize {
    COST_BYTES_MIN.max(record.key.len() + record.value.as_ref().map_or(0, String::len))
}
