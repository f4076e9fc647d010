//! The actions that change the request which later rules see: signatures, filters and rewrites.

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use starling_proto::cache::key::split_query;
use starling_rules::{
    facts::{self, Fact, Facts},
    language::wildcard::Wildcard,
    template::Template,
};

use super::{
    Rule,
    names::Name,
    pass::{Match, Pass, Role},
    query,
    readings::{ANY_PATH, Paths, has_dot_segments},
};
use crate::{Caller, RoutedRequest, content::recipe, synthetic::Synthetic, types::Request};

impl Pass<'_> {
    /// Returns whether the path was rewritten.
    #[inline(never)]
    pub(super) fn edit(&mut self, found: Match<'_>, request: &mut RoutedRequest, role: Role<'_>) -> bool {
        let (position, rule) = (found.position, &*found.compiled.rule);
        // The guards of a function's request judge a copy with its visitor's cookies.
        let has_own_cookies = !(role.guards && self.cx.caller.is_function());
        if let Some(signatures) =
            rule.signed.as_ref().filter(|_| role.shapes || found.guards || found.separates)
        {
            let is_known = self.decision.signed.contains(&position);
            let is_checked = found.guards
                && self.cx.caller != Caller::Replay
                && !self.decision.verified.contains(&position);
            let verified =
                if is_checked { self.verify_signature(position, signatures, request) } else { Ok(()) };
            if !is_known {
                self.decision.signed.push(position);
            }
            self.remove_signature(position, request, has_own_cookies);
            if let Err(why) = verified {
                self.answer(
                    position,
                    Synthetic::new(StatusCode::FORBIDDEN, why.as_str(), "this URL needs a valid signature"),
                );
                return false;
            }
        }
        if !found.is_usual {
            return false;
        }
        if rule.filters_cookies() {
            if has_own_cookies {
                self.decision.note_cookies(request);
            }
            facts::retain_cookies(&mut request.fields, |name| {
                passes(name, &rule.keep_cookies, &rule.drop_cookies)
                    && !(rule.drop_harmless_cookies && self.service.can_drop_cookie(name))
            });
        }
        if rule.keep_query.is_some() || rule.drop_query.is_some() {
            self.edit_targets(request, |target| rule.filter_query(target));
        }
        let Some(template) = rule.rewrite.as_ref().filter(|_| role.shapes) else { return false };
        self.rewrite(found, template, request).map_err(|refusal| self.answer(position, *refusal)).is_ok()
    }

    pub(super) fn remove_signature(
        &mut self,
        position: u32,
        request: &mut RoutedRequest,
        has_own_cookies: bool,
    ) {
        let Some(signatures) = &self.service.rules.get(position).rule.signed else { return };
        if has_own_cookies {
            self.decision.note_cookies(request);
        }
        self.edit_targets(request, |target| signatures.strip(target));
        signatures.remove(request);
    }

    pub(super) fn edit_targets(
        &mut self,
        request: &mut RoutedRequest,
        edit: impl Fn(&str) -> Option<String>,
    ) {
        if let Some(target) = edit(&request.target) {
            let former = std::mem::replace(&mut request.target, target);
            self.decision.target.get_or_insert(former);
        }
        if let Some(target) = request.notes.target.as_deref().and_then(edit) {
            request.notes.target = Some(target);
        }
    }

    fn rewrite(
        &mut self,
        found: Match<'_>,
        template: &Template,
        request: &mut RoutedRequest,
    ) -> Result<(), Box<Synthetic>> {
        let paths = Paths::of(request.origin_target());
        let facts = paths.facts(request, &self.scene);
        let rendered = template.render_for_origin(&facts);
        let (path, query) = split_query(&rendered);
        let query = query.or(facts.query).filter(|query| !query.is_empty());
        let slash = if path.starts_with('/') { "" } else { "/" };
        let mut target =
            [slash, path, if query.is_some() { "?" } else { "" }, query.unwrap_or_default()].concat();
        if has_dot_segments(&target) {
            return Err(Box::new(Synthetic::of_dot_segments()));
        }
        if self.service.settings.images.is_some() {
            recipe::apply_to_rewritten(self.service, request, &mut target)?;
        }
        if found.compiled.rule.every_name && self.service.judges_names(self.cx.protection) {
            // Such a rewrite moves a whole site into a folder. No visitor gets the same file by asking for its result.
            let keeps_exceptions = split_query(&target).0.ends_with(split_query(request.origin_target()).0)
                && template.expression.uses().fields.iter().all(|fact| {
                    fact.is_keyed() || matches!(fact, Fact::RawPath | Fact::RawUri | Fact::Country)
                })
                && self.scene.matches(&found.compiled.when, request, ANY_PATH) != 0;
            let name = |target, refused_from| Name { keeps_exceptions, ..Name::new(target, refused_from) };
            let names = &mut self.decision.names;
            if request.notes.target.is_none() {
                names.push(name(self.decision.target.as_ref().unwrap_or(&request.target), 0));
            }
            names.push(name(&target, found.position + 1));
        }
        // The rules between two rewrites have read a path that only some visitors had, and that the new target may not show.
        let earlier = self.matched.iter().filter(|position| **position < found.position);
        if let Some(former) = request.notes.target.replace(target)
            && earlier
                .map(|position| self.service.rules.get(*position))
                .any(|one| one.rule.rewrite.is_some() && (one.is_conditional || one.depends))
        {
            request.notes.named_parts.push(format!("via={}", split_query(&former).0).into());
        }
        Ok(())
    }
}

impl Rule {
    pub(super) fn filters_cookies(&self) -> bool {
        self.keep_cookies.is_some() || self.drop_cookies.is_some() || self.drop_harmless_cookies
    }

    /// Whether the URL of an object may lack parameters that its request had.
    pub(crate) fn edits_query(&self) -> bool {
        self.signed.is_some()
            || self.keep_query.is_some()
            || self.drop_query.is_some()
            || self.key_rules.is_some()
    }

    /// The target without those parameters.
    pub(crate) fn without_parameters(&self, target: &str) -> String {
        let unsigned = self.signed.as_ref().and_then(|signatures| signatures.strip(target));
        let filtered = self.filter_query(unsigned.as_deref().unwrap_or(target)).or(unsigned);
        query::retain(filtered.as_deref().unwrap_or(target), |parameter| !self.ignores(parameter))
    }

    pub(super) fn hash_of_dropped_cookies(&self, request: &Request) -> String {
        let mut hash = blake3::Hasher::new();
        // Only the service knows all harmless cookies, so each cookie counts as one.
        let may_be_dropped =
            |name: &[u8]| self.drop_harmless_cookies || !passes(name, &self.keep_cookies, &self.drop_cookies);
        for (name, value) in facts::cookies(&request.fields).filter(|(name, _)| may_be_dropped(name)) {
            hash.update(name).update(b"=").update(value).update(b";");
        }
        hash.finalize().to_hex()[..32].to_owned()
    }

    fn filter_query(&self, target: &str) -> Option<String> {
        facts::retain_arguments(target, |name| passes(name, &self.keep_query, &self.drop_query))
    }

    /// The response of `respond`, `redirect` or `redirect_list`.
    #[inline]
    pub fn answer(&self, facts: &Facts<'_>) -> Option<Synthetic> {
        if let Some(template) = &self.redirect {
            return Some(Synthetic::redirect(self.redirect_status, &template.render(facts)));
        }
        if let Some(list) = &self.redirect_list {
            let (status, location) = facts.redirect(list)?;
            return Some(Synthetic::redirect(super::settings::status(status), &location));
        }
        let status = self.respond?;
        let mut answer = Synthetic::new(status, "rule", status.canonical_reason().unwrap_or("Refused"));
        let body = self.body.as_deref().or((!self.refuses()).then_some(""));
        answer.body = body.map(|body| Bytes::copy_from_slice(body.as_bytes()));
        if body.is_some_and(|body| !body.is_empty()) {
            answer
                .headers
                .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        }
        Some(answer)
    }
}

fn passes(name: &[u8], keep: &Option<Vec<Wildcard>>, drop: &Option<Vec<Wildcard>>) -> bool {
    let is_among = |names: &Vec<Wildcard>| names.iter().any(|pattern| pattern.matches(name));
    keep.as_ref().is_none_or(is_among) && !drop.as_ref().is_some_and(is_among)
}
