//! A route's `redirect`.

use std::sync::Arc;

use crate::{
    Redirect, ServiceSettings, Shared,
    pipeline::{Answer, Filter},
    types::Request,
};

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    Some(Box::new(settings.redirect.clone()?))
}

impl Filter for Redirect {
    fn request(&self, _: &Arc<Shared>, request: &Request) -> Option<Answer> {
        Some(Answer::now(self.respond(request)))
    }
}
