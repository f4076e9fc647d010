//! Judges origins by what all nodes have seen of them.
//!
//! Only a response clears a node's last error, and most nodes rarely ask an origin. So an error counts only until any node
//! gets a response.

use std::collections::{BTreeMap, BTreeSet};

use starling_analytics::Missing;
use starling_telemetry::alerts::OriginState;

#[derive(Default)]
pub(super) struct OriginFaults {
    pub by_service: BTreeMap<String, Vec<OriginFault>>,
    pub missing: Vec<Missing>,
}

pub(super) struct OriginFault {
    pub url: String,
    pub error: String,
    /// The nodes for which it fails.
    pub nodes: BTreeSet<String>,
    /// No other node is known to be served by it.
    pub is_down: bool,
}

impl OriginFaults {
    /// Takes the states that each named node has reported.
    pub fn of(reports: &[(String, Vec<OriginState>)], missing: Vec<Missing>) -> Self {
        let mut by_origin = BTreeMap::<_, Vec<_>>::new();
        for (node, states) in reports {
            for state in states {
                by_origin.entry(&state.id).or_default().push((node, state));
            }
        }

        let mut faults = Self { missing, ..Self::default() };
        for ((service, url), mut states) in by_origin {
            let answered =
                states.iter().filter_map(|(_, state)| state.answered_ms_ago).min().unwrap_or(u64::MAX);
            let failed_last = |state: &OriginState| state.failed_ms_ago.is_some_and(|ago| ago <= answered);
            let is_down = states.iter().all(|(_, state)| state.is_unhealthy)
                || states.iter().any(|(_, state)| failed_last(state));
            states.retain(|(_, state)| state.is_unhealthy || failed_last(state));
            let Some((_, first)) = states.first() else { continue };
            faults.by_service.entry(service.clone()).or_default().push(OriginFault {
                url: url.clone(),
                error: first.problem.clone(),
                nodes: states.iter().map(|(node, _)| (*node).clone()).collect(),
                is_down,
            });
        }
        faults
    }
}
