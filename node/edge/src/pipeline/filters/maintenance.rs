//! `maintenance`.

use std::sync::Arc;

use http::StatusCode;

use crate::{
    ServiceSettings, Shared,
    pipeline::{Answer, Filter},
    synthetic::Synthetic,
    types::Request,
};

pub(in crate::pipeline) const MAINTENANCE: &str = "maintenance";

struct Maintenance(Arc<ServiceSettings>);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    settings.maintenance.then(|| Box::new(Maintenance(Arc::clone(settings))) as _)
}

impl Filter for Maintenance {
    fn request(&self, _: &Arc<Shared>, request: &Request) -> Option<Answer> {
        let client = request.peer.ip().to_canonical();
        if self.0.maintenance_allow.iter().any(|network| network.contains(&client)) {
            return None;
        }
        let text = "the site is down for maintenance";
        Some(Answer::now(Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE, text).retry_after(60)))
    }
}
