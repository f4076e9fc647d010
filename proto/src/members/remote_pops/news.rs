//! What a node passes on of other PoPs, and what it takes from its delegates.

use std::{collections::BTreeSet, sync::Arc};

use super::{Change, Pop, RemotePops};
use crate::{
    NodeId, UnixMs,
    members::{NewsRequest, PopNews, PopSummary, ROSTER_MAX, RosterEntry, Settings, Status},
    traffic::PopName,
};

/// News from the delegates counts as the summaries of one more speaker, which has this id.
const RELAYED: NodeId = NodeId::from_bytes([0xff; 32]);

impl RemotePops {
    /// The reports that a request asks for. Second-hand lists are not passed on.
    pub(in crate::members) fn news(
        &self,
        request: &NewsRequest,
        settings: &Settings,
        now: UnixMs,
    ) -> Vec<PopNews> {
        let news = |(name, pop): (&PopName, &Pop)| {
            let (word, is_asked) = (pop.authority(settings)?, request.rosters.contains(name));
            let age_ms = now.saturating_sub(word.heard_ms);
            if pop.status != Status::Alive || (age_ms > request.within_ms && !is_asked) {
                return None;
            }
            let listed = is_asked.then(|| pop.listed(name)).into_iter().flatten().take(ROSTER_MAX);
            let roster = listed
                .map(|(_, listed)| RosterEntry { profile: listed.profile.clone(), status: listed.status });
            let (roster_hash, report) = (pop.roster_hash()?, word.report.clone());
            Some(PopNews { name: name.clone(), age_ms, report, roster_hash, roster: roster.collect() })
        };
        self.pops.iter().filter_map(news).collect()
    }

    /// Accepts the news of a PoP, whose report reached a delegate at `heard_ms`.
    pub(in crate::members) fn relayed(
        &mut self,
        summary: &Arc<PopSummary>,
        heard_ms: UnixMs,
        nodes_max: usize,
    ) -> Change {
        let name = PopName::new(&*summary.region, &*summary.pop);
        let change = self.summary(RELAYED, summary, nodes_max, heard_ms);
        if let Some(pop) = self.pops.get_mut(&name) {
            pop.relayed_ms = pop.relayed_ms.max(heard_ms);
        }
        change
    }

    /// Whether the nodes of a PoP are known as the news with this hash has them.
    pub(in crate::members) fn has_roster(&self, name: &PopName, hash: u64) -> bool {
        let relayed = self.pops.get(name).and_then(|pop| pop.speakers.get(&RELAYED)?.summary.as_ref());
        relayed.is_some_and(|summary| summary.roster_hash == hash)
    }

    /// The time of the latest report of a PoP that came through a delegate.
    pub(in crate::members) fn relayed_ms(&self, name: &PopName) -> UnixMs {
        self.pops.get(name).map_or(0, |pop| pop.relayed_ms)
    }

    /// That time for each PoP, and the time of its latest report by any way.
    pub(in crate::members) fn relayed_and_heard(&self) -> impl Iterator<Item = (UnixMs, UnixMs)> {
        self.pops.values().map(|pop| (pop.relayed_ms, pop.heard_ms))
    }
}

impl Pop {
    /// Identifies all that its speakers list. If they agree, it is their own hash.
    fn roster_hash(&self) -> Option<u64> {
        let rosters = self.speakers.values().filter_map(|word| word.summary.as_ref());
        BTreeSet::from_iter(rosters.map(|summary| summary.roster_hash)).into_iter().reduce(u64::wrapping_add)
    }
}
