//! `request_headers` and `response_headers`.

use std::sync::Arc;

use http::{HeaderMap, StatusCode, header};
use starling_proto::FieldList;

use crate::{HeaderEdit, ServiceSettings, pipeline::Filter, types::Request};

struct HeaderEdits(Arc<ServiceSettings>);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    let has_edits = !settings.request_headers.is_empty() || !settings.response_headers.is_empty();
    has_edits.then(|| Box::new(HeaderEdits(Arc::clone(settings))) as _)
}

impl Filter for HeaderEdits {
    fn origin_request(&self, fields: &mut FieldList, _: bool) {
        for edit in &self.0.request_headers {
            match edit {
                _ if !is_credential(edit) => apply(edit, fields),
                HeaderEdit::Set(name, _) | HeaderEdit::Remove(name) => fields.remove(name.as_str()),
                HeaderEdit::Add(..) => {}
            }
        }
    }

    fn credentials(&self, headers: &mut HeaderMap) {
        for edit in self.0.request_headers.iter().filter(|edit| is_credential(edit)) {
            match edit {
                HeaderEdit::Set(name, value) => drop(headers.insert(name, value.clone())),
                HeaderEdit::Add(name, value) => _ = headers.append(name, value.clone()),
                HeaderEdit::Remove(name) => drop(headers.remove(name)),
            }
        }
    }

    fn response(&self, _: &Request, _: StatusCode, fields: &mut FieldList) {
        self.0.response_headers.iter().for_each(|edit| apply(edit, fields));
    }
}

fn is_credential(edit: &HeaderEdit) -> bool {
    [header::AUTHORIZATION, header::COOKIE].contains(edit.name())
}

fn apply(edit: &HeaderEdit, fields: &mut FieldList) {
    match edit {
        HeaderEdit::Set(name, value) => fields.set(name.as_str(), value),
        HeaderEdit::Add(name, value) => fields.add(name.as_str(), value),
        HeaderEdit::Remove(name) => fields.remove(name.as_str()),
    }
}
