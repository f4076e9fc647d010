//! What of the routes and of DNS changes while the node runs.

use std::sync::Arc;

use parking_lot::Mutex;
use starling_proto::traffic::PopName;
use tokio::runtime::Handle;

use super::{leave::DrainTiming, ttl};
use crate::anycast::{self, Routes, bgp::Bgp, dns};

/// Takes over other settings; a cheap handle.
#[derive(Clone)]
pub struct Reloader {
    pub(super) routes: Option<Routes>,
    pub(super) bgp: Option<Bgp>,
    pub(super) names: Option<dns::Names>,
    pub(super) timing: Arc<Mutex<DrainTiming>>,
    pub(super) pop: PopName,
}

/// What waits for a restart, by section, in a form that shows a change. What only guards read is among it: they are
/// processes of their own.
pub fn fixed(
    anycast: Option<&anycast::Settings>,
    dns: Option<&dns::Settings>,
) -> [(&'static str, String); 5] {
    let announcers = anycast.map(|settings| (settings.bgp.is_some(), &settings.bird, &settings.exabgp));
    let dns = dns.map(|settings| dns::Settings { zones: Vec::new(), nsid: false, ..settings.clone() });
    [
        ("anycast", format!("{:?}", announcers.map(|(has_bgp, ..)| has_bgp))),
        ("anycast.bird", format!("{:?}", announcers.and_then(|(_, bird, _)| bird.as_ref()))),
        ("anycast.exabgp", format!("{:?}", announcers.and_then(|(.., exabgp)| exabgp.as_ref()))),
        ("anycast.ask", format!("{:?}", anycast.map(|settings| &settings.ask))),
        ("dns", format!("{dns:?}")),
    ]
}

impl Reloader {
    /// Takes over what it can; answers with what it could not. It waits, so it is to be called where that stops nobody,
    /// and in a runtime.
    pub fn run(&self, settings: Option<anycast::Settings>, dns: Option<&dns::Settings>) -> Vec<String> {
        let mut notes = Vec::new();
        if let (Some(names), Some(settings)) = (&self.names, dns)
            && let Err(error) = names.renew(settings)
        {
            notes.push(format!("the zones stay as they were: {error}"));
        }
        // Without either the driver has nothing to decide, which only a start changes.
        let Some(mut settings) = settings.or_else(|| self.names.is_some().then(Default::default)) else {
            return notes;
        };
        *self.timing.lock() = DrainTiming::new(&settings, &self.pop, ttl(dns));
        if let (Some(bgp), Some(speaker)) = (&self.bgp, &settings.bgp)
            && let Err(error) = bgp.renew(speaker)
        {
            notes.push(format!("the routers stay as they were: anycast.bgp: {error}"));
        }
        // It speaks until a restart, whether the file still has it or not.
        settings.bgp = self.bgp.as_ref().map(Bgp::settings);
        if let Some(routes) = &self.routes {
            // Who ends meanwhile needs no other settings.
            let _ = Handle::current().block_on(routes.renew(settings));
        }
        notes
    }
}
