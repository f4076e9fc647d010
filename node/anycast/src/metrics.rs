//! Metrics of routes and BGP sessions.

use super::{
    Routes,
    bgp::{Bgp, Phase},
};
use starling_base::metrics::{By, Collector, Scrape, expose};

impl Collector for Routes {
    fn collect(&self, out: &mut Scrape) {
        let Some(news) = self.now() else { return };
        let (adverts, pop) = (&news.decision.adverts, news.decision.pop_decision.as_ref());
        let announced = adverts.iter().filter(|advert| advert.attributes.is_some()).count();
        let level = pop.and_then(|pop| pop.levels.iter().copied().max()).unwrap_or(0);
        expose! { out;
            /// Anycast prefixes that this node has `announced` or `withdrawn`.
            gauge starling_route_prefixes = By("state", [("announced", announced), ("withdrawn", adverts.len() - announced)]);
            /// Highest load-shedding level of any prefix. At 0 the PoP sheds no traffic.
            gauge starling_route_level_max = u64::from(level);
            /// 1 while the node or its PoP is being drained.
            gauge starling_route_draining = news.decision.drain.is_on() || pop.is_some_and(|pop| pop.is_draining());
        }
    }
}

impl Collector for Bgp {
    fn collect(&self, out: &mut Scrape) {
        expose! { out;
            /// BGP sessions that are `up` or `down`.
            gauge starling_bgp_sessions = By("state", up_and_down(self.state().iter().map(|peer| peer.phase)));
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
