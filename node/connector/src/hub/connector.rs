//! What a node knows of one connector: its sessions, or else where and why it was last seen.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_agent::wire::{self, Availability, DialError, Instance};
use starling_base::problem::Problem;
use starling_origin::connector::{Opened, Wanted};
use starling_portable::dial::attempts::first_success;
use starling_proto::NodeId;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    OPEN_HEAD_START,
    census::LastSearch,
    loans::Loans,
    session::{End, Session},
};
use crate::Registration;

/// The agents that may run with one token.
const SESSIONS_MAX: usize = 16;
/// A shorter absence, as for a restart, is no problem.
const AWAY_AFTER: Duration = Duration::from_secs(10);
/// Dials wait this long for the next process of an agent that was stopped.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Connector {
    pub(super) name: String,
    pub(super) registration: Registration,
    pub(super) revoked: CancellationToken,
    /// Notified when a session begins, pauses, resumes or ends.
    pub(super) changed: Arc<Notify>,
    pub(super) state: Mutex<State>,
    /// Held by the one dial that searches the other nodes for all dials.
    pub(super) search: tokio::sync::Mutex<Option<LastSearch>>,
    pub(super) loans: Loans,
}

pub(super) struct State {
    pub(super) sessions: Vec<Arc<Session>>,
    /// Another node that has a session.
    holder: Option<NodeId>,
    was_held_elsewhere: bool,
    /// Dials wait for a session until then.
    expected_until: Instant,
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
    pub(super) fn new(name: String, registration: Registration, expected_until: Instant) -> Self {
        let state = State {
            sessions: Vec::new(),
            holder: None,
            was_held_elsewhere: false,
            expected_until,
            seen: Instant::now(),
            departure: None,
            refusal: None,
            dials: 0,
        };
        Self {
            name,
            registration,
            revoked: CancellationToken::new(),
            changed: Arc::default(),
            state: Mutex::new(state),
            search: tokio::sync::Mutex::default(),
            loans: Loans::default(),
        }
    }

    pub(super) fn has_session(&self) -> bool {
        !self.state.lock().sessions.is_empty()
    }

    pub(super) fn availability(&self) -> Availability {
        let state = self.state.lock();
        if state.sessions.iter().any(|session| session.takes_dials()) {
            Availability::Ready
        } else if !state.sessions.is_empty() || Instant::now() < state.expected_until {
            Availability::Returning
        } else {
            Availability::Away
        }
    }

    /// Waits until the availability is one that `is_awaited` accepts, and returns it.
    pub(super) async fn wait_until(&self, is_awaited: impl Fn(Availability) -> bool) -> Availability {
        loop {
            let changed = self.changed.notified();
            let expected_until = self.state.lock().expected_until;
            let is_expected = Instant::now() < expected_until;
            let availability = self.availability();
            if is_awaited(availability) {
                return availability;
            }
            if is_expected {
                let _ = timeout_at(expected_until, changed).await;
            } else {
                changed.await;
            }
        }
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
        for predecessor in state.sessions.iter().filter(|other| other.is_stopping()) {
            predecessor.retire_connections();
        }
        state.sessions.push(Arc::clone(session));
        state.refusal = None;
        self.changed.notify_waiters();
        Ok(())
    }

    pub(super) fn remove_session(&self, session: &Arc<Session>, end: &End) {
        let why = match end {
            End::AgentStopped | End::ByNode => "it was stopped".to_owned(),
            End::Lost(error) => wire::printable(&error.to_string()),
        };
        tracing::info!(connector = self.name, from = %session.address, why, "a connector has left");

        let mut state = self.state.lock();
        state.sessions.retain(|other| !Arc::ptr_eq(other, session));
        state.seen = Instant::now();
        state.departure = Some(format!("it last ran at {}, and {why}", session.address));
        if matches!(end, End::AgentStopped) {
            state.expected_until = state.seen + RESTART_TIMEOUT;
        }
        self.changed.notify_waiters();
    }

    pub(super) fn holder(&self) -> Option<NodeId> {
        self.state.lock().holder
    }

    pub(super) fn forget_holder(&self, holder: NodeId) {
        self.state.lock().holder.take_if(|known| *known == holder);
    }

    /// Whether no node has been known to have it for so long that this is a problem.
    pub(super) fn is_long_away(&self) -> bool {
        let state = self.state.lock();
        state.sessions.is_empty() && state.holder.is_none() && state.seen.elapsed() >= AWAY_AFTER
    }

    pub(super) fn set_holder(&self, holder: Option<NodeId>) {
        let mut state = self.state.lock();
        if holder.is_some() {
            state.seen = Instant::now();
            state.was_held_elsewhere = true;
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
        let opened = first_success(attempts, OPEN_HEAD_START)
            .await
            .map_err(|errors| errors.into_iter().max().unwrap_or_default());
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
        sessions.sort_by_cached_key(|session| (session.is_quiet(), session.is_stopping()));
        sessions
    }

    /// `obstacle` says which peer cannot be asked for its connectors. The connector may be there.
    pub(super) fn explain(&self, error: &DialError, obstacle: Option<&str>) -> String {
        let state = self.state.lock();
        let what = match (error, &state.departure, obstacle) {
            (DialError::Refused(why), ..) => why.clone(),
            (DialError::Away, Some(why), None) => format!("is away: {why}"),
            (DialError::Away, Some(why), Some(obstacle)) => format!("is away: {why}; {obstacle}"),
            (DialError::Away, None, Some(obstacle)) => {
                format!("is not connected to this node, and {obstacle}")
            }
            (DialError::Away, None, None) if state.was_held_elsewhere => {
                "is away: it has left the nodes through which this one used it".to_owned()
            }
            (DialError::Away, None, None) => "has not connected".to_owned(),
        };
        format!("the connector {} {what}", self.name)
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
    pub(super) fn diagnosis(&self, obstacle: Option<&str>) -> Vec<Problem> {
        if !self.is_long_away() {
            return Vec::new();
        }
        let state = self.state.lock();
        let is_missed = state.departure.is_some() || state.was_held_elsewhere || state.dials > 0;
        drop(state);

        let remedy = if obstacle.is_some() {
            "if `starling connectors` shows it as connected, let the nodes reach each other's HTTPS ports, and upgrade them \
             all; otherwise start it"
        } else {
            "start it beside the origin and read its log, or revoke it if it is no longer needed"
        };
        let problem = |service: &String| {
            let text = format!("service {service}: {}", self.explain(&DialError::Away, obstacle));
            let problem = Problem::warning("ConnectorAway", text, remedy)
                .about("service", service)
                .about_part("connector", &self.name)
                .in_check("origins");
            if is_missed { problem.failing_if(true) } else { problem.without_alert() }
        };
        self.registration.services.iter().map(problem).collect()
    }
}
