//! The periods in which each fault condition held.

use std::collections::BTreeSet;

use crate::{
    chaos::history::{Event, Micros},
    faults::{DiskState, Fault, OriginState},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    OriginDead,
    OriginSlow,
    OriginFails,
    NodesDead,
    NodesPaused,
    NodesCut,
    LinksDegraded,
    ClockWrong,
    DiskBad,
    /// No other condition holds.
    None,
}

impl Condition {
    /// The name of each condition in scenario files.
    pub const ALL: [(Self, &'static str); 10] = [
        (Self::OriginDead, "the origin is dead"),
        (Self::OriginSlow, "the origin is slow"),
        (Self::OriginFails, "the origin fails"),
        (Self::NodesDead, "nodes are dead"),
        (Self::NodesPaused, "nodes are paused"),
        (Self::NodesCut, "nodes are cut off"),
        (Self::LinksDegraded, "links are degraded"),
        (Self::ClockWrong, "a clock is wrong"),
        (Self::DiskBad, "a disk is bad"),
        (Self::None, "all is healthy"),
    ];

    pub fn text(self) -> &'static str {
        Self::ALL.iter().find(|(condition, _)| *condition == self).map_or("", |(_, text)| text)
    }

    /// Returns whether the fault starts or ends this condition, and whether it does so per node.
    fn changed(self, fault: &Fault) -> Option<(bool, bool)> {
        use Fault as F;
        let (begins, by_node) = match (self, fault) {
            (Self::OriginDead, F::Origin(how)) => (*how == OriginState::Dead, false),
            (Self::OriginSlow, F::Origin(how)) => (matches!(how, OriginState::Slow(_)), false),
            (Self::OriginFails, F::Origin(how)) => (*how == OriginState::Errors, false),
            (Self::NodesDead, F::Kill(_) | F::Stop(_) | F::PowerCut(_) | F::OldDisk(_) | F::Retire(_)) => {
                (true, true)
            }
            (Self::NodesDead, F::Start(_) | F::Restart(_) | F::Upgrade(_) | F::Downgrade(_)) => (false, true),
            (Self::NodesPaused, F::Pause(_) | F::Freeze(_)) => (true, true),
            (Self::NodesPaused, F::Resume(_) | F::Thaw(_)) => (false, true),
            (Self::NodesCut, F::Cut { .. } | F::Flap { .. }) => (true, false),
            (Self::LinksDegraded, F::Link { .. }) => (true, false),
            (Self::NodesCut | Self::LinksDegraded, F::Heal) => (false, false),
            (Self::ClockWrong, F::Clock(_, offset_ms)) => (*offset_ms != 0, true),
            (Self::DiskBad, F::Disk(_, how)) => (*how != DiskState::Healthy, true),
            _ => return None,
        };
        Some((begins, by_node))
    }

    /// The periods from the end of an injection to the start of its repair.
    pub fn spans(self, events: &[Event]) -> Vec<(Micros, Micros)> {
        if self == Self::None {
            return healthy(events);
        }
        self.spans_of(events, false)
    }

    /// With `wide`, the periods include the injection and the repair.
    fn spans_of(self, events: &[Event], wide: bool) -> Vec<(Micros, Micros)> {
        let (mut spans, mut wrong, mut since) = (Vec::new(), BTreeSet::new(), 0);
        for event in events {
            match event {
                Event::Fault { at_us, done_us, fault, nodes, error: None } => {
                    let Some((begins, by_node)) = self.changed(fault) else { continue };
                    let about = if by_node { nodes.iter().map(String::as_str).collect() } else { vec!["*"] };
                    let was_healthy = wrong.is_empty();
                    for node in about {
                        if begins {
                            wrong.insert(node)
                        } else {
                            wrong.remove(node)
                        };
                    }
                    match (was_healthy, wrong.is_empty()) {
                        (true, false) => since = if wide { *at_us } else { *done_us },
                        (false, true) => spans.push((since, if wide { *done_us } else { *at_us })),
                        _ => {}
                    }
                }
                Event::Healed { at_us } if !wrong.is_empty() => {
                    spans.push((since, *at_us));
                    wrong.clear();
                }
                _ => {}
            }
        }
        if !wrong.is_empty() {
            spans.push((since, Micros::MAX));
        }
        spans
    }
}

/// The periods without any fault.
fn healthy(events: &[Event]) -> Vec<(Micros, Micros)> {
    let mut conditions: Vec<(Micros, Micros)> = Vec::new();
    for (condition, _) in Condition::ALL.iter().filter(|(condition, _)| *condition != Condition::None) {
        conditions.extend(condition.spans_of(events, true));
    }
    // A momentary fault, such as a restart, counts while it is being injected.
    conditions.extend(events.iter().filter_map(|event| match event {
        Event::Fault { at_us, done_us, .. } => Some((*at_us, *done_us)),
        _ => None,
    }));
    conditions.sort_unstable();
    let (mut spans, mut from) = (Vec::new(), 0);
    for (begun, ended) in conditions {
        if from < begun {
            spans.push((from, begun));
        }
        from = from.max(ended);
    }
    if from < Micros::MAX {
        spans.push((from, Micros::MAX));
    }
    spans
}
