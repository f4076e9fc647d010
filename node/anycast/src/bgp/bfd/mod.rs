//! BFD (RFC 5880) in asynchronous mode, single-hop (RFC 5881) or multihop (RFC 5883). A frozen node loses its routes
//! within [`Settings::interval_ms`] times [`Settings::multiplier`].
//!
//! BFD has its own thread, with raised priority where permitted. On a busy runtime, late packets would drop the routes
//! and shift clients to neighbours that are loaded too. A stalled runtime serves nobody, however, so BFD signals Down
//! after [`Settings::stall_ms`] without progress.
//!
//! | file | what it is for |
//! | --- | --- |
//! | `packet` | control packets on the wire |
//! | `machine` | a session as a state machine |
//! | `thread` | sockets and clock |
//!
//! Authentication, demand mode and echo are not supported. For single-hop sessions the kernel filters packets by TTL.

mod machine;
mod packet;
mod thread;

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use serde::Serialize;
pub use starling_api::bfd::State;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::BgpError;

/// The single-hop port (RFC 5881 section 4), and the multihop port (RFC 5883 section 5).
const PORT: u16 = 3784;
const PORT_MULTIHOP: u16 = 4784;

starling_proto::settings! {
    /// With this table, which may be empty, the router detects a frozen node by BFD, long before the hold time ends.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// Both sides send packets at this interval. Avoid shorter intervals, which cause false alarms on a
        /// busy machine.
        interval_ms: u32 = millis(10..=60_000).default("300ms"),
        /// A side counts as down after this many missed packets.
        multiplier: u8 = number(1..=50).default(3),
        /// The node reports itself as down when the threads that serve requests have stalled for this long.
        stall_ms: u64 = millis(500..=600_000).default("2s"),
        /// The router uses multihop BFD. BIRD does so within an AS unless the session is `direct`.
        multihop: bool = boolean().default(false),
    }
}

/// The path to one monitored router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    pub peer: IpAddr,
    /// The source address; `None` lets the kernel choose.
    pub local: Option<IpAddr>,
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub state: State,
    /// Failures of an Up session. AdminDown does not count (RFC 5882 section 3.2).
    pub downs: u64,
}

/// All BFD sessions. The thread starts with the first one.
pub struct Watch {
    paths: HashMap<IpAddr, (Path, watch::Receiver<Report>)>,
    thread: Option<thread::Thread>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Watch {
    /// Starts without sessions. On `stop`, the routers get AdminDown.
    pub fn new(tasks: &TaskTracker, stop: &CancellationToken) -> Self {
        Self { paths: HashMap::new(), thread: None, tasks: tasks.clone(), stop: stop.clone() }
    }

    /// Replaces the monitored paths, leaving unchanged sessions running. On error nothing changes. Call it in the
    /// runtime to be monitored for stalls.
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

    /// Subscribes to the state of the session with this router.
    pub fn report(&self, peer: IpAddr) -> Option<watch::Receiver<Report>> {
        self.paths.get(&peer).map(|(_, report)| report.clone())
    }
}
