//! The types that a metric's value can have.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::scrape::{Descriptor, Samples, Scrape, Value};
use crate::per_core::PerCore;

/// An atomic number, for counters and gauges alike. Once two threads collide on it, it becomes a sum of parts that
/// each core has to itself.
#[derive(Debug, Default)]
pub struct Counter {
    base: AtomicU64,
    parts: OnceLock<Box<PerCore<AtomicU64>>>,
}

impl Counter {
    pub fn get(&self) -> u64 {
        let base = self.base.load(Relaxed);
        match self.sum_of_parts() {
            // The parts are read one by one, so a gauge's decrement may be seen without its increment.
            Some(parts) => base.wrapping_add(parts).cast_signed().max(0).cast_unsigned(),
            None => base,
        }
    }

    pub fn set(&self, value: u64) {
        self.base.store(value.wrapping_sub(self.sum_of_parts().unwrap_or(0)), Relaxed);
    }

    #[inline]
    pub fn add(&self, amount: u64) {
        if let Some(parts) = self.parts.get() {
            parts.local().fetch_add(amount, Relaxed);
            return;
        }
        let base = self.base.load(Relaxed);
        if self.base.compare_exchange(base, base.wrapping_add(amount), Relaxed, Relaxed).is_err() {
            self.split(amount);
        }
    }

    #[inline]
    pub fn sub(&self, amount: u64) {
        self.add(amount.wrapping_neg());
    }

    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    #[inline]
    pub fn decrement(&self) {
        self.sub(1);
    }

    #[cold]
    fn split(&self, amount: u64) {
        self.parts
            .get_or_init(|| Box::new(PerCore::new(AtomicU64::default)))
            .local()
            .fetch_add(amount, Relaxed);
    }

    fn sum_of_parts(&self) -> Option<u64> {
        Some(self.parts.get()?.iter().fold(0, |sum: u64, part| sum.wrapping_add(part.load(Relaxed))))
    }
}

const BUCKETS_MAX: usize = 16;

/// A lock-free histogram of durations, which is exported in seconds.
#[derive(Debug, Default)]
pub struct Histogram {
    bounds_ms: &'static [u32],
    buckets: [Counter; BUCKETS_MAX],
    sum_us: Counter,
}

impl Histogram {
    /// Takes the upper bounds in ascending order. One more bucket holds all longer durations.
    pub fn new<const N: usize>(bounds_ms: &'static [u32; N]) -> Self {
        const { assert!(N < BUCKETS_MAX) };
        Self { bounds_ms, ..Self::default() }
    }

    #[inline]
    pub fn observe_ms(&self, ms: f64) {
        let bucket = self.bounds_ms.iter().take_while(|bound| f64::from(**bound) < ms).count();
        self.buckets[bucket].increment();
        self.sum_us.add((ms * 1e3) as u64);
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(Counter::get).sum()
    }
}

/// A label's name, and pairs of a label value and its samples. It nests for several labels.
pub struct By<I>(pub &'static str, pub I);

impl<L: AsRef<str>, S: Samples, I: IntoIterator<Item = (L, S)>> Samples for By<I> {
    fn add_to(self, metric: &Descriptor, out: &mut Scrape) {
        for (value, samples) in self.1 {
            out.with_label(self.0, value.as_ref(), |out| samples.add_to(metric, out));
        }
    }
}

/// Series with all their labels written out.
impl<V: Into<Value>, const N: usize> Samples for [(&[(&'static str, &str)], V); N] {
    fn add_to(self, metric: &Descriptor, out: &mut Scrape) {
        self.into_iter().for_each(|(labels, value)| out.add(metric, labels, value.into()));
    }
}

/// An unknown value has no series.
impl<S: Samples> Samples for Option<S> {
    fn add_to(self, metric: &Descriptor, out: &mut Scrape) {
        self.into_iter().for_each(|samples| samples.add_to(metric, out));
    }
}

macro_rules! single_series {
    ($($name:ident: $type:ty => $value:expr,)*) => {$(
        impl From<$type> for Value {
            fn from($name: $type) -> Self {
                $value
            }
        }

        impl Samples for $type {
            fn add_to(self, metric: &Descriptor, out: &mut Scrape) {
                out.add(metric, &[], self.into());
            }
        }
    )*};
}

single_series! {
    number: u64 => Value::Integer(number),
    number: usize => Value::Integer(number as u64),
    number: f64 => Value::Float(number),
    flag: bool => Value::Integer(flag.into()),
    counter: &Counter => Value::Integer(counter.get()),
    histogram: &Histogram => {
        let bounds = histogram.bounds_ms.iter().map(|ms| f64::from(*ms) / 1e3).chain([f64::INFINITY]);
        let buckets = bounds.zip(histogram.buckets.iter().map(Counter::get));
        Value::Histogram(histogram.sum_us.get() as f64 / 1e6, buckets.collect())
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_loses_nothing_when_it_splits() {
        let counter = Counter::default();
        counter.add(5);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..50_000).for_each(|_| counter.increment()));
            }
            counter.split(2);
        });
        counter.sub(7);
        assert_eq!(counter.get(), 200_000);
        counter.set(3);
        counter.decrement();
        assert_eq!(counter.get(), 2);
    }
}
