//! A service's edits of the request to the origin.

use http::header;
use starling_origin::redirects;
use starling_proto::{FieldList, cache::storing::SHARED_AUTHORIZATION};

use crate::{HeaderEdit, RoutedRequest, Service, devices, rules::Edit, sharing::Sharing};

impl Service {
    /// `Vary` selects by the result.
    pub fn edit_origin_request(&self, request: &RoutedRequest, fields: &mut FieldList, is_bypassed: bool) {
        // They apply to the requests of the function.
        if request.notes.renderer.is_some() {
            return;
        }
        if self.settings.device_classes && !is_bypassed {
            fields.set("user-agent", devices::class_of(fields.get("user-agent").unwrap_or_default()));
        }
        let mut values = request.notes.values.iter().map(Vec::as_slice);
        for edit in &self.settings.origin_edits {
            match &edit.edit {
                _ if !is_credential(edit) => {
                    edit.apply(fields, edit.expression.as_ref().map(|_| values.next().unwrap_or_default()))
                }
                HeaderEdit::Set(name, _) | HeaderEdit::Remove(name) => fields.remove(name.as_str()),
                HeaderEdit::Add(..) => {}
            }
        }
        if self.fetching.sharing.is_some()
            && !is_bypassed
            && let Some(value) = fields.take("authorization")
        {
            fields.set(SHARED_AUTHORIZATION, value);
        }
    }

    /// Adds what the cache must not see: shared credentials, and what to keep of a redirect.
    pub fn complete_origin_request(&self, headers: &mut FieldList, is_cacheable: bool) {
        if self.fetching.sharing.is_some()
            && let Some(value) = headers.take(SHARED_AUTHORIZATION)
        {
            headers.set(header::AUTHORIZATION, value);
        }
        let purpose = match self.fetching.sharing {
            Some(Sharing::Checked) if is_cacheable => redirects::CHECKED,
            Some(Sharing::Checked) if headers.has(redirects::KEEP) => redirects::CHECK,
            _ => "",
        };
        if self.settings.pool.follows_redirects() && !(purpose.is_empty() && self.fetching.kept.is_empty()) {
            let words = [&*self.fetching.kept, " ", purpose].concat();
            headers.set(redirects::KEEP, words.trim());
        }
        self.add_credentials(headers);
    }

    /// Adds the operator's credentials. The cache never sees them, so it cannot take them for a visitor's.
    fn add_credentials(&self, headers: &mut FieldList) {
        for edit in self.settings.origin_edits.iter().filter(|edit| is_credential(edit)) {
            match &edit.edit {
                HeaderEdit::Set(name, value) => headers.set(name, value),
                HeaderEdit::Add(name, value) => headers.add(name, value),
                HeaderEdit::Remove(name) => headers.remove(name),
            }
        }
    }
}

/// A computed value may come from the visitor, so it is never the operator's credential.
fn is_credential(edit: &Edit) -> bool {
    edit.expression.is_none() && [header::AUTHORIZATION, header::COOKIE].contains(edit.name())
}
