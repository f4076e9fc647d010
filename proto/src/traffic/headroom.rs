//! Spare capacity at the failover PoPs.
//!
//! What a PoP sheds goes to its takers, each its part; a taker may be filled up to `failover_permille`. Several PoPs may
//! want the same room, and all compute from the same reports who gets it:
//!
//! | PoP | gets |
//! | --- | --- |
//! | withdrawn, with clients still moving | all it needs, first |
//! | overloaded (at any health), or already draining | a share proportional to its claim |
//! | degraded, or waiting to drain | the rest, in name order: its whole claim, or what is left for a drain |
//!
//! In this model, concurrent shedding never overfills a failover PoP, and if only one of two PoPs fits, one proceeds.
//! BGP ignores capacity, so nothing is shed if any failover PoP lacks room for its share.

use std::collections::BTreeMap;

use super::{
    FailoverTarget, Fitness, Inputs, PopName, PopReport, inputs::FAILOVER_POPS_MAX, settings::LoadSettings,
};

/// The headroom at one PoP's failover PoPs. [`Headroom::take`] consumes it.
#[derive(Clone, Debug, Default)]
pub(super) struct Headroom<'a> {
    failover_pops: Vec<&'a FailoverTarget>,
    free: BTreeMap<&'a PopName, u64>,
    /// DNS sends clients to another CDN if there is no failover PoP.
    has_fallback: bool,
}

/// A part of a PoP's traffic: the provider and the amount.
pub(super) type Part<'a> = (Option<&'a str>, u64);

/// The traffic that a PoP wants to move, computed from its report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    None,
    /// Its routes are gone.
    Gone(u64),
    /// Takes as much as is available.
    Some(u64),
    /// Waits its turn, then takes as much as is available.
    Queued(u64),
    /// Waits its turn, then takes all or nothing.
    Whole(u64),
}

impl Claim {
    pub fn of(report: &PopReport, settings: &LoadSettings) -> Self {
        let demand = report.demand();
        match report.fitness {
            _ if report.nodes == 0 || demand == 0 => Self::None,
            Fitness::Failed => Self::Gone(demand),
            Fitness::Degraded | Fitness::Draining if !report.is_announced => Self::Gone(demand),
            Fitness::Draining => Self::Some(demand),
            _ if report.wants_drain => Self::Queued(demand),
            _ if report.utilization_permille() >= settings.high_permille => {
                Self::Some(demand.saturating_sub(report.part(settings.target_permille)))
            }
            Fitness::Degraded => Self::Whole(demand),
            Fitness::Healthy => Self::None,
        }
    }

    /// Whether it waits for its turn: nothing of it is shed slice by slice meanwhile.
    pub fn is_queued(self) -> bool {
        matches!(self, Self::Queued(_) | Self::Whole(_))
    }
}

impl<'a> Headroom<'a> {
    /// Computes the headroom for the PoP `me` and its claim.
    pub fn new(
        me: &PopName,
        own: &'a PopReport,
        claim: Claim,
        pops: &'a BTreeMap<PopName, PopReport>,
        settings: &LoadSettings,
    ) -> Self {
        let report_of = |name: &PopName| if name == me { Some(own) } else { pops.get(name) };
        let takes = |name: &PopName| {
            let is_leaving = name == me && claim.is_queued();
            !is_leaving && report_of(name).is_some_and(takes)
        };
        let failover_pops = living(own, me, takes);
        let others = pops.iter().filter(|(name, _)| *name != me);
        let others = others.map(|(name, report)| (name, report, Claim::of(report, settings)));
        let others = others.filter(|(.., claim)| *claim != Claim::None);
        let others: Vec<_> =
            others.map(|(name, report, claim)| (name, living(report, name, takes), claim)).collect();
        let mut free: BTreeMap<&PopName, u64> = BTreeMap::new();
        for failover in
            failover_pops.iter().chain(others.iter().flat_map(|(_, failover_pops, _)| failover_pops))
        {
            let Some(report) = report_of(&failover.pop) else { continue };
            let headroom = report.part(settings.failover_permille).saturating_sub(report.demand());
            free.insert(&failover.pop, headroom);
        }
        let mut sums: BTreeMap<&PopName, u64> = BTreeMap::new();
        for (_, failover_pops, claim) in &others {
            match claim {
                Claim::Gone(amount) => reserve(&mut free, &parts_of(failover_pops, *amount)),
                Claim::Some(amount) => {
                    parts_of(failover_pops, *amount).into_iter().for_each(|(failover, part)| {
                        let sum = sums.entry(failover).or_default();
                        *sum = sum.saturating_add(part);
                    })
                }
                _ => {}
            }
        }
        if let Claim::Some(amount) = claim {
            for (failover, mine) in parts_of(&failover_pops, amount) {
                let (sum, mine) = (sums.get(failover).copied().unwrap_or(0), u128::from(mine));
                if let Some(free) = free.get_mut(failover)
                    && sum > 0
                {
                    *free = (u128::from(*free) * mine / (mine + u128::from(sum))) as u64;
                }
            }
            return Self { failover_pops, free, has_fallback: false };
        }
        reserve(&mut free, &sums);
        for (name, failover_pops, theirs) in others.iter().filter(|(.., claim)| claim.is_queued()) {
            let is_later = claim.is_queued() && *name > me;
            let (Claim::Queued(amount) | Claim::Whole(amount)) = theirs else { continue };
            let parts = parts_of(failover_pops, *amount);
            let fits = !parts.is_empty()
                && parts.iter().all(|(failover, part)| free.get(failover).is_some_and(|free| free >= part));
            if !is_later && (fits || matches!(theirs, Claim::Queued(_))) {
                reserve(&mut free, &parts);
            }
        }
        Self { failover_pops, free, has_fallback: false }
    }

    /// Allows a fallback CDN of unknown capacity, used when no failover PoP is left.
    pub fn or_fallback(self, has_fallback: bool) -> Self {
        Self { has_fallback, ..self }
    }

    /// Reserves all of these parts, or none. The error names the PoP without room.
    pub fn take(&mut self, parts: &[Part<'_>]) -> Result<(), String> {
        let mut free = self.free.clone();
        for (provider, amount) in parts.iter().filter(|(_, amount)| *amount > 0) {
            let own =
                |failover: &&&FailoverTarget| provider.is_some() && failover.provider.as_deref() == *provider;
            let mut failover_pops: Vec<&&FailoverTarget> = self.failover_pops.iter().filter(own).collect();
            if failover_pops.is_empty() {
                failover_pops =
                    self.failover_pops.iter().filter(|failover| failover.provider.is_none()).collect();
            }
            let all: u64 = failover_pops.iter().map(|failover| u64::from(failover.share)).sum();
            if all == 0 && self.has_fallback {
                continue;
            }
            if all == 0 {
                return Err("no neighbour is known that could take over".to_owned());
            }
            for failover in failover_pops {
                let wanted = u128::from(*amount) * u128::from(failover.share);
                let wanted = wanted.div_ceil(u128::from(all)) as u64;
                let left = free.entry(&failover.pop).or_default();
                if wanted > *left {
                    return Err(format!("{} has room for {left} of {wanted}", failover.pop));
                }
                *left -= wanted;
            }
        }
        self.free = free;
        Ok(())
    }

    /// Reserves as much as fits, for traffic that is already moving.
    pub fn reserve(&mut self, parts: &[Part<'_>]) {
        for part in parts {
            if self.take(std::slice::from_ref(part)).is_err() {
                self.free.values_mut().for_each(|free| *free = 0);
            }
        }
    }
}

/// Whether a PoP can accept other PoPs' clients.
pub(super) fn takes(report: &PopReport) -> bool {
    report.fitness == Fitness::Healthy && !report.wants_drain && report.is_announced && report.nodes > 0
}

/// This PoP's available failover PoPs.
pub(super) fn relief<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = &'a PopReport> {
    let (failover_pops, pops) = (&inputs.pop.failover_pops, inputs.pops);
    failover_pops.iter().filter_map(|failover| pops.get(&failover.pop)).filter(|report| takes(report))
}

/// A PoP's live failover PoPs, in canonical order.
fn living<'a>(
    of: &'a PopReport,
    name: &PopName,
    takes: impl Fn(&PopName) -> bool,
) -> Vec<&'a FailoverTarget> {
    let is_there =
        |failover: &&FailoverTarget| failover.share > 0 && failover.pop != *name && takes(&failover.pop);
    let mut failover_pops: Vec<&FailoverTarget> = of.failover_pops.iter().filter(is_there).collect();
    failover_pops.sort_unstable_by_key(|failover| (u32::MAX - failover.share, *failover));
    failover_pops.dedup();
    failover_pops.truncate(FAILOVER_POPS_MAX);
    failover_pops
}

/// Splits an amount among the failover PoPs.
fn parts_of<'a>(failover_pops: &[&'a FailoverTarget], amount: u64) -> BTreeMap<&'a PopName, u64> {
    let all: u64 = failover_pops.iter().map(|failover| u64::from(failover.share)).sum();
    let mut shares: BTreeMap<&PopName, u64> = BTreeMap::new();
    failover_pops
        .iter()
        .for_each(|failover| *shares.entry(&failover.pop).or_default() += u64::from(failover.share));
    let part = |share: u64| (u128::from(amount) * u128::from(share)).div_ceil(u128::from(all.max(1))) as u64;
    shares.into_iter().map(|(failover, share)| (failover, part(share))).collect()
}

fn reserve<'a>(free: &mut BTreeMap<&'a PopName, u64>, parts: &BTreeMap<&'a PopName, u64>) {
    for (failover, part) in parts {
        if let Some(free) = free.get_mut(failover) {
            *free = free.saturating_sub(*part);
        }
    }
}
