//! What an exclusion does.

use starling_api::waf::exclusion::Exclusion;
use starling_rules::language::wildcard::Wildcard;
use starling_waf::{self as waf, Part, Paths, Rules};

use crate::{Event, Match};

/// Its effect on requests, and on the rules of a set.
pub(crate) trait Effect {
    /// Whether a request with this method and content type meets its conditions.
    fn applies_to(&self, method: &str, content_type: Option<&str>) -> bool;

    /// Whether its `rules` prevent a recorded match. A match does not know the tags of its rule.
    fn prevents(&self, event: &Event, found: &Match) -> bool;

    fn for_engine(&self) -> impl Iterator<Item = waf::Exclusion>;

    fn selectors(&self) -> impl Iterator<Item = Rules>;
}

impl Effect for Exclusion {
    fn applies_to(&self, method: &str, content_type: Option<&str>) -> bool {
        let is_type = |own: &str| content_type.is_some_and(|name| name.eq_ignore_ascii_case(own));
        self.method.as_deref().is_none_or(|own| own.eq_ignore_ascii_case(method))
            && self.content_type.as_deref().is_none_or(is_type)
    }

    fn prevents(&self, event: &Event, found: &Match) -> bool {
        let has_path = |own: &str| match own.strip_suffix('*') {
            Some(prefix) => event.path.starts_with(prefix) && !waf::may_climb(event.path.as_bytes()),
            None => own == event.path,
        };
        let has_part = |(key, pattern): (&str, &str)| {
            found.exclusion.as_ref().and_then(Exclusion::part).is_some_and(|(kind, name)| {
                kind == key && Wildcard::new(pattern.as_bytes(), false).matches(name.as_bytes())
            })
        };
        self.rules.contains(&found.rule)
            && self.path.as_deref().is_none_or(has_path)
            && self.applies_to(&event.method, event.content_type.as_deref())
            && self.part().is_none_or(has_part)
    }

    fn for_engine(&self) -> impl Iterator<Item = waf::Exclusion> {
        let paths = self.path.as_ref().map_or(Paths::All, |path| match path.strip_suffix('*') {
            Some(prefix) => Paths::Prefix(prefix.to_owned()),
            None => Paths::Exact(path.clone()),
        });
        let part = (self.parameter.clone().map(Part::Parameter))
            .or_else(|| self.cookie.clone().map(Part::Cookie))
            .or_else(|| self.header.clone().map(Part::Header));
        self.selectors().map(move |rules| waf::Exclusion { rules, part: part.clone(), paths: paths.clone() })
    }

    fn selectors(&self) -> impl Iterator<Item = Rules> {
        self.rules.iter().copied().map(Rules::Id).chain(self.tags.iter().cloned().map(Rules::Tag))
    }
}
