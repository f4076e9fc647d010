//! All sessions of the node, and BFD beside them.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use starling_base::{channels::seen, tasks::Tasks};
use starling_proto::traffic::Advert;
use tokio::sync::watch;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{BgpError, PeerSettings, PeerState, Settings, bfd, session::Session};

/// The speaker; a cheap handle.
#[derive(Clone)]
pub struct Bgp(Arc<Mutex<Speaker>>);

struct Speaker {
    settings: Settings,
    sessions: Vec<RunningSession>,
    wanted: watch::Receiver<Arc<Vec<Advert>>>,
    bfd: bfd::Watch,
    /// Held by every session, and by nobody else: BFD ends after the last one.
    last_session: Weak<DropGuard>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

struct RunningSession {
    peer: PeerSettings,
    state: watch::Receiver<PeerState>,
    stop: CancellationToken,
    ended: CancellationToken,
}

impl Bgp {
    /// Connects to the routers and advertises the latest `wanted` until `stop`. Shutdown takes at most a second.
    /// Requires a Tokio runtime.
    pub fn start(
        settings: &Settings,
        wanted: &watch::Receiver<Arc<Vec<Advert>>>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<Self, BgpError> {
        // BFD stops after the last session. Otherwise a router may treat that as a failure and miss the shutdown
        // message. BIRD 2.0 does, despite RFC 5882 section 3.2.
        let sessions_ended = CancellationToken::new();
        let bfd = bfd::Watch::new(tasks, &sessions_ended);
        let last_session = Arc::new(sessions_ended.drop_guard());
        let mut speaker = Speaker {
            settings: Settings { peers: Vec::new(), ..settings.clone() },
            sessions: Vec::new(),
            wanted: wanted.clone(),
            bfd,
            last_session: Arc::downgrade(&last_session),
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        speaker.renew(settings)?;
        Ok(Self(Arc::new(Mutex::new(speaker))))
    }

    /// Replaces the peers, leaving unchanged sessions running. On error nothing changes. Requires a Tokio runtime.
    pub fn renew(&self, settings: &Settings) -> Result<(), BgpError> {
        self.0.lock().renew(settings)
    }

    /// Returns the current settings.
    pub fn settings(&self) -> Settings {
        self.0.lock().settings.clone()
    }

    /// Returns the session states, in configuration order.
    pub fn state(&self) -> Vec<PeerState> {
        self.states().iter().map(|state| state.borrow().clone()).collect()
    }

    /// Whether any router has any route.
    pub fn is_advertised(&self) -> bool {
        self.states().iter().any(|state| !state.borrow().advertised.is_empty())
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_advertised`")]
    pub fn is_told(&self) -> bool {
        self.is_advertised()
    }

    /// Waits until no router has a route.
    pub async fn withdrawn(&self) {
        for mut state in self.states() {
            // A session that has ended leaves nothing with its router.
            let _ = seen(&mut state, |state| state.advertised.is_empty()).await;
        }
    }

    fn states(&self) -> Vec<watch::Receiver<PeerState>> {
        self.0.lock().sessions.iter().map(|live| live.state.clone()).collect()
    }
}

impl Speaker {
    fn renew(&mut self, settings: &Settings) -> Result<(), BgpError> {
        // The guard is gone only when the node is shutting down.
        let Some(last_session) = self.last_session.upgrade() else { return Ok(()) };
        let paths = settings.peers.iter().filter_map(|peer| {
            Some(bfd::Path { peer: peer.address, local: peer.local, settings: peer.bfd.clone()? })
        });
        self.bfd.renew(paths.collect())?;
        let is_other = (settings.asn, settings.router_id) != (self.settings.asn, self.settings.router_id);
        let stays = |live: &RunningSession| !is_other && settings.peers.contains(&live.peer);
        let (mut same, gone): (Vec<RunningSession>, Vec<RunningSession>) =
            std::mem::take(&mut self.sessions).into_iter().partition(stays);
        gone.iter().for_each(|live| live.stop.cancel());
        for peer in &settings.peers {
            let live = match same.iter().position(|live| live.peer == *peer) {
                Some(at) => same.swap_remove(at),
                None => {
                    let is_router = |live: &&RunningSession| {
                        (live.peer.address, live.peer.port) == (peer.address, peer.port)
                    };
                    let earlier = gone.iter().find(is_router).map(|live| live.ended.clone());
                    self.begin(settings, peer, earlier, Arc::clone(&last_session))
                }
            };
            self.sessions.push(live);
        }
        self.settings = settings.clone();
        Ok(())
    }

    /// Begins a session, as soon as an earlier one with that router has ended: routers take one at a time.
    fn begin(
        &self,
        settings: &Settings,
        peer: &PeerSettings,
        earlier: Option<CancellationToken>,
        last_session: Arc<DropGuard>,
    ) -> RunningSession {
        let bfd = self.bfd.report(peer.address).filter(|_| peer.bfd.is_some());
        let (session, state) = Session::new(settings, peer.clone(), self.wanted.clone(), bfd);
        let (stop, ended) = (self.stop.child_token(), CancellationToken::new());
        let (stopped, ending) = (stop.clone(), ended.clone().drop_guard());
        self.tasks.keep("BGP session", &stop, async move {
            if let Some(earlier) = earlier {
                earlier.cancelled().await;
            }
            session.run(stopped).await;
            drop((ending, last_session));
        });
        RunningSession { peer: peer.clone(), state, stop, ended }
    }
}
