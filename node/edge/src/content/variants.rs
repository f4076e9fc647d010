//! Counts the derived objects of each original, and of the node.

use std::{hash::Hash, sync::Arc};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use starling_base::metrics::counters;
use starling_rules::rate::mix;

/// The variants of so many originals are remembered.
const ORIGINALS_MAX: usize = 4_096;

counters! {
    pub struct Counters {}

    /// Image variants and dictionary deltas that were asked of this node: `made`, `unchanged` (the original is as good),
    /// `refused` (it is damaged or too large), or replaced by the original because the pool was `busy` or there are
    /// `too_many` variants.
    counter starling_derived_objects_total {
        made(result = "made"), unchanged(result = "unchanged"), refused(result = "refused"),
        busy(result = "busy"), too_many(result = "too_many"),
    }
}

pub struct Variants {
    /// The hashes of the recipes that were admitted for an original.
    recipes: Cache<u64, Arc<Mutex<Vec<u64>>>>,
    seed: std::hash::RandomState,
    pub counters: Counters,
}

impl Default for Variants {
    fn default() -> Self {
        Self { recipes: Cache::new(ORIGINALS_MAX), seed: Default::default(), counters: Counters::default() }
    }
}

impl Variants {
    /// Whether the recipe is among the first `count_max` for this original.
    pub fn admits(&self, original: impl Hash, recipe: &[u8], count_max: usize) -> bool {
        let original = std::hash::BuildHasher::hash_one(&self.seed, original);
        let Ok(known) =
            self.recipes.get_or_insert_with(&original, || Ok::<_, std::convert::Infallible>(Arc::default()));
        let (mut known, recipe) = (known.lock(), mix(original, recipe));
        if !known.contains(&recipe) && known.len() < count_max {
            known.push(recipe);
        }
        known.contains(&recipe)
    }
}
