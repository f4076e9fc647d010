//! `maintenance`.

use std::sync::Arc;

use http::{HeaderValue, StatusCode, header};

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
        let mut answer =
            Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE, "the site is down for maintenance");
        answer.headers.insert(header::RETRY_AFTER, HeaderValue::from_static("60"));
        Some(Answer::now(answer))
    }
}
