//! The highest figures that a node has seen in one month.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::counts::Block;

/// The figures of one month by service. They only grow, so two ledgers merge by the maximum and nothing counts twice.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ledger(pub BTreeMap<String, Totals>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub requests: u64,
    pub bytes: u64,
    pub storage_peak_bytes: u64,
}

impl Ledger {
    pub fn of(&self, service: &str) -> Totals {
        self.0.get(service).copied().unwrap_or_default()
    }

    pub fn raise(&mut self, service: &str, seen: Totals) {
        let known = self.of(service);
        let raised = Totals {
            requests: known.requests.max(seen.requests),
            bytes: known.bytes.max(seen.bytes),
            storage_peak_bytes: known.storage_peak_bytes.max(seen.storage_peak_bytes),
        };
        if raised != known {
            self.0.insert(service.to_owned(), raised);
        }
    }
}

impl Block for Ledger {
    fn merge(&mut self, other: &Self) {
        for (service, totals) in &other.0 {
            self.raise(service, *totals);
        }
    }
}
