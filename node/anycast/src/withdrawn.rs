//! Leaves the nodes that fail the check by real requests out of DNS.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};
use starling_proto::traffic::{Fitness, Inputs, PopName, PopWeight, Weights};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Withdrawn {
    pub addresses: BTreeSet<IpAddr>,
    /// The PoPs whose nodes all fail. Their addresses may be those of a load balancer.
    pub pops: BTreeSet<PopName>,
}

impl Withdrawn {
    /// Weighs the PoPs without what is withdrawn, unless nothing would be left. `own` is this node's PoP.
    pub(crate) fn weigh(
        &self,
        own: &PopName,
        inputs: &Inputs<'_>,
        mut weigh: impl FnMut(&Inputs<'_>) -> Weights,
    ) -> Weights {
        if *self == Self::default() {
            return weigh(inputs);
        }
        let (mut pop, mut pops) = (inputs.pop.clone(), inputs.pops.clone());
        for (_, report) in
            pops.iter_mut().chain([(own, &mut pop)]).filter(|(name, _)| self.pops.contains(name))
        {
            report.fitness = Fitness::Failed;
        }
        let mut weights = weigh(&Inputs { pop: &pop, pops: &pops, ..*inputs });
        for pop in &mut weights.pops {
            let was_usable = pop.is_usable();
            pop.ipv4.retain(|address| !self.addresses.contains(&IpAddr::V4(*address)));
            pop.ipv6.retain(|address| !self.addresses.contains(&IpAddr::V6(*address)));
            if self.pops.contains(&pop.name) || (was_usable && !pop.is_usable()) {
                pop.is_healthy = false;
                "its nodes fail requests that others serve".clone_into(&mut pop.reason);
            }
        }
        if weights.pops.iter().any(PopWeight::is_usable) { weights } else { weigh(inputs) }
    }
}
