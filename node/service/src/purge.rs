//! The stored URLs that a purged URL stands for.

use std::collections::BTreeSet;

use starling_proto::{
    cache::key::{self, KeyRules, split_query},
    purge::{Purge, Selector},
};

use crate::{
    Rule, Scheme, Service,
    content::recipe,
    rules::readings::{self, Paths},
    types::Request,
};

/// If a URL may be stored in more forms, or in more than its share of one purge, its path is purged as a prefix.
const FORMS_MAX: usize = 64;

/// Adds a purged URL as it was written, if its key has another form. Another CDN that gets the purge has its own keys.
pub fn add_written(selectors: &mut Vec<Selector>, authority: &str, target: &str, rules: &KeyRules) {
    let keyed = key::normalise_url(authority, target, rules);
    let written = key::normalise_host(authority) + &key::encode(target);
    // `complete_purge` needs the other half.
    if written != keyed
        && selectors.len() < Purge::SELECTORS_MAX / 2
        && selectors.contains(&Selector::Url(keyed))
    {
        selectors.push(Selector::Url(written));
    }
}

impl Service {
    /// The selectors of a purge for the audit log, without the values of the parameters that this service masks.
    pub fn masked_selectors(&self, selectors: &[Selector]) -> Vec<Selector> {
        let masked = |url: &str| match self.settings.secret_parameters().mask(url.as_bytes()) {
            Some(masked) => String::from_utf8_lossy(&masked).into_owned(),
            None => url.to_owned(),
        };
        let masked_selector = |selector: &Selector| match selector {
            Selector::Url(url) => Selector::Url(masked(url)),
            Selector::Prefix(prefix) => Selector::Prefix(masked(prefix)),
            other => other.clone(),
        };
        selectors.iter().map(masked_selector).collect()
    }

    /// Adds the URLs under which these are stored once rules have dropped parameters of them. The URL of an image's variant
    /// stands for the original, and so does one with a token in its path.
    pub fn complete_purge(&self, selectors: &mut Vec<Selector>) {
        let original = |url: &str| {
            let (host, target) = url.split_at(url.find('/')?);
            let mut moved = target.to_owned();
            self.rules.move_tokens(&mut moved);
            let unsigned = self.rules.unsigned(target).filter(|_| moved != target);
            match recipe::original_url(&self.settings, host, unsigned.as_deref().unwrap_or(target)) {
                Some((host, original)) => Some(key::normalise_host(host) + &original),
                None => Some([host, &unsigned?].concat()),
            }
        };
        let originals = selectors.iter().filter_map(|selector| match selector {
            Selector::Url(url) => original(url).map(Selector::Url),
            Selector::Prefix(prefix) => original(prefix).map(Selector::Prefix),
            _ => None,
        });
        // Where no rule asks for a signature, the stored URL has the token in its query.
        let moved_url = |selector: &Selector| {
            let Selector::Url(url) = selector else { return None };
            let (host, target) = url.split_at(url.find('/')?);
            let mut moved = target.to_owned();
            self.rules.move_tokens(&mut moved);
            (moved != target).then(|| key::normalise_url(host, &moved, &self.settings.key))
        };
        let moved_urls: BTreeSet<_> = selectors.iter().filter_map(moved_url).collect();
        selectors.extend(originals.chain(moved_urls.into_iter().map(Selector::Url)).collect::<Vec<_>>());
        let (mut urls, mut prefixes) = (BTreeSet::new(), BTreeSet::new());
        let forms_max = (Purge::SELECTORS_MAX / selectors.len().max(1)).saturating_sub(1).clamp(1, FORMS_MAX);
        for selector in &*selectors {
            let Selector::Url(url) = selector else { continue };
            let Some((host, target)) = url.find('/').filter(|_| url.contains('?')).map(|at| url.split_at(at))
            else {
                continue;
            };
            match self.forms(host, target, forms_max) {
                Some(forms) => {
                    urls.extend(forms.iter().filter(|form| *form != target).map(|form| [host, form].concat()))
                }
                None => _ = prefixes.insert(split_query(url).0.to_owned()),
            }
        }
        selectors
            .extend(urls.into_iter().map(Selector::Url).chain(prefixes.into_iter().map(Selector::Prefix)));
    }

    /// What the rules may leave of a target, for any visitor.
    fn forms(&self, host: &str, target: &str, forms_max: usize) -> Option<BTreeSet<String>> {
        let mut forms = BTreeSet::from([target.to_owned()]);
        let mut may_be_skipped = self.rules.iter().any(|(_, compiled)| compiled.rule.unsets_key_rules());
        let has_other_names =
            self.has_aliases || self.rules.iter().any(|(_, compiled)| compiled.rule.rewrite.is_some());
        for rule in self.rules.iter().map(|(_, compiled)| &*compiled.rule).filter(|rule| !rule.log_only) {
            if rule.edits_query() {
                let edited: BTreeSet<_> = forms.iter().map(|form| rule.without_parameters(form)).collect();
                match self
                    .matches_for_all(rule, host, target)
                    .filter(|_| !has_other_names || rule.when.text() == "true")
                {
                    Some(false) => {}
                    Some(true) if !may_be_skipped => forms = edited,
                    _ => forms.extend(edited),
                }
            }
            may_be_skipped |= rule.last;
            (forms.len() <= forms_max).then_some(())?;
        }
        Some(forms)
    }

    /// Whether a rule matches, if all requests for the URL agree in that.
    fn matches_for_all(&self, rule: &Rule, host: &str, target: &str) -> Option<bool> {
        rule.when.uses().fields.iter().all(|fact| fact.is_keyed()).then_some(())?;
        let masks = [Scheme::Http, Scheme::Https].map(|scheme| {
            let request = Request::get(
                scheme,
                host.to_owned(),
                target.to_owned(),
                Default::default(),
                ([0; 4], 0).into(),
            );
            readings::matches(&rule.when, &request, &self.settings.hosts)
        });
        if masks == [0; 2] { Some(false) } else { (masks == [Paths::of(target).all(); 2]).then_some(true) }
    }
}
