//! How the link and the receiver treat each kind of call.

use super::Call;

/// So many calls for analytics and the admin API run at a time. Further ones wait.
pub const OPERATOR_CALLS_MAX: usize = 128;

/// What a call is for. A node that is short of CPU gives up [`Upkeep`](Self::Upkeep) first, and
/// [`Consensus`](Self::Consensus) last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Raft's messages, and proposals.
    Consensus,
    /// Entries, receipts, leases and news.
    Purge,
    /// Probes, greetings and periodic exchanges.
    Upkeep,
    /// Work that a visitor or an operator has caused, and bulk. It is never held back, and stays off the control plane, where it
    /// would delay the other classes.
    Visitor,
}

#[derive(Clone, Copy, Debug)]
pub struct Handling {
    pub class: Class,
    /// A receiver works on so many calls of this kind at a time, so that no kind can crowd out another. With 0 it answers at
    /// once, without a task.
    pub at_once_max: usize,
    /// The first protocol of the link that has the call.
    pub protocol: u8,
}

impl Call {
    pub fn handling(&self) -> Handling {
        use Class::{Consensus, Purge, Upkeep, Visitor};
        let (class, at_once_max, protocol) = match self {
            Self::Group(_) | Self::Propose(_) => (Consensus, 512, 1),

            Self::Push { .. } | Self::Missing(_) | Self::Head | Self::Receipt { .. } => (Purge, 256, 1),
            Self::Leases => (Purge, 0, 1),
            Self::Compare(..) => (Purge, 256, 6),
            Self::Detour { .. } => (Purge, 0, 8),
            Self::PushToPop { .. } | Self::PopReceipt { .. } => (Purge, 256, 9),
            Self::News(_) => (Purge, 512, 9),
            Self::Enter { .. } => (Purge, 256, 10),

            Self::Ping => (Upkeep, 0, 1),
            // A peer must not be able to make this node flood a third one.
            Self::PingFor(_) => (Upkeep, 32, 1),
            Self::Load => (Upkeep, 0, 9),

            // Each may write to disk.
            Self::Certificates(_) => (Visitor, 32, 2),
            Self::Telemetry(_) => (Visitor, 128, 3),
            Self::Analytics(_) | Self::Admin(_) => (Visitor, OPERATOR_CALLS_MAX + 256, 3),
            Self::Lookups(_) => (Visitor, 256, 4),
            Self::FullLookups(_) => (Visitor, 256, 5),
            Self::Counts(_) => (Visitor, 0, 7),
            Self::RoundTrips(_) => (Visitor, 0, 8),
            // Each answer may hold the whole catalog.
            Self::Catalog => (Visitor, 2, 6),
            Self::CatalogPart(_) => (Visitor, 4, 9),
            Self::Spread { .. } => (Visitor, 64, 9),
            Self::Notice(_) | Self::NoticeToPop { .. } | Self::NoticeReports(_) => (Visitor, 2_048, 10),
            Self::NoticesAfter(_) => (Visitor, 256, 10),
        };
        Handling { class, at_once_max, protocol }
    }

    pub fn class(&self) -> Class {
        self.handling().class
    }
}
