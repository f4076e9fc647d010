//! What an operator must know about buckets.

use starling_base::problem::Problem;

use super::{
    BucketError, Buckets, FUNCTIONS_SUFFIX, Shared,
    head::{Conflict, Head},
};

/// A conflict that no write has settled is reported for this long.
const CONFLICT_LIFETIME_MS: u64 = 7 * 86_400_000;

/// What the background tasks last found in one bucket.
#[derive(Default)]
pub(super) struct Health {
    pub unrepaired: Option<BucketError>,
    pub unmerged: Option<BucketError>,
    /// The blocks that no live node has.
    pub lost: u64,
    /// Whether the service of this name has nearly used its share of this node's disk.
    pub is_share_nearly_used: bool,
    /// The number and the time of each release with an open conflict.
    conflicts: Vec<(u64, u64, Conflict)>,
}

impl Buckets {
    /// The buckets that cannot be repaired, for the operator.
    pub fn problems(&self) -> Vec<String> {
        let line = |(name, health): (&String, &Health)| {
            Some(format!("the bucket of {name} is not repaired: {}", health.unrepaired.as_ref()?))
        };
        self.0.health.lock().iter().filter_map(line).collect()
    }

    /// Lost blocks, shares that are nearly used, and writes that were made apart and are not served.
    pub fn diagnosis(&self) -> Vec<Problem> {
        let (mut problems, now_ms) = (Vec::new(), self.0.parts.clock.now_ms());
        for (name, Health { unmerged, lost, conflicts, is_share_nearly_used, .. }) in
            self.0.health.lock().iter()
        {
            let service = name.trim_end_matches(FUNCTIONS_SUFFIX);
            let mut add = |problem: Problem| problems.push(problem.about("service", service));
            if *is_share_nearly_used {
                add(Problem::warning(
                    "StorageNearlyFull",
                    format!(
                        "the service {service} has used most of its share of the disk of {}",
                        self.0.parts.me.name
                    ),
                    "delete files, keep fewer releases, add room, or raise `storage_bytes_max` in its grant",
                )
                .in_check("limits"));
            }
            if *lost > 0 {
                add(Problem::failure(
                    "BlocksLost",
                    format!("{lost} blocks of the bucket of {name} have no copy on a live node"),
                    "start the nodes that are down, write the content again, or run `starling restore --only`",
                ));
            }
            if let Some(why) = unmerged {
                add(Problem::failure(
                    "BucketNotMerged",
                    format!("this node cannot merge its writes into the bucket of {name} ({why})"),
                    format!(
                        "start or upgrade the other nodes, or remove buckets/{name}.v1/head to give them up"
                    ),
                ));
            }
            for (number, at_ms, conflict) in conflicts {
                if now_ms.saturating_sub(*at_ms) < CONFLICT_LIFETIME_MS {
                    add(conflict.problem(name, *number));
                }
            }
        }
        problems
    }
}

impl Conflict {
    fn problem(&self, bucket: &str, release: u64) -> Problem {
        let what = match (self.keys.join(", "), self.more) {
            (keys, _) if keys.is_empty() => "files".to_owned(),
            (keys, 0) => keys,
            (keys, more) => format!("{keys} and {more} more"),
        };
        Problem::warning(
            "BucketConflict",
            format!(
                "the bucket of {bucket} has conflicting writes of {what}; release {release} keeps those that lost"
            ),
            format!(
                "read them at /v1/buckets/{bucket}/files/PATH?release={release}, where 404 means a deletion, and write, delete or push what is right"
            ),
        )
    }
}

impl Health {
    pub fn set_conflicts(&mut self, head: &Head) {
        let all = head.releases.iter().filter_map(|r| Some((r.number, r.created_ms, r.conflict.clone()?)));
        self.conflicts = all.filter(|(.., conflict)| *conflict != Conflict::default()).collect();
    }
}

impl Shared {
    pub(super) fn note(&self, bucket: &str, edit: impl FnOnce(&mut Health)) {
        edit(self.health.lock().entry(bucket.to_owned()).or_default());
    }
}
