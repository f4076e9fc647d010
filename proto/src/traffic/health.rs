//! Decides whether this node announces at all, by its health and whether a healthier announcer remains.

use super::{
    Fitness, Inputs, NodeId, NodeReport, PopName, PopReport, Round, Settings,
    damping::FlapDamping,
    drain::PROPAGATION_MS,
    headroom::relief,
    inputs::{permille, sums},
    since::Since,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The node has not been healthy since it started.
    #[default]
    Starting,
    Open,
    Closed,
}

/// A node's health-based announce state.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeHealth {
    state: State,
    pub reason: String,
    unhealthy: Since,
    healthy: Since,
    /// Since when it has been unhealthy while a healthier node announced.
    outranked: Since,
    /// Since when those that took over its traffic have been overloaded.
    strained: Since,
    /// When it last re-announced for that reason.
    needed_ms: Option<u64>,
    damping: FlapDamping,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NodeInputs<'a> {
    pub me: NodeId,
    pub pop: &'a PopName,
    /// The mesh and the PoP's decision are known.
    pub is_ready: bool,
}

impl NodeHealth {
    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// Announces or withdraws. `room` tells whether other PoPs could carry this one's load.
    pub fn step(
        &mut self,
        turn: Round<'_>,
        node_inputs: NodeInputs<'_>,
        room: impl FnOnce() -> Result<(), String>,
    ) {
        let Round { inputs, settings, now, .. } = turn;
        let NodeInputs { me, pop, is_ready } = node_inputs;
        let fitness = inputs.me.fitness;
        let is_healthy = fitness >= Fitness::Draining;
        let is_strained = self.state == State::Closed
            && fitness > Fitness::Failed
            && relief_permille(inputs).is_some_and(|load| load >= settings.load.high_permille);
        self.healthy.note(is_healthy, now);
        self.unhealthy.note(!is_healthy, now);
        self.outranked.note(!is_healthy && fitter(inputs, pop, fitness).is_ok(), now);
        self.strained.note(is_strained, now);
        let is_needed = self.strained.has_lasted(settings.load.shed_after_ms, now);
        match self.state {
            State::Starting if !is_ready => {
                "the mesh or the PoP's decision is not known yet".clone_into(&mut self.reason);
            }
            State::Starting if fitness == Fitness::Failed => {
                "it does not serve yet".clone_into(&mut self.reason)
            }
            State::Starting if !is_healthy && fitter(inputs, pop, fitness).is_ok() => {
                "it is starting and not healthy yet".clone_into(&mut self.reason);
            }
            State::Starting => self.open(String::new()),
            State::Open if is_healthy => self.reason.clear(),
            State::Open if !self.unhealthy.has_lasted(withdraw_after_ms(fitness, settings), now) => {}
            State::Open => {
                let health_problem = health_problem(fitness);
                let may_go = fitter(inputs, pop, fitness)
                    .map_err(str::to_owned)
                    .and_then(|who| self.is_left_behind(fitness, now).map(|()| who))
                    .and_then(|who| self.is_spared(fitness, settings, now).map(|()| who))
                    .and_then(|who| carried(inputs, me, room).map(|()| who));
                match may_go {
                    Ok(who) => {
                        self.state = State::Closed;
                        self.reason = format!("{health_problem}; {who}");
                        self.damping.flap(&settings.damping, now);
                    }
                    Err(why) => self.reason = format!("{health_problem}, but {why}"),
                }
            }
            State::Closed if is_needed => {
                self.needed_ms = Some(now);
                self.damping.flap(&settings.damping, now);
                self.open("the nodes that took over are overloaded".to_owned());
            }
            State::Closed if is_healthy => {
                if fitter(inputs, pop, Fitness::Degraded).is_err() {
                    self.open("no other node is healthy".to_owned());
                } else if self.damping.is_suppressed(&settings.damping, now) {
                    "it failed too often lately".clone_into(&mut self.reason);
                } else if self.healthy.has_lasted(settings.healthy_after_ms, now) {
                    self.open(String::new());
                }
            }
            State::Closed => {
                if let Err(why) = fitter(inputs, pop, fitness) {
                    self.open(format!("{}, but {why}", health_problem(fitness)));
                }
            }
        }
    }

    /// Nodes recover from a shared fault, such as a region without a leader, one after another. The later ones must not
    /// withdraw and earn a flap for it.
    fn is_left_behind(&self, fitness: Fitness, now: u64) -> Result<(), String> {
        let is_left_behind = fitness == Fitness::Failed || self.outranked.has_lasted(PROPAGATION_MS, now);
        if is_left_behind { Ok(()) } else { Err("the others have only just recovered".to_owned()) }
    }

    /// Whether a node that re-announced to relieve others may withdraw again. A delay and flap damping apply, unless it
    /// has failed.
    fn is_spared(&mut self, fitness: Fitness, settings: &Settings, now: u64) -> Result<(), String> {
        let Some(at) = self.needed_ms.filter(|_| fitness > Fitness::Failed) else { return Ok(()) };
        let has_rested = now.saturating_sub(at) >= settings.load.restore_after_ms;
        if !has_rested || self.damping.is_suppressed(&settings.damping, now) {
            return Err("it was needed lately".to_owned());
        }
        self.needed_ms = None;
        Ok(())
    }

    fn open(&mut self, reason: String) {
        (self.state, self.reason) = (State::Open, reason);
    }
}

/// How long a node is unhealthy before it withdraws. A degraded node also waits for peers to learn of it, so that nodes
/// relying on the same neighbours see each other.
fn withdraw_after_ms(fitness: Fitness, settings: &Settings) -> u64 {
    if fitness == Fitness::Failed {
        settings.fail_after_ms
    } else {
        settings.fail_after_ms.max(PROPAGATION_MS)
    }
}

/// Finds a healthier announcer, or fails if there is none.
///
/// A node withdraws only in favour of a strictly healthier announcer. If all views agree, a prefix is therefore never
/// withdrawn everywhere.
pub(super) fn fitter(
    inputs: &Inputs<'_>,
    pop: &PopName,
    than: Fitness,
) -> Result<&'static str, &'static str> {
    if inputs.nodes.values().any(|node| node.is_announced && node.fitness > than) {
        return Ok("other nodes of the PoP serve");
    }
    fitter_pop(inputs, pop, than)
}

/// Finds a healthier announcer among the other PoPs.
pub(super) fn fitter_pop(
    inputs: &Inputs<'_>,
    pop: &PopName,
    than: Fitness,
) -> Result<&'static str, &'static str> {
    let is_fitter = |other: &PopReport| other.is_announced && other.nodes > 0 && other.fitness > than;
    if inputs.pops.iter().any(|(name, other)| is_fitter(other) && name != pop) {
        return Ok("other PoPs serve");
    }
    Err("nobody fitter announces the prefix")
}

/// Whether this node's load fits the PoP's other nodes, if any is healthy, or else the other PoPs. A failed node's load
/// is lost anyway.
///
/// When nodes leave together, the lower id goes first. It may count on later ones, but they may not count on it.
pub(super) fn carried(
    inputs: &Inputs<'_>,
    me: NodeId,
    room: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    if inputs.me.fitness == Fitness::Failed {
        return Ok(());
    }
    if helpers(inputs).next().is_none() {
        return room();
    }
    let goes_later = |(id, node): &(&NodeId, &NodeReport)| {
        let serves = node.fitness == Fitness::Degraded || node.fitness == Fitness::Healthy;
        **id > me && node.is_announced && serves && !is_helper(node)
    };
    let later = inputs.nodes.iter().filter(goes_later).map(|(_, node)| node);
    let after = load_of(inputs.pop, helpers(inputs).chain(later));
    if after <= 1_000 {
        return Ok(());
    }
    Err(format!("the other nodes of the PoP would be at {} % load", after / 10))
}

/// The load of the nodes or PoPs that took over this node's traffic.
fn relief_permille(inputs: &Inputs<'_>) -> Option<u64> {
    let near = || inputs.nodes.values().filter(|node| node.is_announced && node.fitness > Fitness::Failed);
    if near().next().is_some() {
        return Some(load_of(inputs.pop, near()));
    }
    let (demand, capacity) = sums(relief(inputs));
    (capacity > 0).then(|| permille(demand, capacity))
}

/// The PoP's other nodes that are serving and staying.
fn helpers<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = &'a NodeReport> {
    inputs.nodes.values().filter(|node| is_helper(node))
}

fn is_helper(node: &NodeReport) -> bool {
    node.is_announced && node.fitness == Fitness::Healthy && !node.wants_drain
}

/// The load of these nodes, if they carried all that comes to the PoP.
fn load_of<'a>(pop: &PopReport, nodes: impl Iterator<Item = &'a NodeReport>) -> u64 {
    let capacity = nodes.map(|node| u128::from(node.capacity)).sum();
    permille(u128::from(pop.demand()), capacity)
}

fn health_problem(fitness: Fitness) -> &'static str {
    if fitness == Fitness::Failed { "it does not serve" } else { "it is degraded" }
}
