//! What a node keeps for its part in [checks](super::check).

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_anycast::Withdrawn;
use starling_base::problem::Problem;
use starling_proto::traffic::Prefix;
use tokio::{sync::Semaphore, time::Instant};

use super::origin_faults::OriginFaults;

/// So many checks of operators, and as many of staged changes, run at a time.
const CHECKS_MAX: usize = 4;

/// A node's part in checks; a cheap handle.
#[derive(Clone)]
pub struct Checker(pub(super) Arc<CheckerParts>);

pub(super) struct CheckerParts {
    pub proxies: Vec<Prefix>,
    pub needs_proxy_header: bool,
    pub certificate: Box<dyn Fn(&str) -> HostCertificate + Send + Sync>,
    pub reports: Semaphore,
    pub comparisons: Semaphore,
    pub withdrawal: Mutex<Withdrawal>,
    /// The last reports of all nodes, and their time. The lock is held while new ones are gathered.
    pub origin_faults: tokio::sync::Mutex<Option<(Instant, Arc<OriginFaults>)>>,
}

/// Whether a node has a certificate for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum HostCertificate {
    Present,
    Awaited,
    Absent,
}

#[derive(Default)]
pub(super) struct Withdrawal {
    pub asked: Option<Instant>,
    /// The result of this node's own rounds, once they are enough.
    pub found: Option<Verdict>,
    /// What this node's DNS follows.
    pub applied: Verdict,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub withdrawn: Withdrawn,
    /// By the name of the node.
    pub causes: BTreeMap<String, Cause>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Cause {
    pub text: String,
    pub remedy: String,
}

impl Checker {
    /// Takes `node.trusted_proxies`, and whether they must send a PROXY header.
    pub fn new(
        proxies: Vec<Prefix>,
        needs_proxy_header: bool,
        certificate: impl Fn(&str) -> HostCertificate + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(CheckerParts {
            proxies,
            needs_proxy_header,
            certificate: Box::new(certificate),
            reports: Semaphore::new(CHECKS_MAX),
            comparisons: Semaphore::new(CHECKS_MAX),
            withdrawal: Mutex::default(),
            origin_faults: tokio::sync::Mutex::default(),
        }))
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        let problem = |(node, Cause { text, remedy }): (&String, &Cause)| {
            let text =
                format!("{node} is withdrawn from DNS, because it fails a request that others serve: {text}");
            Problem::failure("NodeWithdrawn", text, remedy).about("node", node).in_check("requests")
        };
        self.0.withdrawal.lock().applied.causes.iter().map(problem).collect()
    }
}
