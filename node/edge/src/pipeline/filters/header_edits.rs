//! The edits that a request's rules make to the request to the origin.

use std::sync::Arc;

use http::{HeaderMap, header};
use starling_proto::FieldList;

use crate::{HeaderEdit, ServiceSettings, pipeline::Filter, rules::Edit, rules::VALUE, types::Request};

struct HeaderEdits(Arc<ServiceSettings>);

pub(in crate::pipeline) fn compile(settings: &Arc<ServiceSettings>) -> Option<Box<dyn Filter>> {
    (!settings.origin_edits.is_empty()).then(|| Box::new(HeaderEdits(Arc::clone(settings))) as _)
}

impl Filter for HeaderEdits {
    fn origin_request(&self, request: &Request, fields: &mut FieldList, _: bool) {
        // The client's node has computed them, in this order.
        let mut values = request.fields.all(VALUE);
        for edit in &self.0.origin_edits {
            match &edit.edit {
                _ if !is_credential(edit) => {
                    edit.apply(fields, edit.expression.as_ref().map(|_| values.next().unwrap_or_default()))
                }
                HeaderEdit::Set(name, _) | HeaderEdit::Remove(name) => fields.remove(name.as_str()),
                HeaderEdit::Add(..) => {}
            }
        }
    }

    fn credentials(&self, headers: &mut HeaderMap) {
        for edit in self.0.origin_edits.iter().filter(|edit| is_credential(edit)) {
            match &edit.edit {
                HeaderEdit::Set(name, value) => drop(headers.insert(name, value.clone())),
                HeaderEdit::Add(name, value) => _ = headers.append(name, value.clone()),
                HeaderEdit::Remove(name) => drop(headers.remove(name)),
            }
        }
    }
}

/// A computed value may come from the visitor, so it is never the operator's credential.
fn is_credential(edit: &Edit) -> bool {
    edit.expression.is_none() && [header::AUTHORIZATION, header::COOKIE].contains(edit.name())
}
