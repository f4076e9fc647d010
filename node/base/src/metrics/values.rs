//! The types that a metric's value can have.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::scrape::{Descriptor, Samples, Scrape, Value};

/// An atomic number, for counters and gauges alike.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    pub fn sub(&self, amount: u64) {
        self.0.fetch_sub(amount, Relaxed);
    }

    pub fn increment(&self) {
        self.add(1);
    }

    pub fn decrement(&self) {
        self.sub(1);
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
