//! A session with one router (RFC 5880 section 6).
//!
//! ```text
//!            Down heard           Init or Up heard
//!     Down ─────────────▶ Init ────────────────────▶ Up
//!      ▲ │                 │                         │ ▲
//!      │ └─── Init heard ──┼─────────────────────────┼─┘
//!      └── not heard in time, AdminDown heard, Down heard when Up, stalled
//! ```
//!
//! Time (microseconds) and randomness are arguments. A packet that changes the state is answered at once, so a session
//! comes up within one slow interval of the side that started later.

use starling_api::bfd::State;

use super::{
    Report, Settings,
    packet::{Diagnostic, Packet},
};

/// The minimum transmit interval while the session is not up (RFC 5880 section 6.8.3).
const SLOW_US: u32 = 1_000_000;

#[derive(Debug)]
pub struct Machine {
    interval_us: u32,
    multiplier: u8,
    my: u32,
    your: u32,
    state: State,
    diagnostic: Diagnostic,
    remote_state: State,
    remote_min_rx_us: u32,
    remote_demands: bool,
    /// A Poll sequence for the fast interval is in progress.
    is_polling: bool,
    /// The node's runtime is stalled, so the session stays down.
    is_stalled: bool,
    send_at_us: Option<u64>,
    expire_at_us: Option<u64>,
    downs: u64,
}

impl Machine {
    /// Creates a Down session that transmits at once. `my` is the nonzero local discriminator.
    pub fn new(settings: &Settings, my: u32) -> Self {
        Self {
            interval_us: settings.interval_ms.saturating_mul(1_000),
            multiplier: settings.multiplier.max(1),
            my,
            your: 0,
            state: State::Down,
            diagnostic: Diagnostic::None,
            remote_state: State::Down,
            remote_min_rx_us: 1,
            remote_demands: false,
            is_polling: false,
            is_stalled: false,
            send_at_us: Some(0),
            expire_at_us: None,
            downs: 0,
        }
    }

    /// The local discriminator.
    pub fn my(&self) -> u32 {
        self.my
    }

    pub fn report(&self) -> Report {
        Report { state: self.state, downs: self.downs }
    }

    /// When to tick next.
    pub fn due_us(&self) -> Option<u64> {
        [self.send_at_us, self.expire_at_us].into_iter().flatten().min()
    }

    /// Handles a packet from the router, and returns any reply.
    pub fn on_message(&mut self, packet: &Packet, now_us: u64, random: f64) -> Option<Packet> {
        if packet.your != 0 && packet.your != self.my || self.state == State::AdminDown {
            return None;
        }
        self.your = packet.my;
        self.remote_state = packet.state;
        self.remote_demands = packet.demand;
        self.remote_min_rx_us = packet.min_rx_us;
        self.is_polling &= !packet.is_final;
        let rhythm_us = u64::from(self.interval_us.max(packet.min_tx_us));
        self.expire_at_us = Some(now_us.saturating_add(rhythm_us * u64::from(packet.multiplier)));
        let before = self.state;
        match (self.state, packet.state) {
            (State::Down, State::Down) if !self.is_stalled => self.state = State::Init,
            (State::Down, State::Init) | (State::Init, State::Init | State::Up) if !self.is_stalled => {
                self.state = State::Up;
                self.diagnostic = Diagnostic::None;
                self.is_polling = true;
            }
            (State::Up | State::Init, State::AdminDown) => {
                self.state = State::Down;
                self.diagnostic = Diagnostic::Neighbour;
            }
            (State::Up, State::Down) => self.fall(Diagnostic::Neighbour),
            _ => {}
        }
        let is_changed = self.state != before;
        // A new remote interval applies immediately (section 6.8.6), without waiting out the current slow one.
        let wait_us = u64::from(self.min_tx_us().max(self.remote_min_rx_us));
        let is_faster = self.send_at_us.is_some_and(|at| at > now_us.saturating_add(wait_us));
        if is_changed || is_faster || self.send_at_us.is_none() {
            self.schedule(now_us, random);
        }
        (packet.poll || is_changed).then(|| self.packet(packet.poll))
    }

    /// Runs due timers, and returns any packet to send.
    pub fn tick(&mut self, now_us: u64, random: f64) -> Option<Packet> {
        let is_due = |at: Option<u64>| at.is_some_and(|at| now_us >= at);
        let mut is_changed = false;
        if is_due(self.expire_at_us) {
            self.expire_at_us = None;
            self.your = 0;
            is_changed = matches!(self.state, State::Init | State::Up);
            match self.state {
                State::Up => self.fall(Diagnostic::Expired),
                State::Init => self.state = State::Down,
                State::Down | State::AdminDown => {}
            }
        }
        if !is_changed && !is_due(self.send_at_us) {
            return None;
        }
        self.schedule(now_us, random);
        Some(self.packet(false))
    }

    /// Sets whether the runtime is stalled, and returns any packet to send.
    pub fn stall(&mut self, is_stalled: bool) -> Option<Packet> {
        let was_up = self.state == State::Up;
        self.is_stalled = is_stalled;
        if !is_stalled || !matches!(self.state, State::Up | State::Init) {
            return None;
        }
        self.fall(Diagnostic::Stalled);
        was_up.then(|| self.packet(false))
    }

    /// Returns the AdminDown packet that ends the session. The router does not treat it as a failure.
    pub fn leave(&mut self) -> Packet {
        self.state = State::AdminDown;
        self.diagnostic = Diagnostic::Administrative;
        self.send_at_us = None;
        self.expire_at_us = None;
        self.packet(false)
    }

    fn fall(&mut self, diagnostic: Diagnostic) {
        self.downs += u64::from(self.state == State::Up);
        self.state = State::Down;
        self.diagnostic = diagnostic;
        self.is_polling = false;
    }

    fn min_tx_us(&self) -> u32 {
        if self.state == State::Up { self.interval_us } else { self.interval_us.max(SLOW_US) }
    }

    fn schedule(&mut self, now_us: u64, random: f64) {
        let is_quiet = self.remote_demands && self.state == State::Up && self.remote_state == State::Up;
        if self.remote_min_rx_us == 0 || is_quiet && !self.is_polling {
            self.send_at_us = None;
            return;
        }
        let rhythm_us = u64::from(self.min_tx_us().max(self.remote_min_rx_us));
        // Jitter shortens the interval by up to 25 %, and by at least 10 % if the multiplier is 1 (section 6.8.7).
        let least = if self.multiplier == 1 { 0.1 } else { 0.0 };
        let less_us = (rhythm_us as f64 * (least + (0.25 - least) * random)) as u64;
        self.send_at_us = Some(now_us.saturating_add(rhythm_us - less_us));
    }

    fn packet(&self, is_final: bool) -> Packet {
        Packet {
            diagnostic: self.diagnostic as u8,
            state: self.state,
            // Poll and Final are never both set (section 6.8.7).
            poll: self.is_polling && !is_final,
            is_final,
            demand: false,
            multiplier: self.multiplier,
            my: self.my,
            your: self.your,
            min_tx_us: self.min_tx_us(),
            min_rx_us: self.interval_us,
        }
    }
}

#[cfg(test)]
mod tests;
