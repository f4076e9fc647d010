//! A machine's disk, in memory. It can be slow, hang, fill, lose what is not synced, or return to an older copy.

mod index;
mod raft;

use std::{collections::BTreeMap, fmt, io, time::Duration};

use parking_lot::Mutex;
use starling_testbed::versioned::Object;
use tokio::{sync::watch, time::sleep};

pub use self::{index::MemoryIndex, raft::MemoryStorage};
use crate::{edge::Body, lifetimes::Times};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Healthy,
    Full,
    Hanging,
    Slow {
        sync_ms: u64,
    },
}

#[derive(Default)]
pub struct Disk {
    pub condition: watch::Sender<Condition>,
    /// What each sync takes in addition while it is healthy.
    pub sync_ms: u64,
    pub content: Mutex<Content>,
    /// The content when the mesh was last whole.
    pub copy: Mutex<Content>,
}

#[derive(Clone, Default)]
pub struct Content {
    pub incarnation: u64,
    pub raft: raft::Files,
    pub index: index::Files,
    pub objects: BTreeMap<Object, Body>,
    pub times: Times,
}

impl Disk {
    pub async fn sync(&self) {
        let mut condition = self.condition.subscribe();
        let sync_ms = match condition.wait_for(|now| *now != Condition::Hanging).await.map(|now| *now) {
            Ok(Condition::Slow { sync_ms }) => sync_ms,
            _ => self.sync_ms + rand::random_range(1..=8),
        };
        sleep(Duration::from_millis(sync_ms)).await;
    }

    fn check_space(&self) -> io::Result<()> {
        match *self.condition.borrow() {
            Condition::Full => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Healthy => out.write_str("is healthy"),
            Self::Full => out.write_str("is full"),
            Self::Hanging => out.write_str("hangs"),
            Self::Slow { sync_ms } => write!(out, "takes {sync_ms} ms for a sync"),
        }
    }
}
