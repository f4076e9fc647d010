//! The latency buckets of the analytics: four for each power of two, from 4 µs to two minutes.
//!
//! Stored time series name buckets by number, so the scale must not change.

/// The number of buckets. The last one also holds all that took longer.
pub const BUCKETS: usize = 100;

/// The bucket of a duration in microseconds.
pub fn bucket(micros: u64) -> usize {
    let micros = micros.max(4);
    let octave = micros.ilog2() as usize - 2;
    (4 * octave + ((micros >> octave) & 3) as usize).min(BUCKETS - 1)
}

/// The shortest duration of a bucket, in microseconds.
pub fn lower_bound(bucket: usize) -> u64 {
    (4 + bucket as u64 % 4) << (bucket / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_follow_each_other_without_a_gap() {
        for number in 1..BUCKETS {
            assert_eq!((bucket(lower_bound(number) - 1), bucket(lower_bound(number))), (number - 1, number));
        }
        assert_eq!((bucket(0), bucket(u64::MAX)), (0, BUCKETS - 1));
    }
}
