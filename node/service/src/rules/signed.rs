//! What the signature of a request covers.

use starling_rules::{
    facts::{self, Fact, Pairs},
    language::wildcard::Wildcard,
    signature::{Invalid, Signatures},
};

use super::{Rules, Source, pass::Pass};
use crate::{RoutedRequest, types::Request};

impl Rules {
    /// The query parameters that the preset drops from every request.
    fn dropped_by_preset(&self) -> Vec<&Wildcard> {
        let of_preset = self.own.rules.iter().filter(|compiled| compiled.source == Source::Preset);
        of_preset
            .take_while(|compiled| !compiled.is_last)
            .filter(|compiled| !compiled.log_only && compiled.when.text() == "true")
            .flat_map(|compiled| compiled.rule.drop_query.iter().flatten())
            .collect()
    }
}

impl Pass<'_> {
    /// Checks the signature that the rule at `position` asks for.
    pub(super) fn verify_signature(
        &mut self,
        position: u32,
        signatures: &Signatures,
        request: &mut RoutedRequest,
    ) -> Result<(), Invalid> {
        let mut verified = self.verify_target(position, signatures, request, &request.target);

        // A player adds `CMCD` after the URL was signed. The request loses such parameters here instead of at the preset's rule,
        // so it goes on as exactly the URL that was signed.
        if matches!(verified, Err(Invalid::Wrong | Invalid::Scope)) && !self.has_used_query(position) {
            let dropped = self.service.rules.dropped_by_preset();
            let without_dropped = |target: &str| {
                facts::retain_arguments(target, |name| !dropped.iter().any(|pattern| pattern.matches(name)))
            };
            if let Some(target) = without_dropped(&request.target) {
                verified = self.verify_target(position, signatures, request, &target);
                self.edit_targets(request, without_dropped);
            }
        }
        self.decision.verified.push(position);
        verified
    }

    fn verify_target(
        &mut self,
        position: u32,
        signatures: &Signatures,
        request: &Request,
        target: &str,
    ) -> Result<(), Invalid> {
        let now_s = self.scene.now / 1_000;
        // An earlier rule may have removed the same token.
        let carrier = if self.decision.signed.is_empty() { request } else { &self.decision.arrived(request) };
        // A token in the URL is part of every cache's key, so the response need not be private. It must expire with the token.
        let is_in_url = signatures.strip(&carrier.target).is_some();
        self.decision.dependence.is_private |= !is_in_url;

        let expires_s = match (signatures.expires_s(carrier, target, now_s), self.cx.visitor) {
            (Ok(expires_s), _) => expires_s,
            (Err(why), None) => return Err(why),
            (Err(_), Some(visitor)) => {
                let carrier = &Request { authority: request.authority.clone(), ..visitor.request.clone() };
                match signatures.expires_s(carrier, target, now_s) {
                    // Like a rewrite, a function serves the URL that was signed.
                    Err(_) if self.cx.caller.is_function() && visitor.verified.contains(&position) => {
                        return Ok(());
                    }
                    Err(_) if self.cx.caller.is_function() => {
                        signatures.expires_s(&visitor.request, &visitor.request.target, now_s)?
                    }
                    verified => verified?,
                }
            }
        };
        if is_in_url {
            self.decision.note_link_expiry(expires_s);
        }
        Ok(())
    }

    /// Whether an earlier rule has put a part of the query into a rewrite or a header, where dropping a parameter cannot reach it.
    fn has_used_query(&self, position: u32) -> bool {
        let is_of_query = |fact: &Fact| {
            fact.has_query() || matches!(fact, Fact::Pairs(Pairs::Arguments | Pairs::RawArguments, _))
        };
        let earlier = self.matched.iter().filter(|matched| **matched < position);
        earlier
            .map(|matched| &self.service.rules.get(*matched).rule)
            .filter(|rule| rule.rewrite.is_some() || !rule.request_headers.is_empty())
            .any(|rule| rule.uses().any(|uses| uses.fields.iter().any(is_of_query)))
    }
}
