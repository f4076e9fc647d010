//! `Strict-Transport-Security` (RFC 6797).

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use starling_proto::FieldList;

use crate::{
    ServiceSettings,
    pipeline::Filter,
    types::{Request, Scheme},
};

struct Hsts(HeaderValue);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    Some(Box::new(Hsts(settings.hsts.clone()?)))
}

impl Filter for Hsts {
    fn response(&self, request: &Request, _: StatusCode, fields: &mut FieldList) {
        // It is never sent over cleartext (section 7.2).
        if request.scheme == Scheme::Https {
            fields.set("strict-transport-security", &self.0);
        }
    }
}
