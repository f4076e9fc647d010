//! A bounded list of the latest invalidations that this node accepted.
//!
//! The status of an invalidation comes from its receipt, which every node can provide.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::batch::Batch;

const KEPT_MAX: usize = 1000;
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The latest invalidations, the last one first.
#[derive(Default)]
pub(crate) struct Invalidations(Mutex<VecDeque<Invalidation>>);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Invalidation {
    pub id: String,
    pub service: String,
    /// RFC 3339.
    pub created: String,
    pub batch: Batch,
    /// Whether all nodes are known to have applied it.
    pub is_complete: bool,
}

impl Invalidations {
    pub(super) fn find(&self, is_meant: impl Fn(&Invalidation) -> bool) -> Option<Invalidation> {
        self.0.lock().iter().find(|kept| is_meant(kept)).cloned()
    }

    pub(super) fn of(&self, service: &str) -> Vec<Invalidation> {
        self.0.lock().iter().filter(|kept| kept.service == service).cloned().collect()
    }

    pub(super) fn add(&self, invalidation: Invalidation) {
        let mut kept = self.0.lock();
        // Two concurrent requests for the same invalidation leave one entry.
        kept.retain(|other| other.id != invalidation.id);
        kept.push_front(invalidation);
        while kept.len() > KEPT_MAX
            || kept.iter().map(|kept| kept.batch.text_bytes()).sum::<usize>() > KEPT_BYTES_MAX
        {
            kept.pop_back();
        }
    }

    pub(super) fn complete(&self, id: &str) {
        if let Some(kept) = self.0.lock().iter_mut().find(|kept| kept.id == id) {
            kept.is_complete = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(id: usize, path: &str) -> Invalidation {
        let batch = Batch::new(format!("r{id}"), vec![path.to_owned()]);
        let (service, created) = ("shop".to_owned(), String::new());
        Invalidation { id: id.to_string(), service, created, batch, is_complete: false }
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let kept = Invalidations::default();
        (0..=KEPT_MAX).for_each(|id| kept.add(one(id, "/a")));
        assert_eq!(kept.of("shop").len(), KEPT_MAX);
        assert_eq!(kept.find(|kept| kept.id == "0"), None);
        assert!(kept.find(|kept| kept.id == "1").is_some());
        let long = "x".repeat(1 << 20);
        (5000..5010).for_each(|id| kept.add(one(id, &long)));
        let ids: Vec<String> = kept.of("shop").into_iter().map(|kept| kept.id).collect();
        assert_eq!(ids, ["5009", "5008", "5007"]);
    }
}
