//! The greeting.

use serde::{Deserialize, Serialize};

use super::{bounded, codec::message};
use crate::members::{NodeState, RosterEntry};

/// Roster entries per greeting.
pub const ROSTER_MAX: usize = 4096;

/// The first message on every connection, in both directions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender, with its ticket in its profile.
    pub state: NodeState,
    /// Nodes it knows, at most [`ROSTER_MAX`]; its own PoP and region first. Empty on connections after the
    /// first.
    #[serde(deserialize_with = "bounded::list::<_, _, ROSTER_MAX>")]
    pub roster: Vec<RosterEntry>,
}

message!(Hello, 1 << 20, |hello| {
    bounded::check("nodes", hello.roster.len(), ROSTER_MAX)?;
    bounded::check_state(&hello.state)
});
