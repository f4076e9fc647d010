//! When a node may have missed a change. These are the exceptions of `docs/reference/guarantees.md`, judged by the [`Timeline`].
//!
//! | a node may lack a purge or a revocation if | until |
//! | --- | --- |
//! | it was *hindered* when that was made, or shortly before | it has been in touch with a node that has it for [`RECOVERY_US`] |
//! | it started afterwards, and was in touch with no node that has it | the same |
//! | it got an old or an empty disk | the same |
//!
//! A node is hindered while it is paused, has a sick disk or a bad link, or is partitioned: it has neither a path nor a detour to the
//! node that took the change or to its leader, or it is cut from most nodes. A firewall or one cut path hinders it only for [`NOTICE_US`].
//!
//! A stop, a hand-over, or a start among sound peers is no excuse.

use crate::chaos::history::Micros;

use super::{
    knowledge::Span,
    timeline::{Condition, Timeline},
};

/// The time in which a mesh notices a fault that nobody announces, finds a detour and elects a leader.
pub const NOTICE_US: Micros = 10_000_000;
/// The time in which nodes meet again after a repair, take each other for alive and catch up.
pub const RECOVERY_US: Micros = 15_000_000;
/// The others know a node this long after it has begun to listen.
const JOIN_US: Micros = 5_000_000;
/// A node that starts and reaches no peer serves what it last knew after this time (P4).
const START_ALONE_US: Micros = 10_000_000;

/// A purge, a revocation or a write that has succeeded.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    /// The node that took it.
    pub source: &'a str,
    /// From the first request to the response.
    pub span: Span,
    /// The nodes that its receipt lists.
    pub applied: &'a [String],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    /// The node is out of touch, and knows so once its leases have ended.
    OutOfTouch,
    /// A disk has gone back in time, which no node can know.
    LostDisk,
}

impl<'a> Timeline<'a> {
    /// Why a node may lack a change with a complete receipt while it answers a request.
    pub fn excuse(&self, node: &'a str, change: Change<'a>, request: Span) -> Option<Excuse> {
        let before = self.lead_up(change.span);
        let is_still_behind = |since_us: Micros| !self.has_recovered(node, change, since_us, request.from_us);

        // A node with an empty disk can take itself for a new mesh, and one with an old disk can give wrong receipts.
        let is_source_blind = self.blind_spans(change.source).any(|blind| blind.meets(before));
        if is_source_blind && is_still_behind(change.span.to_us) {
            return Some(Excuse::LostDisk);
        }
        let mut blind = self.blind_spans(node);
        if blind
            .any(|blind| blind.meets(Span { to_us: request.to_us, ..before }) && is_still_behind(blind.to_us))
        {
            return Some(Excuse::LostDisk);
        }

        let was_hindered = self.was_hindered(node, change.source, change.span);
        let is_excused = (was_hindered && is_still_behind(change.span.to_us))
            || self.lone_starts(node, change, request).any(is_still_behind);
        if !is_excused {
            return None;
        }
        // The change may have been lost with the disk of the node that took it.
        let is_lost =
            self.losses(change.source).iter().any(|at_us| (before.from_us..=request.to_us).contains(at_us));
        Some(if is_lost { Excuse::LostDisk } else { Excuse::OutOfTouch })
    }

    /// Whether a node may have missed the notice of a write that was due by `due_us`. The log then takes minutes to bring it.
    pub fn may_miss_notice(&self, node: &'a str, write: Change<'a>, due_us: Micros, request: Span) -> bool {
        let on_its_way = Span { to_us: due_us, ..write.span };
        let window = self.lead_up(on_its_way);
        let writer_fails = [Condition::Crashed, Condition::Paused, Condition::Stalled]
            .into_iter()
            .any(|condition| self.was(write.source, condition, on_its_way));
        // A purge would take as long: a new process has to find its peers, and one behind a firewall has to notice that.
        let is_firewalled = self.was(node, Condition::Firewalled, on_its_way);
        let join_us = if is_firewalled { NOTICE_US } else { JOIN_US };
        let joined_us = write.span.from_us.saturating_sub(join_us).max(window.from_us);
        // A node also forgets a notice when its process ends, or with its disk.
        let restarts = self.was(node, Condition::Away, Span { from_us: joined_us, to_us: request.to_us });
        // A notice enters a PoP through two relays, so it takes two unnoticed faults to stop it.
        let unnoticed =
            self.names.iter().filter(|other| self.fails_unnoticed(other, write.source, on_its_way));
        // A node behind a firewall pulls from a new process only when it has noticed that this one cannot call it either.
        let absence = if is_firewalled { Condition::Away } else { Condition::Crashed };
        let writer_returns = self.was(write.source, absence, Span { from_us: joined_us, ..on_its_way });
        restarts
            || writer_fails
            || writer_returns
            || self.blind_spans(write.source).any(|blind| blind.meets(window))
            || self.was_hindered(node, write.source, on_its_way)
            || unnoticed.count() >= 2
    }

    /// Whether the origin has failed for a node that was coming or going, which may then fall back on what it has stored.
    pub fn falls_back(&self, node: &'a str, request: Span) -> bool {
        // A node avoids an origin for a while after its failures.
        let lately = Span { from_us: request.from_us.saturating_sub(RECOVERY_US), ..request };
        self.origin_failures.iter().any(|failure| failure.meets(lately))
            && self.was(node, Condition::Away, lately)
    }

    /// The span, and the time before it in which a repaired fault can still have effects.
    fn lead_up(&self, span: Span) -> Span {
        let whole_us = self.whole_us.iter().copied().filter(|whole_us| *whole_us <= span.from_us).max();
        Span { from_us: span.from_us.saturating_sub(RECOVERY_US).max(whole_us.unwrap_or(0)), ..span }
    }

    /// Whether something kept a change from a node while it was on its way, or had done so shortly before.
    fn was_hindered(&self, node: &'a str, source: &'a str, on_its_way: Span) -> bool {
        let during = self.lead_up(on_its_way);
        let own = [Condition::Paused, Condition::Stalled, Condition::SickDisk, Condition::ChangesRelease];
        let has_bad_link = [node, source].into_iter().any(|end| self.was(end, Condition::BadLink, during));
        let unnoticed =
            Span { from_us: on_its_way.from_us.saturating_sub(NOTICE_US).max(during.from_us), ..during };
        // The leader or a relay may be any node on the side of the source.
        let loses_path = self.names.iter().any(|other| {
            self.loses_path(node, other, unnoticed) && self.is_connected(other, source, during.to_us)
        });
        own.into_iter().any(|condition| self.was(node, condition, during))
            || has_bad_link
            || loses_path
            || self.loses_path(source, node, unnoticed)
            || self.moments(during).any(|at_us| self.is_apart(node, source, at_us))
    }

    /// Whether the node is partitioned from the source, or from a node that may lead for it.
    fn is_apart(&self, node: &'a str, source: &'a str, at_us: Micros) -> bool {
        let may_lead = |other: &&&'a str| self.runs(other, at_us) && self.is_connected(other, source, at_us);
        let mut ends = self.names.iter().filter(may_lead).chain([&source]);
        ends.any(|end| !self.is_connected(node, end, at_us))
            || [node, source].into_iter().any(|end| self.is_cut_from_most(end, at_us))
    }

    /// The others take such a node for dead before they have tried every detour.
    fn is_cut_from_most(&self, node: &'a str, at_us: Micros) -> bool {
        let running = || self.names.iter().filter(|other| self.runs(other, at_us));
        2 * running().filter(|other| !self.has_path(node, other, at_us)).count() > running().count()
    }

    /// Whether a node has crashed, halted or been cut from the source too recently for the source to know.
    fn fails_unnoticed(&self, node: &'a str, source: &'a str, during: Span) -> bool {
        let lately = Span { from_us: during.from_us.saturating_sub(NOTICE_US), ..during };
        let silent = [Condition::Crashed, Condition::Paused, Condition::Stalled];
        let mut spans = silent.into_iter().flat_map(|condition| self.spans(node, condition));
        spans.any(|span| span.from_us >= lately.from_us && span.meets(during))
            || self.loses_path(node, source, lately)
    }

    /// From each loss of a node's disk until its next start.
    fn blind_spans(&self, node: &'a str) -> impl Iterator<Item = Span> {
        self.losses(node).iter().map(move |lost_us| {
            let start = self.starts(node).iter().find(|start| start.to_us >= *lost_us);
            Span { from_us: *lost_us, to_us: start.map_or(Micros::MAX, |start| start.to_us) }
        })
    }

    /// The moments at which the node was starting, and in touch with no node that has the change.
    fn lone_starts(&self, node: &'a str, change: Change<'a>, request: Span) -> impl Iterator<Item = Micros> {
        let catching_up = self.starts(node).iter().map(move |start| Span {
            from_us: start.from_us.max(change.span.to_us),
            to_us: start.to_us.saturating_add(START_ALONE_US).min(request.to_us),
        });
        let moments =
            catching_up.filter(|span| span.from_us <= span.to_us).flat_map(|span| self.moments(span));
        moments.filter(move |at_us| !self.reaches_holder(node, change, *at_us))
    }

    /// Whether the mesh was whole between the two times, or the node was in touch with a holder for [`RECOVERY_US`] on end.
    fn has_recovered(&self, node: &'a str, change: Change<'a>, since_us: Micros, until_us: Micros) -> bool {
        if since_us >= until_us {
            return false;
        }
        if self.whole_us.iter().any(|whole_us| (since_us + 1..=until_us).contains(whole_us)) {
            return self.is_held(change, until_us);
        }
        let mut in_touch_us = None;
        for at_us in self.moments(Span { from_us: since_us, to_us: until_us }).chain([until_us]) {
            if in_touch_us.is_some_and(|from_us| at_us - from_us >= RECOVERY_US) {
                return true;
            }
            let is_sound = self.runs(node, at_us) && !self.is(node, Condition::SickDisk, at_us);
            if is_sound && self.reaches_holder(node, change, at_us) {
                in_touch_us.get_or_insert(at_us);
            } else {
                in_touch_us = None;
            }
        }
        false
    }

    fn is_held(&self, change: Change<'a>, at_us: Micros) -> bool {
        self.names.iter().any(|node| self.holds(node, change, at_us))
    }

    fn reaches_holder(&self, node: &'a str, change: Change<'a>, at_us: Micros) -> bool {
        let is_sound = |end| !self.is(end, Condition::BadLink, at_us);
        // A node catches up by calling others.
        let is_reached = |other: &&'a str| {
            *other != node
                && !self.is(other, Condition::Firewalled, at_us)
                && self.has_path(node, other, at_us)
                && self.runs(other, at_us)
                && is_sound(other)
                && self.holds(other, change, at_us)
        };
        is_sound(node) && !self.is(node, Condition::Paused, at_us) && self.names.iter().any(is_reached)
    }

    /// Whether a node must have the change: the receipt has waited for it, and it has kept its disk.
    fn holds(&self, node: &'a str, change: Change<'a>, at_us: Micros) -> bool {
        let before = self.lead_up(change.span);
        let has_lost_disk =
            self.losses(node).iter().any(|lost_us| (before.from_us..=at_us).contains(lost_us));
        // A node with a sick disk applies changes only in memory.
        let has_forgotten = self.was(node, Condition::SickDisk, change.span)
            && self.was(node, Condition::Away, Span { to_us: at_us, ..change.span });
        if has_lost_disk || has_forgotten {
            return false;
        }
        node == change.source
            || change.applied.iter().any(|applied| applied == node)
            || !(self.was(node, Condition::Away, before)
                || self.was_hindered(node, change.source, change.span))
    }
}
