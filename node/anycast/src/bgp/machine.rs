//! One session with one router, as a state machine (RFC 4271 section 8), announcing only and connecting only.
//!
//! ```text
//!            wait over              connected            OPEN is good         KEEPALIVE
//!   Idle ──────────────▶ Connect ─────────────▶ OpenSent ───────────▶ OpenConfirm ─────▶ Established
//!    ▲                      │                      │                      │                   │
//!    └──────────────────────┴──────── a fault, the hold time, an end, BFD ┴───────────────────┘
//! ```
//!
//! | phase | receives | sends | next |
//! | --- | --- | --- | --- |
//! | Idle | nothing | nothing | Connect, when the wait is over |
//! | Connect | nothing | OPEN, once connected | OpenSent |
//! | OpenSent | OPEN | KEEPALIVE | OpenConfirm |
//! | OpenConfirm | KEEPALIVE | all routes | Established |
//! | Established | KEEPALIVE, UPDATE | KEEPALIVE in time, routes that change | |
//! | Established | ROUTE-REFRESH | all routes of the family, once nothing else waits to be sent | |
//! | all with a session | NOTIFICATION, end | nothing | Idle, with a wait |
//! | all with a session | anything else | NOTIFICATION | Idle, with a wait |
//!
//! The node never listens, so connections never collide (section 6.8). The backoff doubles with each failed session and
//! resets after a stable one. Time and randomness are arguments, and there is no I/O.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use bytes::Bytes;
use rustbgpd_wire::{EncodeError, NotificationCode};
use starling_api::bgp::{Family, Phase};
use starling_proto::{
    Backoff,
    traffic::{Advert, Prefix},
};

use super::{
    adj_rib_out::AdjRibOut,
    limits::{self, Received},
    message::{self, Notification, Open, PeerMessage, UpdateOptions},
    settings::PeerSettings,
};

/// Time for the router's OPEN and its first KEEPALIVE, in milliseconds; RFC 4271 suggests minutes, but then a
/// router that accepts and says nothing would be waited for that long.
const OPEN_WAIT_MS: u64 = 10_000;

/// Time for BFD to come up after the session is established, in milliseconds.
const WATCH_WAIT_MS: u64 = 10_000;

/// The pause after a router has exceeded its prefix limit. A shorter one would make the node's routes flap.
const LIMIT_WAIT_MS: u64 = 300_000;

/// KEEPALIVEs in a hold time (RFC 4271 section 4.4).
const KEEPALIVES_PER_HOLD: u64 = 3;

#[derive(Debug)]
pub enum Input {
    /// Connected from this local address.
    Connected(IpAddr),
    /// The connection failed or closed, for this reason.
    Ended(String),
    /// A message from the router.
    Received(PeerMessage),
    /// A message that cannot be decoded.
    Malformed(Notification),
    /// Whether BFD is now up.
    Watched(bool),
    /// BFD says that the router is gone.
    PathDown,
    /// The new set of routes to advertise.
    Wanted(Arc<Vec<Advert>>),
    /// The send buffer is empty.
    Flushed,
    /// The node leaves.
    Stop,
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Connect,
    Send(Bytes),
    /// Send what is left, then close the connection, or give up making it.
    Close,
}

/// The time, random value and outputs of one event.
struct Step {
    now_ms: u64,
    random: f64,
    out: Vec<Output>,
}

impl Step {
    fn is_past(&self, at_ms: Option<u64>) -> bool {
        at_ms.is_some_and(|at_ms| self.now_ms >= at_ms)
    }

    /// Returns the time after `wait_ms`, less up to 25 % jitter (RFC 4271 section 10).
    fn soon_after(&self, wait_ms: u64) -> u64 {
        let less_ms = (wait_ms as f64 * 0.25 * self.random) as u64;
        self.now_ms.saturating_add(wait_ms - less_ms)
    }
}

pub struct Machine {
    asn: u32,
    router_id: Ipv4Addr,
    peer: PeerSettings,
    phase: Phase,
    wanted: Arc<Vec<Advert>>,
    advertised: AdjRibOut,
    received: Received,
    /// Families with a pending ROUTE-REFRESH. Repeated requests are coalesced.
    asked_again: BTreeSet<Family>,
    options: Option<UpdateOptions>,
    local: Option<IpAddr>,
    /// When the backoff, connect timer or hold timer expires.
    deadline_ms: Option<u64>,
    keepalive_ms: Option<u64>,
    /// As negotiated; 0: for ever.
    hold_ms: u64,
    is_watched: bool,
    failures: u32,
    established_at_ms: u64,
    sessions: u64,
    updates_ignored: u64,
    fault: Option<String>,
}

impl Machine {
    /// Creates a session that connects immediately.
    pub fn new(asn: u32, router_id: Ipv4Addr, peer: PeerSettings, wanted: Arc<Vec<Advert>>) -> Self {
        Self {
            asn,
            router_id,
            peer,
            phase: Phase::Idle,
            wanted,
            advertised: AdjRibOut::default(),
            received: Received::default(),
            asked_again: BTreeSet::new(),
            options: None,
            local: None,
            deadline_ms: Some(0),
            keepalive_ms: None,
            hold_ms: 0,
            is_watched: false,
            failures: 0,
            established_at_ms: 0,
            sessions: 0,
            updates_ignored: 0,
            fault: None,
        }
    }

    /// Handles one event. `random` is a fresh value from 0 to 1.
    pub fn handle(&mut self, input: Input, now_ms: u64, random: f64) -> Vec<Output> {
        let mut turn = Step { now_ms, random, out: Vec::new() };
        match (self.phase, input) {
            (Phase::Stopped, _) => {}
            (_, Input::Wanted(wanted)) => {
                self.wanted = wanted;
                self.advertise(&mut turn);
            }
            (phase, Input::Watched(is_watched)) => {
                self.is_watched = is_watched;
                if phase == Phase::Established && self.hold_ms == 0 {
                    self.hold(&turn);
                }
            }
            (_, Input::Flushed) => {
                for family in std::mem::take(&mut self.asked_again) {
                    let options = self.options.as_ref();
                    let again =
                        options.map(|options| self.advertised.again(family, options)).unwrap_or_default();
                    turn.out.extend(again.into_iter().map(Output::Send));
                }
            }
            (Phase::Idle, Input::Tick) => {
                if turn.is_past(self.deadline_ms) {
                    self.phase = Phase::Connect;
                    self.deadline_ms = Some(now_ms.saturating_add(self.peer.connect_timeout_ms));
                    turn.out.push(Output::Connect);
                }
            }
            (Phase::Idle, Input::Stop) => (self.phase, self.deadline_ms) = (Phase::Stopped, None),
            (Phase::Idle, _) => {}
            (Phase::Connect, Input::Connected(local)) => self.greet(local, &mut turn),
            (_, Input::Ended(why)) => self.end(why, &mut turn),
            (_, Input::Tick) => self.tick(&mut turn),
            (_, Input::Stop) => {
                if self.phase != Phase::Connect {
                    self.send(message::notify(&Notification::shutdown("the node leaves")), &mut turn);
                }
                self.leave(&mut turn);
                self.phase = Phase::Stopped;
                self.deadline_ms = None;
            }
            (Phase::Connect, Input::PathDown) => {}
            (_, Input::PathDown) => {
                // RFC 9384.
                let fault = Notification::new(NotificationCode::Cease, 10, "the BFD session is down");
                self.fail(fault, &mut turn);
            }
            (_, Input::Malformed(fault)) => self.fail(fault, &mut turn),
            (_, Input::Received(said)) => self.receive(said, &mut turn),
            (_, Input::Connected(_)) => {}
        }
        turn.out
    }

    /// When to call `handle` with a tick next.
    pub fn due_ms(&self) -> Option<u64> {
        [self.deadline_ms, self.keepalive_ms].into_iter().flatten().min()
    }

    /// Whether a route refresh is waiting for [`Input::Flushed`].
    pub fn is_asked(&self) -> bool {
        !self.asked_again.is_empty()
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The prefixes that the router has once all is sent.
    pub fn advertised(&self) -> Vec<Prefix> {
        self.advertised.prefixes()
    }

    /// The prefixes that exceed the router's limit.
    pub fn withheld(&self) -> Vec<Prefix> {
        let Some(options) = self.options.as_ref().filter(|_| self.peer.prefixes_max.is_some()) else {
            return Vec::new();
        };
        let beyond = limits::split(&self.wanted, self.peer.prefixes_max).1;
        beyond
            .iter()
            .map(|advert| advert.prefix)
            .filter(|prefix| options.advertises(Family::of(prefix)))
            .collect()
    }

    /// The families negotiated for this session.
    pub fn families(&self) -> Vec<Family> {
        let options = self.options.as_ref();
        [Family::V4, Family::V6].into_iter().filter(|f| options.is_some_and(|m| m.advertises(*f))).collect()
    }

    /// The hold time of this session, in milliseconds; 0 when there is none.
    pub fn hold_ms(&self) -> u64 {
        self.hold_ms
    }

    /// Whether the session is established but BFD is not up after its grace period.
    pub fn is_unwatched(&self, now_ms: u64) -> bool {
        self.peer.bfd.is_some()
            && !self.is_watched
            && self.phase == Phase::Established
            && now_ms.saturating_sub(self.established_at_ms) >= WATCH_WAIT_MS
    }

    /// Sessions that came up so far.
    pub fn sessions(&self) -> u64 {
        self.sessions
    }

    /// UPDATEs received from the router. All are ignored.
    pub fn updates_ignored(&self) -> u64 {
        self.updates_ignored
    }

    /// Why there is no session, or why the last one ended.
    pub fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Families that are offered: those with a next hop.
    fn offered(&self) -> Vec<Family> {
        let (v4, v6) = self.next_hops();
        [v4.map(|_| Family::V4), v6.map(|_| Family::V6)].into_iter().flatten().collect()
    }

    fn next_hops(&self) -> (Option<Ipv4Addr>, Option<std::net::Ipv6Addr>) {
        let (local_v4, local_v6) = match self.local {
            Some(IpAddr::V4(local)) => (Some(local), None),
            Some(IpAddr::V6(local)) => (None, Some(local)),
            None => (None, None),
        };
        (self.peer.next_hop_v4.or(local_v4), self.peer.next_hop_v6.or(local_v6))
    }

    fn greet(&mut self, local: IpAddr, turn: &mut Step) {
        self.phase = Phase::OpenSent;
        self.local = Some(local.to_canonical());
        self.deadline_ms = Some(turn.now_ms.saturating_add(OPEN_WAIT_MS));
        match message::open(self.asn, self.router_id, self.peer.hold_s, &self.offered()) {
            Ok(open) => turn.out.push(Output::Send(open)),
            Err(error) => self.end(format!("OPEN cannot be encoded: {error}"), turn),
        }
    }

    fn receive(&mut self, said: PeerMessage, turn: &mut Step) {
        match (self.phase, said) {
            (_, PeerMessage::Notification(fault)) => {
                let why = format!(
                    "the router ended the session: {} ({}/{})",
                    fault.text, fault.code, fault.subcode
                );
                self.end(why, turn);
            }
            (Phase::OpenSent, PeerMessage::Open(hello)) => match self.agree(&hello) {
                Ok(()) => {
                    self.phase = Phase::OpenConfirm;
                    self.deadline_ms = Some(turn.now_ms.saturating_add(OPEN_WAIT_MS));
                    self.send(message::keepalive(), turn);
                }
                Err(fault) => self.fail(fault, turn),
            },
            (Phase::OpenConfirm, PeerMessage::Keepalive) => {
                self.phase = Phase::Established;
                self.sessions += 1;
                self.established_at_ms = turn.now_ms;
                self.fault = None;
                self.hold(turn);
                self.keepalive_ms = self.next_keepalive(turn);
                self.advertise(turn);
            }
            (Phase::Established, PeerMessage::Keepalive | PeerMessage::RefreshOther) => self.hold(turn),
            (Phase::Established, PeerMessage::Update(update)) => {
                self.updates_ignored += 1;
                self.hold(turn);
                let is_four_octet = self.options.as_ref().is_some_and(|options| options.is_four_octet);
                if let Some(limit) = self.peer.received_prefixes_max
                    && self.received.exceeds(limit, update.prefixes(is_four_octet))
                {
                    // RFC 4486 section 4.
                    let text =
                        format!("the router sent more than {limit} prefixes (`received_prefixes_max`)");
                    self.fail(Notification::new(NotificationCode::Cease, 1, text), turn);
                    self.deadline_ms = Some(turn.now_ms + LIMIT_WAIT_MS);
                }
            }
            (Phase::Established, PeerMessage::Refresh(family)) => {
                self.hold(turn);
                self.asked_again.insert(family);
            }
            (phase, said) => {
                // RFC 6608.
                let subcode = match phase {
                    Phase::OpenSent => 1,
                    Phase::OpenConfirm => 2,
                    _ => 3,
                };
                let name =
                    if let PeerMessage::Update(_) = said { "Update".into() } else { format!("{said:?}") };
                let text = format!("{name} is unexpected in state {phase:?}");
                self.fail(Notification::new(NotificationCode::FsmError, subcode, text), turn);
            }
        }
    }

    /// Checks the router's OPEN (RFC 4271 section 6.2) and negotiates the UPDATE options.
    fn agree(&mut self, hello: &Open) -> Result<(), Notification> {
        let refuse = |subcode, text| Err(Notification::new(NotificationCode::OpenMessage, subcode, text));
        if hello.asn != self.peer.asn {
            return refuse(2, format!("the router is in AS {}, not {}", hello.asn, self.peer.asn));
        }
        let is_internal = self.peer.asn == self.asn;
        if hello.router_id.is_unspecified() || is_internal && hello.router_id == self.router_id {
            return refuse(3, format!("the router's identifier {} is not acceptable", hello.router_id));
        }
        // A hold time of 0 never expires, so only BFD could detect a dead router. Section 4.2 allows rejecting it.
        if matches!(hello.hold_s, 1 | 2) || hello.hold_s == 0 && self.peer.bfd.is_none() {
            return refuse(6, format!("the router offers a hold time of {} s", hello.hold_s));
        }
        let (v4, v6) = self.next_hops();
        self.hold_ms = 1_000 * u64::from(self.peer.hold_s.min(hello.hold_s));
        self.options = Some(UpdateOptions {
            asn: self.asn,
            is_internal,
            is_four_octet: hello.is_four_octet,
            next_hop_v4: v4.filter(|_| hello.v4),
            next_hop_v6: v6.filter(|_| hello.v6),
        });
        Ok(())
    }

    fn tick(&mut self, turn: &mut Step) {
        if turn.is_past(self.deadline_ms) {
            return match self.phase {
                Phase::Connect => {
                    // A router silently drops segments with a missing or wrong signature.
                    let password = match self.peer.password {
                        Some(_) => "has the router the same password?",
                        None => "does the router want a password?",
                    };
                    let why = format!(
                        "the router did not accept a connection within {} ms ({password})",
                        self.peer.connect_timeout_ms
                    );
                    self.end(why, turn);
                }
                phase => {
                    let text = match self.hold_ms {
                        0 if phase == Phase::Established => {
                            "the router offers no hold time, and its BFD session is not up"
                        }
                        _ => "the hold timer expired",
                    };
                    self.fail(Notification::new(NotificationCode::HoldTimerExpired, 0, text), turn);
                }
            };
        }
        if turn.is_past(self.keepalive_ms) {
            self.keepalive_ms = self.next_keepalive(turn);
            self.send(message::keepalive(), turn);
        }
    }

    fn advertise(&mut self, turn: &mut Step) {
        if let (Phase::Established, Some(options)) = (self.phase, &self.options) {
            let (wanted, _) = limits::split(&self.wanted, self.peer.prefixes_max);
            let is_full =
                self.peer.prefixes_max.is_some_and(|limit| self.advertised().len() + wanted.len() > limit);
            if is_full {
                // Withdrawals go first, or the router would count the old routes with the new.
                let known = self.advertised();
                let staying: Vec<_> =
                    wanted.iter().filter(|one| known.contains(&one.prefix.trunc())).cloned().collect();
                turn.out.extend(self.advertised.turn_to(&staying, options).into_iter().map(Output::Send));
            }
            turn.out.extend(self.advertised.turn_to(&wanted, options).into_iter().map(Output::Send));
        }
    }

    /// Ends the session with a NOTIFICATION.
    fn fail(&mut self, fault: Notification, turn: &mut Step) {
        self.send(message::notify(&fault), turn);
        self.end(fault.text, turn);
    }

    /// Ends the session, and waits for the next.
    fn end(&mut self, why: String, turn: &mut Step) {
        let held = self.phase == Phase::Established
            && turn.now_ms.saturating_sub(self.established_at_ms) >= self.peer.retry_max_ms;
        self.failures = if held { 0 } else { self.failures };
        self.leave(turn);
        self.fault = Some(why);
        let wait_ms =
            Backoff::from_millis(self.peer.retry_min_ms, self.peer.retry_max_ms).after_ms(self.failures);
        self.failures = self.failures.saturating_add(1);
        // Jitter keeps nodes that lost the same router from reconnecting together.
        self.deadline_ms = Some(turn.soon_after(wait_ms));
    }

    fn leave(&mut self, turn: &mut Step) {
        turn.out.push(Output::Close);
        self.phase = Phase::Idle;
        self.advertised.forget();
        self.received = Received::default();
        self.asked_again.clear();
        self.options = None;
        self.local = None;
        self.keepalive_ms = None;
        self.hold_ms = 0;
    }

    fn hold(&mut self, turn: &Step) {
        let limit_ms = match self.hold_ms {
            0 if self.is_watched => None,
            0 => Some(WATCH_WAIT_MS),
            hold_ms => Some(hold_ms),
        };
        self.deadline_ms = limit_ms.map(|limit_ms| turn.now_ms.saturating_add(limit_ms));
    }

    fn next_keepalive(&self, turn: &Step) -> Option<u64> {
        let every_ms = self.hold_ms / KEEPALIVES_PER_HOLD;
        (every_ms > 0).then(|| turn.soon_after(every_ms))
    }

    fn send(&self, message: Result<Bytes, EncodeError>, turn: &mut Step) {
        match message {
            Ok(message) => turn.out.push(Output::Send(message)),
            Err(error) => {
                tracing::error!(router = %self.peer.address, %error, "a BGP message cannot be encoded")
            }
        }
    }
}

#[cfg(test)]
mod tests;
