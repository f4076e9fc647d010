//! A purge, and its receipt.

use std::collections::{BTreeSet, HashMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::{members::View, traffic::PopName};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "Purge")]
pub struct PurgeBody {
    /// The default is the service whose hosts match the URLs, else `default`, else the only service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// `https://host/path?query` or `host/path?query`. A `*` at the end of a path makes it a prefix.
    pub urls: Vec<String>,
    /// A tag has up to 1024 bytes. The tags of `Cache-Tag` match in any letter case.
    pub tags: Vec<String>,
    /// Hosts, without port.
    pub hosts: Vec<String>,
    /// `host/path`, without a query.
    pub prefixes: Vec<String>,
    /// The purge applies to the whole service.
    pub all: bool,
    /// The objects become stale instead of being removed.
    pub soft: bool,
    pub wait: Wait,
    /// The longest wait. The default is 5 s for the commit, plus `mesh.dead_after` for `applied` or `region.fence` for `fenced`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 60_000))]
    pub timeout_ms: Option<u64>,
    /// A repeated purge with the same key is committed once. A purge with another service, mode or set of selectors is
    /// a new purge, even with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub idempotency_key: Option<String>,
}

/// Lists the nodes that have applied a purge and those that have not.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipt")]
pub struct ReceiptReport {
    #[serde(flatten)]
    pub receipt: PurgeReceipt,
    /// Those of `dead` that run, but have been behind a log for longer than a lease. It is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging: Vec<String>,
    /// The same by PoP. Earlier releases have none.
    #[serde(default)]
    pub pops: Vec<PopApplied>,
}

/// The acknowledgements of one PoP.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PopApplied {
    pub region: String,
    pub pop: String,
    /// The number of its nodes that have applied the purge.
    pub applied: usize,
    /// The time of the slowest of them since the commit.
    pub after_ms: Option<u64>,
    /// The names of its live nodes that have not acknowledged the purge.
    pub missing: Vec<String>,
    /// The names of its dead and lagging nodes that have not.
    pub dead: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipts")]
pub struct ReceiptList {
    /// The last purges that were sent to this node, the latest first.
    pub purges: Vec<ReceiptReport>,
}

impl ReceiptReport {
    pub fn new(receipt: PurgeReceipt, view: &View) -> Self {
        let applied =
            HashMap::<_, _>::from_iter(receipt.applied.iter().map(|at| (at.node.as_str(), at.after_ms)));
        let [missing, dead] = [&receipt.missing, &receipt.dead]
            .map(|names| HashSet::<_>::from_iter(names.iter().map(String::as_str)));
        let (mut lagging, mut pops) = (BTreeSet::new(), Vec::new());
        for members in view.members.pops() {
            let PopName { region, pop } = members.name.clone();
            let mut pop =
                PopApplied { region, pop, applied: 0, after_ms: None, missing: Vec::new(), dead: Vec::new() };
            for member in members.all.iter().map(|id| &view.members[id]) {
                // If two regions have a node of one name, the worse state counts for both.
                let name = member.profile.name();
                if missing.contains(name) {
                    pop.missing.push(name.to_owned());
                } else if dead.contains(name) {
                    pop.dead.push(name.to_owned());
                    lagging.extend(member.status.is_in_ring().then(|| name.to_owned()));
                } else if let Some(after_ms) = applied.get(name) {
                    pop.applied += 1;
                    pop.after_ms = pop.after_ms.max(Some(*after_ms));
                }
            }
            if pop.applied + pop.missing.len() + pop.dead.len() > 0 {
                pops.push(pop);
            }
        }
        Self { lagging: lagging.into_iter().collect(), pops, receipt }
    }
}

/// The state that a purge must reach before the node responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Wait {
    /// The node commits the purge in the background.
    Accepted,
    /// The purge survives any restart, and the loss of a minority of the region's voters.
    Committed,
    /// Every node that is neither dead nor lagging has applied the purge.
    #[default]
    Applied,
    /// Every node has applied the purge, or has lost its lease and revalidates services whose freshness is strict.
    Fenced,
}

impl Wait {
    /// The spelling in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Committed => "committed",
            Self::Applied => "applied",
            Self::Fenced => "fenced",
        }
    }
}

/// Lists the nodes that have applied a purge and those that have not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipt")]
pub struct PurgeReceipt {
    /// The log entry as `region/epoch/index`. It is null until the purge is committed.
    #[schemars(extend("examples" = ["eu/0000019a3f5c2b10/42"]))]
    pub id: Option<String>,
    /// The time of the commit (RFC 3339, UTC), if this node knows it.
    #[schemars(extend("format" = "date-time"))]
    pub committed_at: Option<String>,
    /// The purge reached the requested state before the timeout.
    pub complete: bool,
    /// No node can serve the purged content for a service whose freshness is strict.
    pub fenced: bool,
    pub applied: Vec<Applied>,
    /// The names of the live nodes that have not acknowledged the purge.
    pub missing: Vec<String>,
    /// The names of the dead and the lagging nodes that have not acknowledged it. They apply it when they catch up.
    #[serde(default)]
    pub dead: Vec<String>,
    /// The other CDNs to which the purge is sent. They do not count for `complete`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cdns: Vec<Forwarded>,
}

/// A purge at another CDN.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Forwarded {
    /// The name of its `[[purge_forward]]`.
    pub name: String,
    pub state: ForwardState,
    /// Why it has failed, or is being retried.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ForwardState {
    /// It is not sent yet, or is being retried.
    Pending,
    Accepted,
    /// The CDN has rejected it.
    Failed,
    /// The result is no longer kept.
    #[serde(other)]
    Unknown,
}

/// One node's acknowledgement of a purge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// The node's name.
    pub node: String,
    /// The time since the commit.
    pub after_ms: u64,
}
