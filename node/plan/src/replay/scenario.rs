//! One replay of a log.

use std::io;

use super::{
    Map,
    evidence::Evidence,
    log::{Class, Log},
    spool::{Request, mix},
    tiers::{Object, Sizes, Tiers},
};

/// A replay has about this many requests at most, which bounds its time and its memory.
const SAMPLED_MAX: f64 = 1_300_000.0;

/// The effect of a change. The vectors have an item for each parameter, section or reason of the log.
pub(super) enum Fix {
    DropParameters(Vec<bool>),
    /// Responses get the planned lifetime in these sections, unless a reason that is not listed keeps them from the cache.
    Store {
        sections: Vec<bool>,
        reasons: Vec<bool>,
    },
    /// The variants in these sections become one, or one for each class of device.
    MergeVariants {
        sections: Vec<bool>,
        by_device: bool,
    },
    /// A URL has one key in these sections.
    MergeKeys(Vec<bool>),
    /// Each size of a URL is an object of its own.
    SplitBySize,
}

#[derive(Clone, Copy)]
pub(super) struct Scenario<'a> {
    pub log: &'a Log,
    pub evidence: &'a Evidence,
    pub sizes: Sizes,
    pub lifetime_ms: u64,
    pub default_bytes: u64,
    /// Otherwise objects expire when the log says that they did.
    pub overrides_lifetimes: bool,
    pub fixes: &'a [&'a Fix],
}

impl Scenario<'_> {
    /// The share of keys that is replayed.
    pub fn share(&self) -> f64 {
        (SAMPLED_MAX / self.log.tables.requests as f64).min(1.0)
    }

    pub fn hit_percent(&self, subject: &str) -> io::Result<f64> {
        (self.log.progress)(&format!("replaying for {subject}"));
        let (share, requests) = (self.share(), self.log.tables.requests as f64);
        let (mut tiers, threshold) = (Tiers::new(self.sizes, share), (share * u64::MAX as f64) as u64);
        let (mut certain, mut sampled, mut merged) = (0_u64, 0_i64, Map::<()>::default());
        self.log.spool.for_each(|request| {
            let (key, class) = self.apply(request);
            let is_certain = !matches!(class, Class::Hit | Class::Absent | Class::Unknown);
            certain += u64::from(is_certain);
            if key > threshold {
                return;
            }
            // The log does not say when an object expires that stands for several of its own.
            if key != request.key {
                merged.insert(key, ());
            }
            let is_merged = merged.contains_key(&key);
            let label = &*self.log.tables.reasons.items[usize::from(request.reason)].label;
            // A cookie keeps a response out of the cache, but not a visitor from what another one has left there.
            let may_hit = !is_certain
                || (is_merged && (class == Class::Expired || matches!(label, "cookie" | "set-cookie")));
            if class == Class::Uncacheable && !may_hit {
                return;
            }
            let lifetime_ms = match class {
                Class::Unknown => self.lifetime_ms,
                _ if is_merged => self.evidence.lifetime_ms(request),
                _ => u64::MAX,
            };
            let stored = tiers.get(key);
            let is_hit = may_hit
                && stored
                    .is_some_and(|object| request.time_ms.saturating_sub(object.fetched_ms) < lifetime_ms);
            sampled += i64::from(!is_hit) - i64::from(is_certain);
            if !is_hit && class != Class::Uncacheable {
                let bytes = request.bytes.map(u64::from).or(stored.map(|object| object.bytes));
                tiers.put(
                    key,
                    Object { bytes: bytes.unwrap_or(self.default_bytes), fetched_ms: request.time_ms },
                    stored.is_none(),
                );
            }
        })?;
        Ok((100.0 * (1.0 - (certain as f64 + sampled as f64 / share) / requests)).clamp(0.0, 100.0))
    }

    /// The key and the class of a request after the changes. [`Class::Unknown`] has the planned lifetime.
    fn apply(&self, request: &Request<'_>) -> (u64, Class) {
        let (section, reason) = (request.section as usize, usize::from(request.reason));
        let (mut key, mut class, mut variant) =
            (request.key, self.log.tables.reasons.items[reason].class, None);
        let is_timed = |class| matches!(class, Class::Hit | Class::Absent | Class::Expired);
        let mut is_overridden = self.overrides_lifetimes;
        let (mut is_merged, mut dropped) = (false, None);
        for fix in self.fixes {
            match fix {
                Fix::DropParameters(names)
                    if request.parameters.iter().any(|[name, ..]| names[usize::from(*name)]) =>
                {
                    dropped = Some(names);
                }
                Fix::MergeKeys(sections) if sections[section] => is_merged = true,
                Fix::Store { sections, reasons } if sections[section] => {
                    is_overridden = true;
                    class = if reasons[reason] { Class::Absent } else { class };
                }
                Fix::MergeVariants { sections, by_device } if sections[section] => {
                    class = if class == Class::OtherVariant { Class::Absent } else { class };
                    let device = if *by_device { request.agent & 3 } else { 0 };
                    variant = self.evidence.varies(request).then_some(device);
                }
                Fix::SplitBySize => variant = request.bytes,
                _ => {}
            }
        }
        if is_merged || dropped.is_some() {
            let url = request.url(|name| dropped.is_some_and(|names| names[usize::from(name)]));
            key = self.evidence.key_of(url);
        }
        let key = variant.map_or(key, |variant| mix(key, variant.into()));
        (key, if is_overridden && is_timed(class) { Class::Unknown } else { class })
    }
}
