//! Describes the match of a rule by the places in the request that caused it.

use std::collections::HashSet;

use super::{Hit, Transaction};
use crate::{
    Inspection, Match,
    language::{Outcome, Rule, Variable},
    texts::Text,
};

const EXCERPT_BYTES: usize = 80;
/// Of these, how many follow the end of the match.
const EXCERPT_BYTES_AFTER: usize = 24;
const NAME_BYTES_MAX: usize = 256;

impl Transaction<'_> {
    pub(super) fn report(&mut self, rule: &Rule, score_before: u32) {
        let causes = self.causes();
        let (score, count) = (self.score().saturating_sub(score_before), causes.len() as u32);
        // The last place is kept for a rule that blocks by itself.
        let room = Inspection::MATCHES_MAX - usize::from(rule.outcome != Outcome::Deny);
        let matches =
            causes.iter().zip(0..).take(room.saturating_sub(self.matches.len())).map(|(hit, number)| {
                let (source, text) = (hit.value.source, &self.values.texts[hit.value.text]);
                let name = str::from_utf8(&self.values.texts[source.name]).ok();
                let name = name.filter(|name| source.name != Text::EMPTY && name.len() <= NAME_BYTES_MAX);
                let start =
                    (hit.position + EXCERPT_BYTES_AFTER).min(text.len()).saturating_sub(EXCERPT_BYTES);
                Match {
                    rule: rule.id,
                    message: rule.message.clone(),
                    severity: rule.severity,
                    score: score / count + u32::from(number < score % count),
                    variable: shorten(&self.full_name(source), NAME_BYTES_MAX),
                    part: source.part().zip(name).map(|(make, name)| make(name.to_owned())),
                    excerpt: shorten(&text[start..], EXCERPT_BYTES),
                }
            });
        let matches: Vec<Match> = matches.collect();
        self.matches.extend(matches);
    }

    /// The hits of the first condition that read the request, but only those that the last condition also matched.
    fn causes(&self) -> Vec<&Hit> {
        let of = |condition| self.hits.iter().filter(move |hit| hit.condition == condition);
        let has_part = |hit: &&Hit| hit.value.source.part().is_some();
        let is_of_request = |hit: &&Hit| hit.value.source.variable != Variable::Tx;
        let first =
            self.hits.iter().find(has_part).or(self.hits.iter().find(is_of_request)).or(self.hits.first());
        let (Some(first), Some(last)) = (first, self.hits.last()) else { return Vec::new() };
        let confirmed: HashSet<_> = of(last.condition).map(|hit| hit.value.source).collect();
        let mut causes: Vec<&Hit> = of(first.condition).collect();
        if causes.iter().any(|hit| confirmed.contains(&hit.value.source)) {
            causes.retain(|hit| confirmed.contains(&hit.value.source));
        }
        let has = |variable| causes.iter().any(|hit| hit.value.source.variable == variable);
        let (of_parameters, of_cookies, mut seen) =
            (has(Variable::Args), has(Variable::Cookies), HashSet::new());
        causes.retain(|hit| {
            !self.is_container(hit.value.source, of_parameters, of_cookies) && seen.insert(hit.value.source)
        });
        causes
    }
}

fn shorten(bytes: &[u8], length_max: usize) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(length_max)]);
    text[..text.floor_char_boundary(length_max)].to_owned()
}
