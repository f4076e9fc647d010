//! The node's own URLs for `rum` and `steering`.

use std::sync::Arc;

use starling_rum::{Monitor, Probes, Site};

use crate::{
    Edge, ServiceSettings, Shared,
    pipeline::{Answer, Delivery, Filter},
    synthetic::Synthetic,
    types::Request,
};

struct Visitors(Arc<ServiceSettings>, Probes);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    let probes = settings.steering.as_ref().map(|steering| steering.probes());
    (settings.rum.is_some() || probes.is_some())
        .then(|| Box::new(Visitors(Arc::clone(settings), probes.unwrap_or_default())) as _)
}

impl Filter for Visitors {
    fn request(&self, shared: &Arc<Shared>, request: &Request) -> Option<Answer> {
        let ServiceSettings { name, hosts, rum, steering, .. } = &*self.0;
        request.target.starts_with("/.starling/").then_some(())?;
        let site = rum.as_ref().map(|settings| Site { name, hosts, settings, probes: &self.1 });
        let of_rum =
            site.and_then(|site| Some(("rum", shared.monitor.answer(&site, request, shared.clock.up_ms())?)));
        let of_steering = || Some(("steering", shared.steering.answer(name, steering.as_deref()?, request)?));
        let (reason, (head, body)) =
            of_rum.or_else(of_steering).map(|(reason, made)| (reason, made.into_parts()))?;
        let mut delivery =
            Delivery::from(Synthetic { body: Some(body), ..Synthetic::new(head.status, reason, "") });
        head.headers.iter().for_each(|(name, value)| delivery.fields.set(name, value));
        Some(Answer::now(delivery))
    }
}

impl Edge {
    pub fn monitor(&self) -> &Arc<Monitor> {
        &self.0.monitor
    }

    pub fn steering(&self) -> &starling_steering::Steering {
        &self.0.steering
    }
}
