//! Replaces text in a body that arrives in pieces. The result does not depend on where the pieces end.

use std::sync::Arc;

use memchr::memmem::Finder;
use starling_rules::rate::mix;

use crate::{
    RoutedRequest, Service,
    key::may_be_text,
    rules::{Rules, overrides::Part},
};

/// One step reads at most so much, and stops when it has written as much.
const STEP_BYTES: usize = 32 << 10;
const TEXT_BYTES_MAX: usize = 1 << 10;

starling_proto::settings! {
    /// The node [replaces text](mirrors.md#replacing-text) in the origin's response, before it stores it.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Replacement {
        /// Each occurrence of these bytes is replaced.
        text: String = text().rule("it has 1 to 1,024 bytes", |text| (1..=TEXT_BYTES_MAX).contains(&text.len())).required(),
        /// This text replaces each occurrence.
        with: String = text().required(),
    }
}

/// The leftmost match wins, and of those the first in the list. What it has written is not searched again.
pub struct Replacer(Vec<(Finder<'static>, String)>);

impl Replacer {
    pub(crate) fn new<'a>(all: impl Iterator<Item = &'a Replacement>) -> Option<Self> {
        let all: Vec<_> = all
            .filter(|one| (1..=TEXT_BYTES_MAX).contains(&one.text.len()))
            .map(|one| (Finder::new(&one.text).into_owned(), one.with.clone()))
            .collect();
        (!all.is_empty()).then_some(Self(all))
    }

    /// Returns the output for a beginning of the input, and the length of that beginning. It is zero if more input is needed.
    pub fn step(&self, input: &[u8], is_last: bool) -> (Vec<u8>, usize) {
        let (is_last, input) = (is_last && input.len() <= STEP_BYTES, &input[..input.len().min(STEP_BYTES)]);
        let end = if is_last { input.len() } else { self.undecided_from(input) };
        let find =
            |finder: &Finder<'_>, from: usize| finder.find(&input[from..]).map_or(usize::MAX, |at| from + at);
        let mut next: Vec<_> = self.0.iter().map(|(finder, with)| (find(finder, 0), finder, with)).collect();
        let (mut output, mut read) = (Vec::with_capacity(end), 0);
        while read < end && output.len() < STEP_BYTES {
            let Some(&(at, finder, with)) = next.iter().filter(|one| one.0 < end).min_by_key(|one| one.0)
            else {
                output.extend_from_slice(&input[read..end]);
                return (output, end);
            };
            output.extend_from_slice(&input[read..at]);
            output.extend_from_slice(with.as_bytes());
            read = at + finder.needle().len();
            next.iter_mut().filter(|one| one.0 < read).for_each(|one| one.0 = find(one.1, read));
        }
        (output, read)
    }

    /// Where a match may begin that the next piece completes. A stream of events is held back by no more than that.
    fn undecided_from(&self, input: &[u8]) -> usize {
        let start = |text: &[u8]| {
            ((input.len() + 1).saturating_sub(text.len())..input.len())
                .find(|at| text.starts_with(&input[*at..]))
        };
        self.0.iter().filter_map(|(finder, _)| start(finder.needle())).min().unwrap_or(input.len())
    }
}

impl Service {
    /// What rules replace in the response to this target of the origin.
    pub fn replacer(&self, target: &str) -> Option<&Arc<Replacer>> {
        self.fetching.replacer.as_ref().filter(|_| may_be_text(target))
    }
}

/// Whether replacements apply to a media type in lower case.
pub fn is_text(media_type: &str) -> bool {
    let syntax = media_type.rsplit(['/', '+', '.', '-']).next().unwrap_or_default();
    media_type.starts_with("text/") || matches!(syntax, "html" | "javascript" | "json" | "mpegurl" | "xml")
}

/// Text is stored as it was replaced, so other replacements need other keys.
pub(crate) fn extend_key(rules: &Rules, parts: &[Part], request: &mut RoutedRequest) {
    let mut all = rules.overriding(parts).flat_map(|rule| &rule.replace).peekable();
    if all.peek().is_some() && may_be_text(request.origin_target()) {
        let hash = all.fold(0, |hash, one| mix(mix(hash, one.text.as_bytes()), one.with.as_bytes()));
        request.notes.named_parts.push(format!("replace={hash:x}").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replacer(pairs: &[(&str, &str)]) -> Replacer {
        let all: Vec<_> =
            pairs.iter().map(|&(text, with)| Replacement { text: text.into(), with: with.into() }).collect();
        Replacer::new(all.iter()).unwrap()
    }

    #[test]
    fn all_short_texts_in_all_piece_sizes_agree_with_a_regular_expression() {
        let pairs = [("abab", "1"), ("ab", "ab2"), ("bba", ""), ("bb", "a"), ("bbb", "never")];
        let (replacer, pattern) =
            (replacer(&pairs), regex::Regex::new(&pairs.map(|pair| pair.0).join("|")).unwrap());
        for number in 1..1_024 {
            let text = format!("{number:b}")[1..].replace('0', "a").replace('1', "b");
            let with = |found: &regex::Captures<'_>| pairs.iter().find(|pair| pair.0 == &found[0]).unwrap().1;
            for size in 1..=text.len() {
                let (mut output, mut read, mut arrived) = (Vec::new(), 0, 0);
                while read < text.len() {
                    let (more, bytes) = replacer.step(&text.as_bytes()[read..arrived], arrived == text.len());
                    output.extend(more);
                    read += bytes;
                    arrived = text.len().min(arrived + if bytes == 0 { size } else { 0 });
                }
                assert_eq!(output, pattern.replace_all(&text, with).as_bytes(), "{text} in pieces of {size}");
            }
        }
    }

    #[test]
    fn a_step_is_bounded_and_holds_back_only_what_may_begin_a_match() {
        let (output, read) = replacer(&[("a", &"b".repeat(1_024))]).step(&vec![b'a'; 1 << 20], true);
        assert_eq!((output.len(), read), (STEP_BYTES, 32));
        assert_eq!(replacer(&[("https://", "")]).step(b"data: 1\n\nht", false).1, 9);
    }
}
