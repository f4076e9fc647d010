//! Eviction policies that the node's is compared with. Each replays a trace in a cache of some bytes, and counts misses.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use anyhow::{Context, Result};

/// Requests for objects that are numbered from 0.
#[derive(Debug, Default)]
pub struct Trace {
    /// The object of each request.
    pub requests: Vec<usize>,
    /// The size of each object, in bytes.
    pub sizes: Vec<u64>,
}

impl Trace {
    /// Reads lines of `OBJECT [BYTES]`. An object without a size has `usual_bytes`.
    pub fn parse(text: &str, usual_bytes: u64) -> Result<Self> {
        let (mut trace, mut numbers) = (Self::default(), HashMap::new());
        for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
            let mut words = line.split_whitespace();
            let Some(name) = words.next() else { continue };
            let bytes = words.next().map_or(Ok(usual_bytes), str::parse);
            let bytes = bytes.with_context(|| format!("line {number}: the size is no number"))?;
            let object = *numbers.entry(name).or_insert_with(|| {
                trace.sizes.push(bytes);
                trace.sizes.len() - 1
            });
            trace.requests.push(object);
        }
        Ok(trace)
    }

    /// Counts the requests for which `is_hit`, given time, object and size, says no. Objects above `capacity` always miss.
    pub fn misses(&self, capacity: u64, mut is_hit: impl FnMut(usize, usize, u64) -> bool) -> usize {
        let requests =
            self.requests.iter().enumerate().map(|(time, object)| (time, *object, self.sizes[*object]));
        requests.filter(|&(time, object, bytes)| bytes > capacity || !is_hit(time, object, bytes)).count()
    }
}

/// Evicts what was used longest ago.
pub fn lru(trace: &Trace, capacity: u64) -> usize {
    by_rank(trace, capacity, |time| time)
}

/// Belady's rule: evicts what is used again last. It is the optimum where all objects have one size.
pub fn belady(trace: &Trace, capacity: u64) -> usize {
    let mut coming = vec![usize::MAX; trace.sizes.len()];
    let mut next_use = vec![0; trace.requests.len()];
    for (time, object) in trace.requests.iter().enumerate().rev() {
        next_use[time] = std::mem::replace(&mut coming[*object], time);
    }
    by_rank(trace, capacity, |time| usize::MAX - next_use[time])
}

/// Evicts the object whose last request has the lowest rank.
fn by_rank(trace: &Trace, capacity: u64, rank: impl Fn(usize) -> usize) -> usize {
    let (mut cached, mut ranks, mut used) = (BTreeSet::new(), vec![0; trace.sizes.len()], 0);
    trace.misses(capacity, |time, object, bytes| {
        let is_hit = cached.remove(&(ranks[object], object));
        ranks[object] = rank(time);
        cached.insert((ranks[object], object));
        used += if is_hit { 0 } else { bytes };
        while used > capacity
            && let Some((_, evicted)) = cached.pop_first()
        {
            used -= trace.sizes[evicted];
        }
        is_hit
    })
}

/// SIEVE: a hand moves from old to new, spares what was visited since it last passed, and evicts the rest.
pub fn sieve(trace: &Trace, capacity: u64) -> usize {
    let (mut by_arrival, mut hand, mut used) = (BTreeMap::<usize, usize>::new(), 0, 0);
    let mut visited: Vec<Option<bool>> = vec![None; trace.sizes.len()];
    trace.misses(capacity, |time, object, bytes| {
        if let Some(visited) = &mut visited[object] {
            *visited = true;
            return true;
        }
        while used + bytes > capacity {
            let (&arrival, &candidate) =
                by_arrival.range(hand..).next().expect("the hand points at an object");
            hand = by_arrival.range(arrival + 1..).next().map_or(0, |(next, _)| *next);
            if visited[candidate].replace(false) == Some(false) {
                by_arrival.remove(&arrival);
                visited[candidate] = None;
                used -= trace.sizes[candidate];
            }
        }
        by_arrival.insert(time, object);
        visited[object] = Some(false);
        used += bytes;
        false
    })
}

/// S3-FIFO: newcomers pass a small queue, and enter the main one if they are used there or soon after their eviction.
pub fn s3_fifo(trace: &Trace, capacity: u64) -> usize {
    let (mut small, mut main) = (VecDeque::<usize>::new(), VecDeque::<usize>::new());
    let (mut small_bytes, mut used, mut ghost_bytes) = (0, 0, 0);
    let mut uses: Vec<Option<u8>> = vec![None; trace.sizes.len()];
    // How many bytes had become ghosts when each object did.
    let mut ghost_since: Vec<Option<u64>> = vec![None; trace.sizes.len()];
    trace.misses(capacity, |_, object, bytes| {
        if let Some(uses) = &mut uses[object] {
            *uses = (*uses + 1).min(3);
            return true;
        }
        while used + bytes > capacity {
            let is_small = small_bytes > capacity / 10 || main.is_empty();
            let oldest = if is_small { small.pop_front() } else { main.pop_front() }.expect("bytes are used");
            let size = trace.sizes[oldest];
            small_bytes -= if is_small { size } else { 0 };
            uses[oldest] =
                uses[oldest].and_then(|uses| uses.checked_sub(1)).map(|left| if is_small { 0 } else { left });
            if uses[oldest].is_some() {
                main.push_back(oldest);
                continue;
            }
            used -= size;
            if is_small {
                ghost_bytes += size;
                ghost_since[oldest] = Some(ghost_bytes);
            }
        }
        if ghost_since[object].take().is_some_and(|since| ghost_bytes - since < capacity - capacity / 10) {
            main.push_back(object);
        } else {
            small.push_back(object);
            small_bytes += bytes;
        }
        uses[object] = Some(0);
        used += bytes;
        false
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_costs_lru_alone_the_object_that_is_used_again() {
        let trace = Trace::parse("a\na\nb\nc\nd\ne\na\nhuge 9\nhuge 9\n", 1).expect("is a trace");
        assert_eq!([lru, sieve, s3_fifo, belady].map(|policy| policy(&trace, 3)), [8, 7, 7, 7]);
    }
}
