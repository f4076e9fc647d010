//! The limits on compiled patterns, of which a few bytes of text can take a megabyte.
//!
//! Patterns are compiled deep inside the parsers of settings, so the thread knows which set it is reading.

use std::cell::Cell;

use super::{Lease, Use, budget};

/// It is the same on all machines, so that every node accepts the same sets.
const SET_BYTES_MAX: u64 = 32 << 20;

tokio::task_local! {
    /// The bytes of the set so far, or `None` if no limit applies.
    static SET: Cell<Option<u64>>;
}

/// Limits the sum of the patterns that `parse` compiles, unless they are part of a larger set.
pub fn one_set<T>(parse: impl FnOnce() -> T) -> T {
    if SET.try_with(|_| ()).is_ok() { parse() } else { SET.sync_scope(Cell::new(Some(0)), parse) }
}

/// Refuses no pattern. Rules that were accepted once may guard something, so they must load on every node.
pub fn accepted<T>(parse: impl FnOnce() -> T) -> T {
    SET.sync_scope(Cell::new(None), parse)
}

/// Adds a pattern to the current set. The error is a message for the operator.
pub fn count(bytes: u64) -> Result<(), String> {
    let sum = SET.try_with(|set| {
        set.set(set.get().map(|sum| sum + bytes));
        set.get()
    });
    if sum.is_ok_and(|sum| sum > Some(SET_BYTES_MAX)) {
        return Err(format!(
            "the compiled patterns of this set need more than {} MiB of memory: use fewer patterns, or smaller counts in `{{…}}`",
            SET_BYTES_MAX >> 20
        ));
    }
    Ok(())
}

/// [Counts](count) a new pattern, and takes its memory. The answer does not depend on the node's passing load.
pub fn admit(bytes: u64) -> Result<Lease, String> {
    count(bytes)?;
    let (is_accepted, bytes_max) = (SET.try_with(Cell::get) == Ok(None), budget().room_bytes() / 2);
    if !is_accepted && budget().used_bytes(Use::Patterns) + bytes > bytes_max {
        budget().note_refusal(Use::Patterns);
        return Err(format!(
            "the compiled patterns of this node need more than {} MiB of memory: remove some, or give the node more memory",
            bytes_max >> 20
        ));
    }
    Ok(budget().charge(Use::Patterns, bytes))
}

/// What a pattern remembers between searches on one thread.
pub struct Scratch<C> {
    cache: Option<C>,
    lease: Lease,
}

impl<C> Default for Scratch<C> {
    fn default() -> Self {
        Self { cache: None, lease: budget().lease(Use::Searches) }
    }
}

impl<C> Scratch<C> {
    /// Keeps the cache afterwards if the budget has room for it.
    #[inline]
    pub fn search<T>(
        &mut self,
        create: impl FnOnce() -> C,
        bytes_of: impl FnOnce(&C) -> usize,
        search: impl FnOnce(&mut C) -> T,
    ) -> T {
        let cache = self.cache.get_or_insert_with(create);
        let found = search(cache);
        let bytes = bytes_of(cache) as u64;
        if bytes > self.lease.bytes() && !self.lease.grow_to(bytes) {
            *self = Self::default();
        }
        found
    }
}
