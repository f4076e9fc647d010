//! Limits that fill up over time: warnings before they are reached, and the task that makes room in the catalog.

use std::time::Duration;

use starling_base::{
    clock::{Clock, unix_ms},
    problem::Problem,
    trust::Trust,
};
use starling_proto::purge::{Catalog, Usage};
use starling_store::Store;

use super::{file::FileServices, history::VERSION, staging::StagedRecord};

const WARN_PERCENT: usize = 80;
const DAY_MS: u64 = 24 * 3_600_000;
/// A staged change that is due is promoted within this time, unless something speaks against it.
const PROMOTION_MS: u64 = 10_000;
const FORGET_EVERY: Duration = Duration::from_secs(60);

/// The limits that are nearly reached, and the staged changes that are overdue.
pub fn diagnosis(store: &Store) -> Vec<Problem> {
    let catalog = store.catalog().borrow().clone();
    // The history makes room by itself.
    let is_full = |usage: &Usage<'_>| usage.kind != VERSION && usage.percent() >= WARN_PERCENT;
    let mut warnings: Vec<_> = catalog.usage().filter(is_full).map(of_catalog).collect();
    warnings.extend(StagedRecord::all(&catalog).filter_map(overdue));
    let stats = store.stats();
    let percent = stats.purge_table_percent;
    let merged = stats.purge_selectors_merged;
    if percent >= WARN_PERCENT || merged > 0 {
        let text = format!(
            "the purge table is {percent} % full; at 100 % old purges become purges of their whole service, as {merged} have \
             since the start"
        );
        let remedy = "raise `store.memory_bytes_max`, or lower `store.object_lifetime_max`";
        warnings.push(Problem::warning("PurgeTableFull", text, remedy).in_check("limits"));
    }
    warnings
}

/// Drops tombstones from the catalog that are older than every log entry and than 31 days.
pub async fn forget_deletions(
    store: Store,
    file: FileServices,
    trust: Trust,
    clock: Clock,
    lifetime_max_ms: u64,
) {
    let kept_ms = lifetime_max_ms.max(30 * DAY_MS).saturating_add(DAY_MS);
    loop {
        let is_crowded = store.catalog().borrow().is_crowded();
        // A node that lacks old changes of some region would take them for deleted.
        if is_crowded && trust.is_caught_up() && trust.is_fenced(clock.up_ms()) {
            // Without its deletion, a service of the file would be served again.
            let kept = file.names();
            let before_ms = clock.now_ms().saturating_sub(kept_ms);
            if let Err(error) = store.forget_deletions(before_ms, move |name| kept.contains(name)).await {
                tracing::warn!(%error, "old deletions stay in the catalog for now");
            }
        }
        tokio::time::sleep(FORGET_EVERY).await;
    }
}

fn overdue(staged: StagedRecord) -> Option<Problem> {
    (staged.is_running() && staged.due_ms()? + PROMOTION_MS < unix_ms()).then(|| {
        let StagedRecord { name, pop, .. } = staged;
        let text = format!("a change of the service {name} is still staged on {pop}; `starling services staged {name}` says why");
        Problem::warning("ChangeOverdue", text, "promote the change, or abort it").terse().about("service", name)
    })
}

fn of_catalog(usage: Usage<'_>) -> Problem {
    let Usage { kind, names, text_bytes, text_bytes_max } = usage;
    let text = format!(
        "the catalog of {kind}s is {} % full: {names} of {} names, recently deleted ones included, and {text_bytes} of \
         {text_bytes_max} bytes; at 100 % new {kind}s are refused",
        usage.percent(),
        Catalog::NAMES_MAX
    );
    Problem::warning("CatalogFull", text, "delete those that you do not need")
        .terse()
        .about("kind", kind)
        .in_check("limits")
}
