//! The steps of a drain: notify peers, signal graceful shutdown, prepend, withdraw.
//!
//! ```text
//!   PROPAGATION_MS    room         step_ms, traffic left       quiet, or the limit is over
//!   Off ► Told ► Waiting ──► Asked ──────────► Pressed(1..=max) ─────────────────► Withdrawn
//!     └─────────────────────►┘ by force          │     somebody fitter announces    │
//!                                                └◄──────────────────────────────────┘ nobody as fit does any more
//! ```
//!
//! A drain starts only after peers have been notified. Concurrent drains that need the same headroom then see each
//! other, and all but one wait.

use serde::{Deserialize, Serialize};

use super::{Drain, DrainSettings, Fitness, NodeReport, Round, Settings};

/// Time for news to reach all nodes: one summary interval plus gossip delay.
pub(super) const PROPAGATION_MS: u64 = 3_000;

/// How far a drain has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainStep {
    /// No drain is requested.
    #[default]
    Off,
    /// Peers are being notified.
    Told,
    /// The drain waits for spare capacity at the neighbours.
    Waiting,
    /// The graceful shutdown community (RFC 8326) is set, and the local preference is 0.
    Asked,
    /// The route is also prepended this many times.
    Pressed(u8),
    /// The route is gone.
    Withdrawn,
}

/// One drain: of a prefix of the PoP, or of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DrainState {
    pub stage: DrainStep,
    /// Why the drain is blocked; empty if it is not.
    pub held: String,
    since_ms: u64,
    began_ms: u64,
}

/// What a step of a drain depends on.
#[derive(Clone, Copy)]
pub(super) struct DrainInputs<'a> {
    pub settings: &'a Settings,
    /// No traffic is left.
    pub is_quiet: bool,
    /// Whether a healthier announcer exists, or why the prefix may not be withdrawn.
    pub may_go: Result<(), &'static str>,
    /// Whether an equally healthy announcer exists, or why the prefix must return.
    pub may_stay_away: Result<(), &'static str>,
    pub now: u64,
}

impl DrainStep {
    /// Whether traffic is being sent away.
    pub fn is_on(self) -> bool {
        self >= Self::Asked
    }
}

impl<'a> DrainInputs<'a> {
    /// `fitter` tells whether an announcer healthier than a given level exists.
    pub fn new(
        turn: Round<'a>,
        fitness: Fitness,
        fitter: impl Fn(Fitness) -> Result<&'static str, &'static str>,
    ) -> Self {
        // DNS-only steering withdraws nothing, and always has some answer.
        let may = |than| if turn.settings.prefixes().is_empty() { Ok(()) } else { fitter(than).map(drop) };
        Self {
            settings: turn.settings,
            is_quiet: false,
            may_go: may(fitness.min(Fitness::Draining)),
            may_stay_away: may(fitness.min(Fitness::Degraded)),
            now: turn.now,
        }
    }
}

/// Whether these nodes' combined client traffic is within the quiet thresholds.
pub(super) fn is_quiet<'a>(
    nodes: impl IntoIterator<Item = &'a NodeReport>,
    settings: &DrainSettings,
) -> bool {
    let (mut requests_per_s, mut in_flight) = (0_u64, 0_u64);
    for node in nodes {
        requests_per_s = requests_per_s.saturating_add(node.requests_per_s);
        in_flight = in_flight.saturating_add(node.in_flight);
    }
    requests_per_s <= settings.quiet_requests_per_s && in_flight <= settings.quiet_in_flight
}

impl DrainState {
    /// Advances one step if due. `room` is called only before traffic is moved.
    pub fn step(
        &mut self,
        wanted: Option<Drain>,
        conditions: DrainInputs<'_>,
        room: impl FnOnce() -> Result<(), String>,
    ) {
        let Some(drain) = wanted else {
            *self = Self::default();
            return;
        };
        let (settings, now) = (&conditions.settings.drain, conditions.now);
        let room = || if drain.force { Ok(()) } else { room() };
        let has_rested = now.saturating_sub(self.since_ms) >= settings.step_ms;
        let is_over = now.saturating_sub(self.began_ms) >= settings.limit_ms;
        self.held.clear();
        match self.stage {
            DrainStep::Off if !drain.force => {
                self.go(DrainStep::Told, now);
                "the other nodes are notified first".clone_into(&mut self.held);
            }
            DrainStep::Told if !drain.force && now.saturating_sub(self.since_ms) < PROPAGATION_MS => {
                "the other nodes are notified first".clone_into(&mut self.held);
            }
            DrainStep::Off | DrainStep::Told | DrainStep::Waiting => match room() {
                Ok(()) => {
                    self.go(DrainStep::Asked, now);
                    self.began_ms = now;
                }
                Err(why) => self.hold(DrainStep::Waiting, why),
            },
            DrainStep::Withdrawn => {
                if let Err(why) = conditions.may_stay_away {
                    self.go(conditions.settings.pressed_most(), now);
                    why.clone_into(&mut self.held);
                }
            }
            _ if !has_rested => {}
            stage if conditions.is_quiet || is_over => {
                let room = if conditions.is_quiet { Ok(()) } else { room() };
                match conditions.may_go.map_err(str::to_owned).and(room) {
                    Ok(()) => self.go(DrainStep::Withdrawn, now),
                    Err(why) => self.hold(stage, why),
                }
            }
            stage => {
                let pressed = if let DrainStep::Pressed(times) = stage { times } else { 0 };
                let next = DrainStep::Pressed(pressed.saturating_add(1));
                if next <= conditions.settings.pressed_most() {
                    match room() {
                        Ok(()) => self.go(next, now),
                        Err(why) => self.hold(stage, why),
                    }
                }
            }
        }
    }

    /// Adopts another node's drain step, unless local conditions or settings forbid it. That node reports any blocker.
    pub fn adopt(&mut self, stage: DrainStep, conditions: DrainInputs<'_>) {
        let (most, now) = (conditions.settings.pressed_most(), conditions.now);
        let may_go =
            if self.stage == DrainStep::Withdrawn { conditions.may_stay_away } else { conditions.may_go };
        let (stage, held) = match (stage, may_go) {
            (DrainStep::Withdrawn, Err(why)) => (most, why),
            (DrainStep::Pressed(_), _) => (stage.min(most), ""),
            _ => (stage, ""),
        };
        if stage != self.stage {
            if !self.stage.is_on() {
                self.began_ms = now;
            }
            self.go(stage, now);
        }
        held.clone_into(&mut self.held);
    }

    /// Describes the drain; empty if none is requested.
    pub fn describe(&self) -> String {
        let stage = match self.stage {
            DrainStep::Off => return String::new(),
            DrainStep::Told | DrainStep::Waiting => "drain staged".to_owned(),
            DrainStep::Asked => "draining: graceful shutdown".to_owned(),
            DrainStep::Pressed(times) => format!("draining: graceful shutdown, prepended {times} times"),
            DrainStep::Withdrawn => "drained".to_owned(),
        };
        if self.held.is_empty() { stage } else { format!("{stage}; {}", self.held) }
    }

    fn go(&mut self, stage: DrainStep, now: u64) {
        *self = Self { stage, held: String::new(), since_ms: now, began_ms: self.began_ms };
    }

    fn hold(&mut self, stage: DrainStep, why: String) {
        (self.stage, self.held) = (stage, why);
    }
}
