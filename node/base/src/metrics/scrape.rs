//! The samples of one scrape, and their encoding as OpenMetrics.

use std::{collections::BTreeMap, fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, MetricEncoder, text},
    metrics::MetricType,
    registry::{Registry, Unit},
};

use super::aliases::ALIASES;

/// The metric types, as declarations spell them.
pub mod kind {
    pub use prometheus_client::metrics::MetricType::{
        Counter as counter, Gauge as gauge, Histogram as histogram,
    };
}

pub struct Descriptor {
    /// The name as a query writes it, with its unit and a counter's `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub kind: MetricType,
}

/// The value of a metric: any number of series.
pub trait Samples {
    fn add_to(self, metric: &Descriptor, out: &mut Scrape);
}

/// Takes samples in any order, and groups them by metric as the format demands.
#[derive(Debug, Default)]
pub struct Scrape {
    families: BTreeMap<&'static str, Family>,
    /// The labels that the next sample gets.
    labels: Labels,
}

type Labels = Vec<(&'static str, Arc<str>)>;

#[derive(Clone, Debug)]
struct Family {
    help: String,
    kind: MetricType,
    samples: Vec<(Labels, Value)>,
}

#[derive(Clone, Debug)]
pub enum Value {
    Integer(u64),
    Float(f64),
    /// The sum, and each bucket's upper bound and count. The counts are not cumulative.
    Histogram(f64, Vec<(f64, u64)>),
}

impl Scrape {
    /// Gives a label to all samples that `collect` adds.
    pub fn with_label(&mut self, name: &'static str, value: &str, collect: impl FnOnce(&mut Self)) {
        self.labels.push((name, value.into()));
        collect(self);
        self.labels.pop();
    }

    pub(super) fn add(&mut self, metric: &Descriptor, labels: &[(&'static str, &str)], value: Value) {
        let new = || Family { help: metric.help.trim().to_owned(), kind: metric.kind, samples: Vec::new() };
        let own = labels.iter().map(|&(name, value)| (name, value.into()));
        let labels = self.labels.iter().cloned().chain(own).collect();
        self.families.entry(metric.name).or_insert_with(new).samples.push((labels, value));
    }

    /// The OpenMetrics text, aliases included.
    pub fn into_text(mut self) -> Result<String, fmt::Error> {
        for &(current, released, renamed) in ALIASES {
            let Some(mut alias) = self.families.get(current).cloned() else { continue };
            alias.help = format!("Deprecated: use {current}.");
            if let Some((current, released)) = renamed {
                let labels = alias.samples.iter_mut().flat_map(|(labels, _)| labels);
                labels.filter(|label| label.0 == current).for_each(|label| label.0 = released);
            }
            self.families.insert(released, alias);
        }
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        text::encode(&mut text, &registry).map(|()| text)
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, Family { help, kind, samples }) in &self.families {
            // The encoder appends the unit and `_total` again.
            let name = name.trim_end_matches("_total");
            let (name, unit) = match name.rsplit_once('_') {
                Some((stem, "bytes")) => (stem, Some(Unit::Bytes)),
                Some((stem, "seconds")) => (stem, Some(Unit::Seconds)),
                _ => (name, None),
            };
            let mut metric = encoder.encode_descriptor(name, help, unit.as_ref(), *kind)?;
            for (labels, value) in samples {
                let labels: Vec<(&str, &str)> =
                    labels.iter().map(|(name, value)| (*name, &**value)).collect();
                if labels.is_empty() {
                    value.encode(*kind, &mut metric)?;
                } else {
                    value.encode(*kind, &mut metric.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, kind: MetricType, to: &mut MetricEncoder<'_>) -> fmt::Result {
        type NoLabels = [(&'static str, &'static str); 0];
        match (self, kind) {
            (Self::Integer(value), MetricType::Counter) => to.encode_counter::<NoLabels, _, u64>(value, None),
            (Self::Float(value), MetricType::Counter) => to.encode_counter::<NoLabels, _, u64>(value, None),
            (Self::Integer(value), _) => to.encode_gauge(&(*value as f64)),
            (Self::Float(value), _) => to.encode_gauge(value),
            (Self::Histogram(sum, buckets), _) => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                to.encode_histogram::<NoLabels>(*sum, count, buckets, None)
            }
        }
    }
}
