//! The configuration as of the last reload, and those of its changes that wait for a restart.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::fixed::CAPACITY;
use crate::config::{Config, Outline};

/// The section of [`super::fixed`] that holds a key, by the first prefix that fits. A reload applies the keys without one.
const SECTIONS: [(&str, &str); 20] = [
    ("node.cert", ""),
    ("node.key", ""),
    ("node.ticket", ""),
    ("node.drain_timeout_ms", "limits"),
    ("mesh", "node"),
    ("region", "node"),
    ("admin.cert_file", ""),
    ("admin.key_file", ""),
    ("anycast.bird", "anycast.bird"),
    ("anycast.exabgp", "anycast.exabgp"),
    ("anycast.ask", "anycast.ask"),
    ("anycast.capacity", CAPACITY),
    ("anycast.in_flight_max", CAPACITY),
    ("anycast.queue_ms", CAPACITY),
    ("anycast.bandwidth_bytes", CAPACITY),
    ("anycast", ""),
    ("node.shared_dirs", ""),
    ("node.acme_hook", ""),
    ("node.overlap_timeout_ms", ""),
    ("store.volumes", ""),
];

#[derive(Default)]
pub struct Applied {
    /// The keys with which the node started.
    started: Outline,
    latest: Mutex<(Outline, Vec<String>)>,
}

impl Applied {
    pub fn new(config: &Config) -> Self {
        Self { started: config.outline.clone(), latest: Mutex::new((config.outline.clone(), Vec::new())) }
    }

    /// Records a reload whose changes of `sections` need a restart, and returns [`Self::pending`].
    pub fn update(&self, config: &Config, sections: BTreeSet<&str>) -> Vec<String> {
        let keys = config.outline.changed_since(&self.started);
        let mut changed = Vec::new();
        for section in sections {
            let own: Vec<_> = keys.iter().filter(|key| section_of(key) == section).collect();
            changed.extend(own.iter().map(|key| format!("`{}`", crate::config::spelled(key))));
            // A whole table has come or gone, or a file that it names has changed.
            changed.extend(own.is_empty().then(|| format!("[{section}]")));
        }
        let pending: Vec<_> =
            changed.iter().map(|what| format!("{what} has changed, which needs a restart")).collect();
        *self.latest.lock() = (config.outline.clone(), pending.clone());
        pending
    }

    /// One line for each setting that differs from the one that the node started with, and still uses.
    pub fn pending(&self) -> Vec<String> {
        self.latest.lock().1.clone()
    }

    pub fn outline(&self) -> Outline {
        self.latest.lock().0.clone()
    }
}

fn section_of(key: &str) -> &str {
    let fits =
        |prefix: &str| key.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let listed = SECTIONS.iter().find(|(prefix, _)| fits(prefix));
    listed.map_or_else(|| key.split('.').next().unwrap_or(key), |(_, section)| section)
}
