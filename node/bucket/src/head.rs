//! The head of a bucket: its one mutable part, a record in the catalog.
//!
//! The catalog takes a record only if its time is after that of the record it has. The time of a head is its
//! generation. So of two heads that were derived from the same one, the first in the log holds and the second is
//! ignored: a compare-and-swap. That needs one log, which is why a bucket has a home region.

use serde::{Deserialize, Serialize};
use starling_api::buckets::inventory::{HEAD_FORMAT, Tree};
use starling_proto::{
    NodeId,
    purge::{Catalog, Hlc, Record},
};

use super::{BucketError, codec, lineage::Lineage};

pub(super) const KIND: &str = Record::BUCKET;
const COMMITS_KEPT: usize = 8;
const CONFLICTS_KEPT: usize = 5;
/// A new home skips this many generations, so that its heads win over those that the old home still writes.
const MOVE_GENERATIONS: u64 = 1 << 24;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    format: u32,
    /// It tells apart buckets of one name that were created independently. The catalog keeps the lowest.
    #[serde(default)]
    pub history: u64,
    pub generation: u64,
    /// The region whose log orders the writes.
    pub home: String,
    /// For repair, if the service is deleted.
    pub copies: usize,
    /// The number of the release that is served; 0 if there is none.
    pub current: u64,
    /// The release that was served before it, whose assets open pages may still load; 0 if there is none.
    #[serde(default)]
    pub previous: u64,
    /// The highest number that a release ever had.
    latest: u64,
    /// The oldest first.
    pub releases: Vec<Release>,
    pub staging: Tree,
    /// Random ids of the last commits, the newest first. A proposer finds out from them whether it won.
    commits: Vec<u64>,
    #[serde(default)]
    pub lineage: Lineage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Release {
    pub number: u64,
    pub tree: Tree,
    pub created_ms: u64,
    pub message: String,
    /// The older release that visitors had before this one, to which a rollback returns; 0 if that is unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub replaced: u64,
    /// It is set in a release that a merge has made of the writes that lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<Conflict>,
}

/// What was written twice and has not been written since. A settled conflict is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conflict {
    pub keys: Vec<String>,
    /// The keys that are not named. A whole release counts as one.
    pub more: usize,
}

/// The two key spaces of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Space {
    Live,
    Staging,
}

impl Head {
    /// The history ranks a bucket of a mesh before that of a lone node, and then the older one first. Earlier releases chose
    /// it at random, so twelve set bits rank it after nearly all of theirs.
    pub fn new(home: &str, is_alone: bool, now_ms: u64) -> Self {
        let seconds = (now_ms / 1_000).min(u32::MAX.into());
        let history =
            0xfff << 52 | u64::from(is_alone) << 51 | seconds << 19 | rand::random_range(0..1 << 19);
        Self { format: HEAD_FORMAT, history, home: home.to_owned(), ..Self::default() }
    }

    pub fn of(catalog: &Catalog, bucket: &str) -> Result<Option<Self>, BucketError> {
        catalog.record(KIND, bucket).and_then(|record| record.value.as_deref()).map(Self::parse).transpose()
    }

    pub fn parse(text: &str) -> Result<Self, BucketError> {
        serde_json::from_str::<Self>(text)
            .ok()
            .filter(|head| head.format == HEAD_FORMAT)
            .ok_or_else(codec::too_new)
    }

    /// The name and the generation of each bucket.
    pub fn generations(catalog: &Catalog) -> Vec<(String, u64)> {
        catalog.records(KIND).map(|record| (record.key.clone(), record.at.ms)).collect()
    }

    /// Makes this the next generation, and returns its record.
    pub fn advance(&mut self, bucket: &str, commit: u64) -> Record {
        self.generation += 1;
        self.end();
        self.commits.insert(0, commit);
        self.commits.truncate(COMMITS_KEPT);
        self.record(bucket)
    }

    /// Whether this is a later head of the same bucket.
    pub fn follows(&self, earlier: &Self) -> bool {
        self.history == earlier.history && self.generation > earlier.generation
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("plain data is JSON")
    }

    pub fn record(&self, bucket: &str) -> Record {
        // If two regions ever write the same generation, all nodes still choose the same head.
        let node = NodeId::from_bytes(blake3::hash(self.home.as_bytes()).into());
        Record {
            kind: KIND.to_owned(),
            key: bucket.to_owned(),
            at: Hlc { ms: self.generation, count: 0, node },
            value: Some(self.to_json()),
        }
    }

    /// Whether `commit` made `generation`; `None` if that is too long ago to tell.
    pub fn descends_from(&self, generation: u64, commit: u64) -> Option<bool> {
        let age = usize::try_from(self.generation.checked_sub(generation)?).ok()?;
        self.commits.get(age).map(|id| *id == commit)
    }

    pub fn move_home(&mut self, region: &str) {
        if self.home != region {
            region.clone_into(&mut self.home);
            self.skip_to(self.generation + MOVE_GENERATIONS);
        }
    }

    pub fn skip_to(&mut self, generation: u64) {
        if generation > self.generation {
            self.generation = generation;
            self.commits.clear();
        }
    }

    /// Takes the releases of a head from a backup.
    pub fn restore(&mut self, saved: Self) {
        self.absorb(&saved);
        (self.current, self.latest, self.releases) =
            (saved.current, self.latest.max(saved.latest), saved.releases);
    }

    /// Adds a release that is not served.
    pub fn keep_loser(&mut self, tree: Tree, conflict: Conflict, created_ms: u64) {
        let losers = self.releases.iter().filter(|r| r.conflict.is_some() && r.number != self.current);
        if let Some(oldest) = losers.map(|release| release.number).nth_back(CONFLICTS_KEPT - 1) {
            self.releases.retain(|release| release.number != oldest);
        }
        self.latest += 1;
        let (message, conflict) = ("writes that lost a conflict".to_owned(), Some(conflict));
        self.releases.push(Release { number: self.latest, tree, created_ms, message, replaced: 0, conflict });
    }

    /// Notes that a key was written, which settles its conflicts.
    pub fn note_write(&mut self, key: &str) {
        self.conflicts().for_each(|conflict| conflict.keys.retain(|other| other != key));
    }

    /// Notes that all files were replaced, which settles all conflicts.
    pub fn note_switch(&mut self, at_ms: u64) {
        self.lineage.switched_ms = at_ms;
        self.conflicts().for_each(|conflict| *conflict = Conflict::default());
    }

    pub fn tree(&self, space: Space) -> Tree {
        match space {
            Space::Live => self.release(self.current).map(|release| release.tree).unwrap_or_default(),
            Space::Staging => self.staging,
        }
    }

    pub fn previous_tree(&self) -> Tree {
        self.release(self.previous).map(|release| release.tree).unwrap_or_default()
    }

    pub fn switch_to(&mut self, number: u64) {
        if let Some(newer) = self.releases.iter_mut().find(|r| r.number == number && number > self.current) {
            newer.replaced = self.current;
        }
        if number != self.current {
            self.previous = std::mem::replace(&mut self.current, number);
        }
    }

    /// Single files change the current release in place. The first one creates a release.
    pub fn set_tree(&mut self, space: Space, tree: Tree, now_ms: u64) {
        match (space, self.releases.iter_mut().find(|release| release.number == self.current)) {
            (Space::Staging, _) => self.staging = tree,
            (Space::Live, Some(release)) => release.tree = tree,
            (Space::Live, None) => self.add_release(tree, String::new(), now_ms, 1),
        }
    }

    /// Releasing the current tree again changes nothing, so a release can be retried.
    pub fn add_release(&mut self, tree: Tree, message: String, created_ms: u64, kept: usize) {
        let previous = self.current;
        if tree != self.tree(Space::Live) {
            self.latest += 1;
            let number = self.latest;
            self.releases.push(Release { number, tree, created_ms, message, replaced: 0, conflict: None });
            self.switch_to(number);
        }
        // The release that was served until now goes last: after a rollback it is the one that is known to work.
        self.releases.sort_by_key(|r| (r.number == self.current, r.number == previous, r.number));
        self.releases.drain(..self.releases.len().saturating_sub(kept.max(1)));
        self.releases.sort_by_key(|release| release.number);
    }

    /// The release with this number, or else the one that the current one replaced.
    pub fn rollback_target(&self, number: Option<u64>) -> Result<&Release, BucketError> {
        let replaced = self.release(self.current).map(|release| release.replaced).filter(|n| !is_zero(n));
        let found = match number.or(replaced) {
            Some(number) => self.release(number),
            None => self.releases.iter().rfind(|r| r.number < self.current && r.conflict.is_none()),
        };
        found.ok_or_else(|| {
            let kept: Vec<u64> = self.releases.iter().map(|release| release.number).collect();
            let wanted = match number {
                Some(number) => format!("release {number}"),
                None => "earlier release that was served before this one".to_owned(),
            };
            BucketError::NotFound(format!("the bucket has no {wanted}; it keeps {kept:?}"))
        })
    }

    fn conflicts(&mut self) -> impl Iterator<Item = &mut Conflict> {
        self.releases.iter_mut().filter_map(|release| release.conflict.as_mut())
    }

    pub fn release(&self, number: u64) -> Option<&Release> {
        self.releases.iter().find(|release| release.number == number)
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
