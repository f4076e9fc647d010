//! Load shedding: which slices of the PoP's traffic are moved away, and at what level.
//!
//! ```text
//!   load ≥ high, for shed_after_ms                    load ≤ low, for restore_after_ms, and nothing suppressed
//!   ───────────────────────►  slices one       ───────────────────────►  one slice one level
//!   since the last change     level up         what was shed fits below  down
//!   settle_ms went by                          target again
//! ```
//!
//! Nothing changes between `low` and `high`. Raising a level is assumed to move the whole slice, so the failover PoPs
//! need headroom for all of it. Traffic per slice is not measured: if load persists and no other slice can go, the
//! lowest shed level is raised, since routers that ignore MED honour prepends. Only the excess over `target` is shed:
//! the largest slices that fit, then the smallest that covers the rest, minus any that this makes unnecessary. Each
//! reversal is a flap. Damping suppresses restoring, never shedding.

use super::{
    Inputs, PopReport, Round, Settings,
    damping::{FlapDamping, halved},
    headroom::{Headroom, relief},
    since::Since,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Slice {
    /// 0 means not shed.
    pub level: u8,
    pub reason: String,
    /// The amount moved, and when.
    moved: u64,
    moved_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

/// The slices of a PoP.
#[derive(Clone, Debug)]
pub(super) struct Shedding {
    pub slices: Vec<Slice>,
    hot: Since,
    calm: Since,
    last: Option<(Direction, u64)>,
    damping: FlapDamping,
}

impl Shedding {
    pub fn new(slices: usize) -> Self {
        Self {
            slices: vec![Slice::default(); slices],
            hot: Since::default(),
            calm: Since::default(),
            last: None,
            damping: FlapDamping::default(),
        }
    }

    pub fn levels(&self) -> Vec<u8> {
        self.slices.iter().map(|slice| slice.level).collect()
    }

    /// Tracks how long the load has been high or low. Call it in every round, even when another node decides.
    pub fn look(&mut self, turn: Round<'_>) {
        let Round { inputs, settings, now, .. } = turn;
        let load = inputs.pop.utilization_permille();
        let is_calm = load <= settings.load.low_permille || is_cooler_than_failovers(inputs, settings);
        self.hot.note(load >= settings.load.high_permille, now);
        self.calm.note(is_calm, now);
    }

    /// Sheds if needed and `may_move`, or restores if possible. Returns whether traffic moved away, and any reason for
    /// refusal.
    pub fn decide(
        &mut self,
        turn: Round<'_>,
        headroom: &mut Headroom<'_>,
        may_move: bool,
    ) -> (bool, Option<String>) {
        let Round { inputs, settings, now, .. } = turn;
        if inputs.pop.capacity == 0 || self.slices.is_empty() {
            return (false, None);
        }
        let rested = |ms: u64| self.last.is_none_or(|(_, at)| now.saturating_sub(at) >= ms);
        if self.hot.has_lasted(settings.load.shed_after_ms, now)
            && rested(settings.load.settle_ms)
            && may_move
        {
            return self.shed(turn, headroom);
        }
        let rest_ms = match self.last {
            Some((Direction::Down, _)) => settings.load.settle_ms.saturating_mul(2),
            _ => settings.load.restore_after_ms,
        };
        if self.calm.has_lasted(settings.load.restore_after_ms, now) && rested(rest_ms) {
            return (false, self.take_back(turn));
        }
        (false, None)
    }

    fn shed(&mut self, turn: Round<'_>, headroom: &mut Headroom<'_>) -> (bool, Option<String>) {
        let Round { settings, traffic, now, .. } = turn;
        let pop = turn.inputs.pop;
        let mut excess = pop.demand().saturating_sub(pop.part(settings.load.target_permille));
        let is_over = pop.utilization_permille() >= 1_000;
        let mut left: Vec<usize> = (0..self.slices.len())
            .filter(|at| traffic.demand[*at] > 0 && self.slices[*at].level < settings.top(*at))
            .collect();
        left.sort_by_key(|at| traffic.demand[*at]);
        let (wanted, mut chosen, mut refused) = (excess, Vec::new(), None);
        let mut staying = pop.demand();
        while excess > 0 && !left.is_empty() {
            // The greatest that fits in the excess, else the smallest that covers it.
            let within = left.partition_point(|at| traffic.demand[*at] <= excess);
            let at = left.remove(within.saturating_sub(1));
            let demand = traffic.demand[at];
            let stays = staying.saturating_sub(demand);
            if !is_over && stays < pop.part(settings.load.low_permille) {
                let prefix = traffic.prefix(at);
                refused =
                    Some(format!("not shed: {prefix} is more than the excess; more prefixes would be finer"));
                continue;
            }
            if let Err(why) = headroom.take(&[traffic.part(at)]) {
                refused = Some(format!("staged: more would be shed, but {why}"));
                continue;
            }
            chosen.push(at);
            (staying, excess) = (stays, excess.saturating_sub(demand));
        }
        // The last slice may make earlier choices unnecessary.
        let mut sum: u64 = chosen.iter().map(|at| traffic.demand[*at]).sum();
        chosen.sort_by_key(|at| traffic.demand[*at]);
        chosen.retain(|at| {
            let is_needless = sum - traffic.demand[*at] >= wanted;
            sum -= if is_needless { traffic.demand[*at] } else { 0 };
            !is_needless
        });
        if chosen.is_empty() && excess > 0 {
            chosen.extend(self.least_pressed(turn, headroom));
        }
        let (permille, what) = pop.pressure.tightest();
        for at in &chosen {
            let reason = format!("shed at {} % load ({what})", permille / 10);
            self.set(*at, self.slices[*at].level + 1, traffic.demand[*at], reason, now);
        }
        let has_moved = !chosen.is_empty();
        if has_moved {
            self.turn(Direction::Up, settings, now);
        } else if refused.is_none() && excess > 0 {
            refused = Some("the PoP is overloaded and has nothing left to shed".to_owned());
        }
        (has_moved, refused.filter(|_| excess > 0))
    }

    /// Returns the shed slice with the lowest level, if there is headroom for it.
    fn least_pressed(&self, turn: Round<'_>, headroom: &mut Headroom<'_>) -> Option<usize> {
        let Round { settings, traffic, now, .. } = turn;
        let pressed =
            (0..self.slices.len()).filter(|at| (1..settings.top(*at)).contains(&self.slices[*at].level));
        let at = pressed.min_by_key(|at| self.slices[*at].level)?;
        let (provider, _) = traffic.part(at);
        headroom.take(&[(provider, self.moved(at, settings, now))]).ok().map(|()| at)
    }

    /// Restores the smallest slice by one level if the PoP can carry it. Returns the blocker, if any.
    fn take_back(&mut self, turn: Round<'_>) -> Option<String> {
        let Round { inputs, settings, traffic, now } = turn;
        let pop = inputs.pop;
        let moved = |at: &usize| self.moved(*at, settings, now);
        let shed = (0..self.slices.len()).filter(|at| self.slices[*at].level > 0);
        let at = shed.min_by_key(|at| (moved(at), *at))?;
        let prefix = traffic.prefix(at);
        let after = pop.demand().saturating_add(moved(&at));
        let fits = after <= pop.part(settings.load.target_permille);
        if !fits && after > pop.part(coolest_failover(inputs).unwrap_or(0)) {
            return Some(format!(
                "{prefix} stays shed: {} of capacity {} would come back",
                moved(&at),
                pop.capacity
            ));
        }
        if self.damping.is_suppressed(&settings.damping, now) {
            return Some(format!("{prefix} stays shed for a while: the load changed too often"));
        }
        self.set(at, self.slices[at].level - 1, 0, self.slices[at].reason.clone(), now);
        self.turn(Direction::Down, settings, now);
        None
    }

    /// Takes over what another node of the PoP decided.
    pub fn adopt(&mut self, levels: &[u8], turn: Round<'_>, decider: &str) {
        let Round { settings, traffic, now, .. } = turn;
        for (at, level) in levels.iter().enumerate().take(self.slices.len()) {
            let (level, before) = ((*level).min(settings.top(at)), self.slices[at].level);
            if level != before {
                let demand = if level > before { traffic.demand[at] } else { 0 };
                self.set(at, level, demand, format!("shed, as {decider} decided"), now);
                self.turn(if level > before { Direction::Up } else { Direction::Down }, settings, now);
            }
        }
    }

    /// Sets a slice's level. The amount moved becomes the greater of `demand` and the previous amount.
    fn set(&mut self, at: usize, level: u8, demand: u64, reason: String, now: u64) {
        let slice = &mut self.slices[at];
        let before = if level > 1 || level < slice.level { slice.moved } else { 0 };
        let reason = if level == 0 { String::new() } else { reason };
        *slice = Slice { level, reason, moved: before.max(demand), moved_ms: now };
    }

    fn turn(&mut self, way: Direction, settings: &Settings, now: u64) {
        if self.last.is_some_and(|(last, _)| last != way) {
            self.damping.flap(&settings.damping, now);
        }
        self.last = Some((way, now));
    }

    fn moved(&self, at: usize, settings: &Settings, now: u64) -> u64 {
        let slice = &self.slices[at];
        halved(slice.moved, now.saturating_sub(slice.moved_ms), settings.load.shed_decay_half_life_ms)
    }
}

/// Whether all failover PoPs are overloaded and busier than this one, so that delaying a restore does not help.
fn is_cooler_than_failovers(inputs: &Inputs<'_>, settings: &Settings) -> bool {
    let load = inputs.pop.utilization_permille();
    coolest_failover(inputs)
        .is_some_and(|coolest| coolest >= settings.load.high_permille && load.saturating_add(100) <= coolest)
}

/// The load of the least loaded PoP that takes over from this one.
fn coolest_failover(inputs: &Inputs<'_>) -> Option<u64> {
    relief(inputs).map(PopReport::utilization_permille).min()
}
