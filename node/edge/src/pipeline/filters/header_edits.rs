//! `request_headers` and `response_headers`.

use std::sync::Arc;

use http::StatusCode;
use starling_proto::FieldList;

use crate::{HeaderEdit, ServiceSettings, pipeline::Filter, types::Request};

struct HeaderEdits(Arc<ServiceSettings>);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    let has_edits = !settings.request_headers.is_empty() || !settings.response_headers.is_empty();
    has_edits.then(|| Box::new(HeaderEdits(Arc::clone(settings))) as _)
}

impl Filter for HeaderEdits {
    fn origin_request(&self, fields: &mut FieldList) {
        apply(&self.0.request_headers, fields);
    }

    fn response(&self, _: &Request, _: StatusCode, fields: &mut FieldList) {
        apply(&self.0.response_headers, fields);
    }
}

fn apply(edits: &[HeaderEdit], fields: &mut FieldList) {
    for edit in edits {
        match edit {
            HeaderEdit::Set(name, value) => fields.set(name.as_str(), value),
            HeaderEdit::Add(name, value) => fields.add(name.as_str(), value),
            HeaderEdit::Remove(name) => fields.remove(name.as_str()),
        }
    }
}
