//! Metrics of routes and BGP sessions.

use super::{
    Routes,
    bgp::{Bgp, Phase},
    blackhole,
    rpki::{Report, Validity},
};
use starling_base::metrics::{By, Collector, Scrape, expose};

impl Collector for Routes {
    fn collect(&self, out: &mut Scrape) {
        let Some(news) = self.now() else { return };
        let (adverts, pop) = (&news.decision.adverts, news.decision.pop_decision.as_ref());
        let (blackholes, adverts): (Vec<_>, Vec<_>) =
            adverts.iter().partition(|advert| advert.reason.starts_with(blackhole::KIND));
        let announced = adverts.iter().filter(|advert| advert.attributes.is_some()).count();
        let count =
            |rpki: &Report, validity| rpki.prefixes.iter().filter(|one| one.validity == validity).count();
        let validities = |rpki| By("validity", Validity::ALL.map(|one| (one.as_str(), count(rpki, one))));
        let level = pop.and_then(|pop| pop.levels.iter().copied().max()).unwrap_or(0);
        expose! { out;
            /// Anycast prefixes that this node has `announced` or `withdrawn`.
            gauge starling_route_prefixes = By("state", [("announced", announced), ("withdrawn", adverts.len() - announced)]);
            /// Highest load-shedding level of any prefix. At 0 the PoP sheds no traffic.
            gauge starling_route_level_max = u64::from(level);
            /// 1 while the node or its PoP is being drained.
            gauge starling_route_draining = news.decision.drain.is_on() || pop.is_some_and(|pop| pop.is_draining());
            /// Blackhole routes that this node announces.
            gauge starling_route_blackholes = blackholes.len();
            /// Anycast prefixes that are `valid`, `invalid`, `not_found` or `unknown` in the RPKI.
            gauge starling_rpki_prefixes = news.rpki.as_ref().map(validities);
            /// 1 while the node has a session with an RPKI validator.
            gauge starling_rpki_validator_up = news.rpki.as_ref().map(|rpki| rpki.fault.is_none() && rpki.age_s.is_some());
        }
    }
}

impl Collector for Bgp {
    fn collect(&self, out: &mut Scrape) {
        expose! { out;
            /// BGP sessions that are `up` or `down`.
            gauge starling_bgp_sessions = By("state", up_and_down(self.state().iter().map(|peer| peer.phase)));
            /// Routes that are not announced because they exceed a router's `prefixes_max`.
            gauge starling_bgp_withheld_prefixes = self.state().iter().map(|peer| peer.withheld.len()).sum::<usize>();
        }
    }
}

fn up_and_down(phases: impl ExactSizeIterator<Item = Phase>) -> [(&'static str, usize); 2] {
    let (all, up) = (phases.len(), phases.filter(|phase| *phase == Phase::Established).count());
    [("up", up), ("down", all - up)]
}

#[test]
fn only_an_established_session_is_up() {
    let phases = [Phase::Established, Phase::Idle, Phase::OpenSent];
    assert_eq!(up_and_down(phases.into_iter()), [("up", 1), ("down", 2)]);
}
