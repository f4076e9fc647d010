//! Tracks the most requested keys in fixed memory.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `sketch` | [`Sketch`]: about how often any key was asked for lately |
//! | `top` | [`Top`]: the few keys that are asked for most, by name |
//!
//! [`Popularity`] puts them together: every touch counts in the sketch, and only keys that the sketch calls frequent
//! reach the list of names, so that a scan over a million cold objects does not wash it out.
//!
//! This module reads no clock. The owner of a [`Popularity`] defines the window by calling [`Popularity::age`] at a
//! fixed interval.

mod sketch;
mod top;

use std::sync::{Mutex, PoisonError};

pub use sketch::{COUNTERS, Sketch};
pub use top::{Hot, TOP_KEYS, Top};

use crate::Key;

/// Keys with at least this estimate enter the top list.
const FREQUENT: u8 = 8;

/// Counts requests and lists the hottest keys. Shared between threads.
///
/// A touch takes tens of nanoseconds and never blocks: it uses relaxed atomics, and skips the top list if that is
/// locked.
#[derive(Debug, Default)]
pub struct Popularity {
    sketch: Sketch,
    top: Mutex<Top>,
}

impl Popularity {
    /// Counts a request and returns the key's estimated recent count, including this one.
    pub fn touch(&self, key: &Key) -> u8 {
        let estimate = self.sketch.touch(key);
        if estimate >= FREQUENT
            && let Ok(mut top) = self.top.try_lock()
        {
            top.touch(key);
        }
        estimate
    }

    /// Estimates the recent request count. It never undercounts, apart from ageing.
    pub fn estimate(&self, key: &Key) -> u8 {
        self.sketch.estimate(key)
    }

    /// The keys that are asked for most, the hottest first, at most `count` and [`TOP_KEYS`], each with at
    /// least `requests_min` requests for certain.
    ///
    /// Under a steady rate of r requests in a window, a key's count swings between r, just after
    /// [`Popularity::age`], and 2r, just before.
    pub fn hottest(&self, count: usize, requests_min: u32) -> Vec<Hot> {
        self.with_top(|top| top.hottest(count, requests_min))
    }

    /// Ends a window: all counts are halved, so that what was hot cools in a few windows.
    pub fn age(&self) {
        self.sketch.age();
        self.with_top(Top::age);
    }

    fn with_top<T>(&self, act: impl FnOnce(&mut Top) -> T) -> T {
        // The list is consistent at every step, so a poisoned lock is safe to use.
        act(&mut self.top.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Key {
        Key::of(&number.to_string())
    }

    #[test]
    fn the_hottest_are_named_in_order_beside_a_crowd_of_cold_keys() {
        let popularity = Popularity::default();
        for round in 0..200 {
            popularity.touch(&key(1));
            (round % 2 == 0).then(|| popularity.touch(&key(2)));
            (round % 4 == 0).then(|| popularity.touch(&key(3)));
            (0..100).for_each(|cold| _ = popularity.touch(&key(1_000 + round * 100 + cold)));
        }
        let named: Vec<Key> = popularity.hottest(3, 1).into_iter().map(|hot| hot.key).collect();
        assert_eq!(named, [key(1), key(2), key(3)]);
        let often: Vec<Key> = popularity.hottest(32, 60).into_iter().map(|hot| hot.key).collect();
        assert_eq!(often, [key(1), key(2)], "the third was asked for 50 times");
    }

    #[test]
    fn a_hot_key_cools_window_by_window() {
        let popularity = Popularity::default();
        (0..107).for_each(|_| _ = popularity.touch(&key(1)));
        assert_eq!(
            popularity.hottest(1, 1),
            [Hot { key: key(1), requests: 100 }],
            "named from the eighth on"
        );
        popularity.age();
        assert_eq!((popularity.estimate(&key(1)), popularity.hottest(1, 1)[0].requests), (53, 50));
        (0..7).for_each(|_| popularity.age());
        assert_eq!((popularity.estimate(&key(1)), popularity.hottest(1, 0)), (0, vec![]));
    }
}
