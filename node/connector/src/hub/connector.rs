//! What a node knows of one connector: its sessions, or else where and why it was last seen.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::problem::Problem;
use starling_origin::connector::{Opened, Wanted};
use starling_proto::NodeId;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::session::Session;
use crate::{
    Registration,
    attempts::first_success,
    wire::{DialError, Instance},
};

/// The agents that may run with one token.
const SESSIONS_MAX: usize = 16;
/// A shorter absence, as for a restart, is no problem.
const AWAY_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Connector {
    pub(super) name: String,
    pub(super) registration: Registration,
    pub(super) revoked: CancellationToken,
    pub(super) session_begun: Notify,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) sessions: Vec<Arc<Session>>,
    /// Another node that has a session.
    pub(super) holder: Option<NodeId>,
    /// When it last had a session here or there, or else when this node learned of it.
    seen: Instant,
    /// Why the last session has ended.
    departure: Option<String>,
    /// Why the last dial was refused.
    refusal: Option<String>,
    dials: usize,
}

/// A connector as one node sees it.
#[derive(Serialize, Deserialize)]
pub struct Report {
    pub name: String,
    pub present: Vec<Presence>,
    /// Why its last session has ended.
    pub departure: Option<String>,
    /// Why it has refused the last dial.
    pub refusal: Option<String>,
}

/// An agent that has a session.
#[derive(Serialize, Deserialize)]
pub struct Presence {
    pub instance: Instance,
    pub address: IpAddr,
}

impl Connector {
    pub(super) fn new(name: String, registration: Registration) -> Self {
        let state = State {
            sessions: Vec::new(),
            holder: None,
            seen: Instant::now(),
            departure: None,
            refusal: None,
            dials: 0,
        };
        Self {
            name,
            registration,
            revoked: CancellationToken::new(),
            session_begun: Notify::new(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn has_session(&self) -> bool {
        !self.state.lock().sessions.is_empty()
    }

    pub(super) fn add_session(&self, session: &Arc<Session>) -> Result<(), String> {
        let mut state = self.state.lock();
        // An agent may notice before the node that its connections are dead.
        for former in state.sessions.extract_if(.., |other| other.instance.id == session.instance.id) {
            former.lost.cancel();
        }
        if state.sessions.len() >= SESSIONS_MAX {
            return Err(format!("{SESSIONS_MAX} connectors run with this token already"));
        }
        state.sessions.push(Arc::clone(session));
        state.refusal = None;
        self.session_begun.notify_waiters();
        Ok(())
    }

    pub(super) fn remove_session(&self, session: &Arc<Session>, why: &str) {
        let mut state = self.state.lock();
        state.sessions.retain(|other| !Arc::ptr_eq(other, session));
        state.seen = Instant::now();
        state.departure = Some(format!("it last ran at {}, and {why}", session.address));
    }

    pub(super) fn set_holder(&self, holder: Option<NodeId>) {
        let mut state = self.state.lock();
        if holder.is_some() {
            state.seen = Instant::now();
        }
        state.holder = holder;
    }

    /// Opens a connection through one of this node's sessions, which take turns.
    pub(super) async fn open(&self, wanted: &Wanted) -> Result<Opened, DialError> {
        if !self.registration.serves(&wanted.service) {
            return Err(DialError::Refused(format!("was not created for the service {}", wanted.service)));
        }
        let sessions = self.sessions_in_turn();
        let attempts = sessions.iter().map(|session| session.open(&wanted.scheme)).collect();
        let opened =
            first_success(attempts).await.map_err(|errors| errors.into_iter().max().unwrap_or_default());
        self.state.lock().refusal = match &opened {
            Err(DialError::Refused(why)) => Some(format!("it {why}")),
            _ => None,
        };
        opened
    }

    fn sessions_in_turn(&self) -> Vec<Arc<Session>> {
        let mut state = self.state.lock();
        state.dials += 1;
        let mut sessions = state.sessions.clone();
        sessions.rotate_left(state.dials.checked_rem(state.sessions.len()).unwrap_or(0));
        sessions.sort_by_cached_key(|session| session.is_quiet());
        sessions
    }

    pub(super) fn explain(&self, error: &DialError) -> String {
        let name = &self.name;
        match (error, &self.state.lock().departure) {
            (DialError::Refused(why), _) => format!("the connector {name} {why}"),
            (DialError::Away, Some(why)) => format!("the connector {name} is away: {why}"),
            (DialError::Away, None) => format!("the connector {name} has not connected"),
        }
    }

    pub(super) fn report(&self) -> Report {
        let state = self.state.lock();
        let presence = |session: &Arc<Session>| Presence {
            instance: session.instance.clone(),
            address: session.address,
        };
        Report {
            name: self.name.clone(),
            present: state.sessions.iter().map(presence).collect(),
            departure: state.departure.clone(),
            refusal: state.refusal.clone(),
        }
    }

    /// One problem for each service, so that the people of each see it.
    pub(super) fn diagnosis(&self) -> Vec<Problem> {
        let state = self.state.lock();
        if !state.sessions.is_empty() || state.holder.is_some() || state.seen.elapsed() < AWAY_AFTER {
            return Vec::new();
        }
        let is_missed = state.departure.is_some() || state.dials > 0;
        drop(state);

        let remedy = "start it beside the origin and read its log, or revoke it if it is no longer needed";
        let problem = |service: &String| {
            let text = format!("service {service}: {}", self.explain(&DialError::Away));
            let problem = Problem::warning("ConnectorAway", text, remedy)
                .about("service", service)
                .about_part("connector", &self.name)
                .in_check("origins");
            if is_missed { problem.failing_if(true) } else { problem.without_alert() }
        };
        self.registration.services.iter().map(problem).collect()
    }
}
