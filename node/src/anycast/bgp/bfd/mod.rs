//! BFD (RFC 5880), asynchronous mode, over one hop (RFC 5881) or several (RFC 5883): node and router say many times a
//! second that they are there, so that a node that is frozen loses its routes within [`Settings::interval_ms`] times
//! [`Settings::multiplier`].
//!
//! It runs in a thread of its own, which goes before others where the system allows it: under load a busy runtime would be late, the router would take that for
//! death, and the node's clients would fall upon its neighbours, which are loaded too. But a node whose runtime
//! stands still serves nobody: when it has not moved for [`Settings::stall_ms`], BFD says so.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `packet` | control packets on the wire |
//! | `machine` | a session as a state machine |
//! | `thread` | sockets and clock |
//!
//! Not spoken: authentication (over one hop the kernel refuses packets from farther away, by their TTL), demand mode and
//! echo.

mod machine;
mod packet;
mod thread;

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use serde::Serialize;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::BgpError;

pub use self::packet::State;

/// Where BFD listens (RFC 5881 section 4), and where over several hops (RFC 5883 section 5).
const PORT: u16 = 3784;
const PORT_MULTIHOP: u16 = 4784;

starling_proto::settings! {
    /// With this table, which may be empty, the router detects a frozen node by BFD, long before the hold time ends.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// Both sides send packets at this interval. A busy machine is sometimes 300 ms late, and a false alarm costs
        /// more than slow detection.
        interval_ms: u32 = millis(10..=60_000).default("300ms"),
        /// A side counts as down after this many missed packets.
        multiplier: u8 = number(1..=50).default(3),
        /// The node reports itself as down when its runtime has stalled for this long.
        stall_ms: u64 = millis(500..=600_000).default("2s"),
        /// The router uses multihop BFD. BIRD does so within an AS unless the session is `direct`.
        multihop: bool = boolean().default(false),
    }
}

/// One router to be heard and to hear.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// The router.
    pub peer: IpAddr,
    /// The node's own address towards it; none: what the kernel takes.
    pub local: Option<IpAddr>,
    /// How fast.
    pub settings: Settings,
}

impl Path {
    /// Where packets of this path go.
    fn router(&self) -> SocketAddr {
        SocketAddr::new(self.peer, if self.settings.multihop { PORT_MULTIHOP } else { PORT })
    }

    /// Where packets of this path come in.
    fn listen(&self) -> SocketAddr {
        let any = match self.peer {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        SocketAddr::new(self.local.unwrap_or(any), self.router().port())
    }
}

/// How a session stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Its state.
    pub state: State,
    /// So many times it was up and then failed. An end that the router's operator wished for is none
    /// (RFC 5882 section 3.2).
    pub downs: u64,
}

/// All sessions of BFD. It has no thread before the first one.
pub struct Watch {
    paths: HashMap<IpAddr, (Path, watch::Receiver<Report>)>,
    thread: Option<thread::Thread>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Watch {
    /// None yet. On `stop` the routers are told that it is on purpose.
    pub fn new(tasks: &TaskTracker, stop: &CancellationToken) -> Self {
        Self { paths: HashMap::new(), thread: None, tasks: tasks.clone(), stop: stop.clone() }
    }

    /// From now on these paths are watched, and no others; sessions on those that stay are not touched, and on an error
    /// none is. To be called in a runtime: that one is watched.
    pub fn renew(&mut self, paths: Vec<Path>) -> Result<(), BgpError> {
        let is_known = |path: &Path| self.paths.get(&path.peer).is_some_and(|(known, _)| known == path);
        let (stay, new): (Vec<_>, Vec<_>) = paths.into_iter().partition(is_known);
        let gone = |peer: &&IpAddr| !stay.iter().any(|path| path.peer == **peer);
        let gone: Vec<IpAddr> = self.paths.keys().filter(gone).copied().collect();
        if new.is_empty() && gone.is_empty() {
            return Ok(());
        }
        let thread = match &mut self.thread {
            Some(thread) => thread,
            None => self.thread.insert(thread::Thread::start(&self.tasks, &self.stop)?),
        };
        let begun = thread.renew(&gone, new)?;
        self.paths.retain(|peer, _| !gone.contains(peer));
        self.paths.extend(begun.into_iter().map(|(path, report)| (path.peer, (path, report))));
        Ok(())
    }

    /// How the session with this router stands.
    pub fn report(&self, peer: IpAddr) -> Option<watch::Receiver<Report>> {
        self.paths.get(&peer).map(|(_, report)| report.clone())
    }
}
