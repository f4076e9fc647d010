//! The history of a run: JSON lines in the order of recording, on one monotonic clock.
//!
//! In every event, `at_us` is taken before the request is sent, and `done_us` after it has finished or failed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    client::Protocol,
    faults::Fault,
    versioned::{Derived, Object, Scope},
};

/// Microseconds of CLOCK_MONOTONIC since the run began.
pub type Micros = u64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The first line.
    Run(Run),
    /// The origin published a new content version of a scope. A purge or a write may follow, or nothing.
    Published {
        at_us: Micros,
        done_us: Micros,
        scope: Scope,
        #[serde(rename = "edition")]
        version: u64,
    },
    Read(Read),
    /// One attempt at a purge. A retry has the same key.
    Purge(Purge),
    /// An unsafe request went through a node.
    Write(Write),
    /// A token or a service was created, in order to be revoked. Only its failure is of interest.
    Issue(Lookup),
    /// A token was revoked, or a service deleted.
    Revocation(Revocation),
    /// A token was presented to a node, or a service visited there.
    Use(Use),
    /// A file or a release was pushed.
    Push(Push),
    /// A pushed file was requested.
    PushRead(PushRead),
    /// A node listed the files of the released site.
    PushListing {
        node: String,
        at_us: Micros,
        /// The release that each file is of.
        releases: Vec<u64>,
    },
    /// An item, such as a token or an entry of a list, was created or deleted.
    Record(RecordChange),
    Records(Listing),
    Lookup(Lookup),
    /// A node reported how far it has applied the logs.
    Knows {
        node: String,
        at_us: Micros,
        done_us: Micros,
        /// `REGION → EPOCH/INDEX`, the epoch in 16 hexadecimal digits.
        versions: BTreeMap<String, String>,
        caught_up: bool,
    },
    /// A fault was injected or repaired.
    Fault {
        at_us: Micros,
        done_us: Micros,
        fault: Fault,
        nodes: Vec<String>,
        error: Option<String>,
    },
    /// All faults are repaired and all nodes run.
    Healed {
        at_us: Micros,
    },
    /// After settling, a node was asked for an acknowledged purge.
    Logged {
        node: String,
        id: String,
        /// This is 200 if the node has the purge.
        status: u16,
        /// This is empty if the node does not report selectors.
        selectors: Vec<String>,
    },
    /// Something that was seen of a node, apart from its responses.
    Observed {
        node: String,
        at_us: Micros,
        fact: Fact,
    },
    /// The last line of a complete run.
    End {
        at_us: Micros,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// The nodes that it takes for dead.
    Dead(Vec<String>),
    /// What it still reports after the time that a healed mesh gets.
    Healed {
        problems: Vec<String>,
        /// The PoPs of which it has no report, so that DNS sends nobody there.
        silent_pops: Vec<String>,
    },
    /// What it sent and received in a second, on average, in an idle mesh of so many nodes.
    Idle { nodes: u64, calls: u64, bytes: u64 },
    /// Its commands take no longer than this in a sound mesh. Only simulated time allows such a statement.
    UsualCommandMs(u64),
    /// An operator recovers or retires a region here, although some of its nodes are only cut off or will return.
    GivesUpRegion,
    /// Within so long it stops, with entries that its disk has not taken.
    StopsUnwritten { within_us: u64 },
    /// In this run, every node has so long to show a write. Without this statement it has the second of P17.
    WritesSeenWithinMs(u64),
    /// For so long from now on it answered nothing, not even a request for its status.
    Stalls { for_us: u64 },
    /// In this run, distance and slow disks add so much to the time in which the mesh notices a fault and elects a leader.
    FailsOverLaterByMs(u64),
}

/// The parameters of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub seed: u64,
    pub topology: String,
    pub netns: bool,
    /// The region of each node.
    pub nodes: BTreeMap<String, String>,
    /// The duration without the settle time.
    pub seconds: u64,
    /// The command that repeats the run.
    pub again: String,
    /// `fence_ms` of the nodes.
    pub fence_ms: u64,
}

/// One request for an object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Read {
    /// The request's number, which all its attempts share.
    pub wanted: u64,
    /// Attempts count from 1.
    pub attempt: u32,
    pub node: String,
    pub object: Object,
    pub protocol: Protocol,
    pub kind: Kind,
    pub at_us: Micros,
    pub done_us: Micros,
    /// Whether this is a final read after healing, which must return the latest version.
    pub is_last: bool,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Whole,
    /// Bytes `from..to`.
    Range(u64, u64),
    /// `If-None-Match` with this version.
    Unless(u64),
    /// The whole of something that is derived from the object's originals.
    Derived(Derived),
    /// The same request, which the node answered with the original.
    Underived(Derived),
}

impl Kind {
    /// The path and query of the request.
    pub fn target(&self, object: &Object) -> String {
        match self {
            Self::Derived(derived) | Self::Underived(derived) => derived.target(object),
            Self::Whole | Self::Range(..) | Self::Unless(_) => object.target(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Answered {
        status: u16,
        /// The content version in the headers, if any.
        #[serde(rename = "edition")]
        version: Option<u64>,
        /// The defect of the body, if any.
        damaged: Option<String>,
        /// `Cache-Status`.
        cache: String,
    },
    Failed {
        why: String,
        /// Whether the failure came before the response head.
        is_unanswered: bool,
        /// The connection had brought a response before.
        #[serde(default)]
        is_on_used_connection: bool,
    },
}

/// One attempt at a purge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Purge {
    /// The idempotency key, which all attempts share.
    pub key: String,
    /// Attempts count from 1.
    pub attempt: u32,
    pub node: String,
    pub scope: Scope,
    pub by: By,
    pub soft: bool,
    /// `committed`, `applied`, `fenced`.
    pub wait: String,
    pub at_us: Micros,
    pub done_us: Micros,
    pub ended: Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum By {
    Url,
    Tag,
    Prefix,
    Host,
    All,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ended {
    Acknowledged {
        /// `REGION/EPOCH/INDEX`.
        id: String,
        /// Whether the wait condition was met.
        complete: bool,
        /// Whether no node can serve older content of a strict service any more.
        fenced: bool,
        applied: Vec<String>,
        /// The nodes that the receipt has not waited for, because they are dead or lag.
        #[serde(default)]
        dead: Vec<String>,
    },
    /// The purge is certainly not committed.
    Refused { why: String },
    /// The purge may or may not be committed.
    Unknown { why: String },
}

/// One unsafe request through a node, such as a `PUT`. It is never repeated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Write {
    pub node: String,
    /// The object that its URL names.
    pub object: Object,
    /// The version that the origin had when it responded, which is also recorded as [`Event::Published`]. It is 1 for an object that
    /// has never changed.
    pub version: u64,
    pub at_us: Micros,
    pub done_us: Micros,
    /// Why the client got no 2xx. Such a write demands nothing.
    pub error: Option<String>,
}

/// One attempt to revoke a token or to delete a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revocation {
    pub node: String,
    /// The kind and an id, such as `token-7` or `service-7`. No name is issued twice.
    pub name: String,
    pub at_us: Micros,
    pub done_us: Micros,
    /// Whether a receipt says that every live node has applied it. Only then does it demand anything.
    pub complete: bool,
    /// Why it was not acknowledged. It may have taken effect all the same.
    pub error: Option<String>,
}

/// One request that needs a token or a service, before or after its revocation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Use {
    pub node: String,
    /// The name that a [`Revocation`] has for it.
    pub name: String,
    pub purpose: Purpose,
    pub at_us: Micros,
    pub done_us: Micros,
    pub verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// The request only reads: from the admin API with a token, or a page of a service.
    Read,
    /// The request makes a change, such as another token.
    Change,
    /// The request makes a change, and was held up after its authorisation. Its commit cannot have begun before `resumed_us`, when
    /// a real client sends the body.
    SlowChange { resumed_us: Micros },
}

/// What a node made of a [`Use`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The node did what was requested. A change is committed.
    Accepted,
    /// The node does not know the token or the service.
    Refused,
    /// The node could not decide, as with a 503, or gave no response.
    Unavailable { why: String },
}

impl Use {
    /// The use must respect each revocation that was complete by this time.
    pub fn bound_from_us(&self) -> Micros {
        match self.purpose {
            Purpose::Read | Purpose::Change => self.at_us,
            Purpose::SlowChange { resumed_us } => resumed_us,
        }
    }
}

/// One attempt to change a record. It is never repeated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordChange {
    pub node: String,
    /// The kind and an id, such as `token-7`.
    pub name: String,
    pub is_deleted: bool,
    pub at_us: Micros,
    pub done_us: Micros,
    /// Why it was not acknowledged. It may have taken effect all the same.
    pub error: Option<String>,
    /// Whether it was refused because of a concurrent change.
    pub is_conflict: bool,
}

/// The items that a node had, after time to recover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    pub node: String,
    /// It must show the changes that were acknowledged by this time.
    pub since_us: Micros,
    /// When it was complete.
    pub at_us: Micros,
    pub names: BTreeSet<String>,
    /// Why some of them do not work.
    pub broken: BTreeMap<String, String>,
    /// The kinds of items for which the node reports a conflict.
    pub conflicts: Vec<String>,
}

impl Listing {
    /// How it silently contradicts the last change of an item.
    pub fn defect(&self, name: &str, is_deleted: bool) -> Option<String> {
        match (self.names.contains(name), is_deleted) {
            _ if self.conflicts.iter().any(|kind| kind == kind_of(name)) => None,
            (true, true) => Some(format!("has {name}")),
            (false, false) => Some(format!("lacks {name}")),
            _ => self.broken.get(name).map(|why| format!("cannot use {name} ({why})")),
        }
    }
}

/// The kind in the name of an item.
pub fn kind_of(name: &str) -> &str {
    name.split_once('-').map_or(name, |(kind, _)| kind)
}

/// A request of which only the success counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lookup {
    pub node: String,
    pub what: String,
    pub at_us: Micros,
    pub done_us: Micros,
    pub error: Option<String>,
}

/// How many files each release has.
pub const RELEASE_FILES: usize = 4;

/// A pushed item. Each kind counts from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pushed {
    /// A single file with a path of its own.
    File(u64),
    /// A release that changes every file of its site.
    Release(u64),
}

/// One attempt to push. It is never repeated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Push {
    pub node: String,
    pub what: Pushed,
    pub at_us: Micros,
    pub done_us: Micros,
    /// The nodes that have applied it, according to its receipt.
    pub applied: Vec<String>,
    /// Why it was not acknowledged. It may have taken effect all the same.
    pub error: Option<String>,
}

/// One request for a pushed file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PushRead {
    pub node: String,
    pub path: String,
    pub at_us: Micros,
    #[serde(default)]
    pub done_us: Micros,
    /// Whether it is a read of an acknowledged file after healing, which must succeed.
    pub is_last: bool,
    pub found: Found,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Found {
    /// The bytes of this push.
    Intact(Pushed),
    Damaged,
    /// Status 404.
    Absent,
    /// An error, or no answer.
    Failed(String),
}
