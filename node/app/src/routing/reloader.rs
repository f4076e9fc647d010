//! Reloads the settings of routes and DNS.

use std::sync::Arc;

use parking_lot::Mutex;
use starling_proto::traffic::PopName;
use tokio::runtime::Handle;

use super::{leave::DrainTiming, ttl};
use crate::anycast::{self, Routes, bgp::Bgp, dns};

/// A cheap handle that applies new settings.
#[derive(Clone)]
pub struct Reloader {
    pub(super) routes: Option<Routes>,
    pub(super) bgp: Option<Bgp>,
    pub(super) names: Option<dns::Names>,
    pub(super) zones: super::Zones,
    pub(super) timing: Arc<Mutex<DrainTiming>>,
    pub(super) pop: PopName,
}

/// The settings that need a restart, by section, in a comparable form. They include those of sidecars, which are
/// separate processes.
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
    /// Applies the reloadable settings, and returns the rest. Call it on a blocking thread of the runtime.
    pub fn run(&self, settings: Option<anycast::Settings>, dns: Option<&dns::Settings>) -> Vec<String> {
        let mut notes = Vec::new();
        if let (Some(names), Some(settings)) = (&self.names, dns)
            && let Err(error) = names.renew(settings).map(|()| self.zones.set(settings))
        {
            notes.push(format!("the zones stay as they were: {error}"));
        }
        // Without either, the driver has no work, and only a restart changes that.
        let Some(mut settings) = settings.or_else(|| self.names.is_some().then(Default::default)) else {
            return notes;
        };
        *self.timing.lock() = DrainTiming::new(&settings, &self.pop, ttl(dns));
        if let (Some(bgp), Some(speaker)) = (&self.bgp, &settings.bgp)
            && let Err(error) = bgp.renew(speaker)
        {
            notes.push(format!("the routers stay as they were: anycast.bgp: {error}"));
        }
        // The BGP speaker runs until a restart, even if the file no longer has it.
        settings.bgp = self.bgp.as_ref().map(Bgp::settings);
        if let Some(routes) = &self.routes {
            // A stopped driver needs no settings.
            let _ = Handle::current().block_on(routes.renew(settings));
        }
        notes
    }
}
