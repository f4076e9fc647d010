//! The one reader of files and feeds. It gives the entries that a text means, or refuses the text.

#[cfg(test)]
mod tests;

use super::{json, lines, words::Word};
use crate::json::{after_comments, without_comments};

/// What a text lists.
#[derive(Debug, Default)]
pub struct Listed {
    pub entries: Vec<String>,
    /// The number of lines or members that are neither entries nor comments, and a description of the first.
    skipped: (usize, String),
    /// The first place that may mean more than was read, or something else.
    doubt: Option<String>,
    /// The first place that allows an entry, and the first that denies one.
    stances: [Option<String>; 2],
}

#[derive(Clone, Copy)]
pub(super) enum Stance {
    Allows,
    Denies,
}

pub fn read(text: &str) -> Result<Listed, String> {
    let mut listed = read_despite_doubts(text)?;
    listed.doubt.take().map_or(Ok(listed), Err)
}

/// Reads a node's own file, where a doubt is only a [note](Listed::note): it must not keep an upgraded node down.
pub fn read_despite_doubts(text: &str) -> Result<Listed, String> {
    let text = text.trim_start_matches('\u{feff}');
    let first = after_comments(text).split_whitespace().next().unwrap_or_default();
    let is_json = first.starts_with(['{', '[']) && !matches!(Word::of(first), Word::Addresses(_));
    let listed = if is_json { json::read(&without_comments(text))? } else { lines::read(text)? };
    match &listed.stances {
        [Some(allows), Some(denies)] => {
            Err(format!("{allows} allows and {denies} denies, but a list does only one: make two lists"))
        }
        _ => Ok(listed),
    }
}

impl Listed {
    /// Says what is doubtful or was skipped, if anything.
    pub fn note(&self) -> Option<String> {
        if self.doubt.is_some() {
            return self.doubt.clone();
        }
        match &self.skipped {
            (0, _) => None,
            (1, first) => Some(format!("{first} is skipped, since it names no entry")),
            (count, first) => {
                Some(format!("{first} and {} more are skipped, since they name no entry", count - 1))
            }
        }
    }

    /// A server that has no list to send answers with nothing, or with one word such as `OK` or `404`.
    pub fn could_be_a_notice(&self) -> bool {
        match &self.entries[..] {
            [] => true,
            [only] => matches!(Word::of(only), Word::Number(_) | Word::Plain(_)),
            _ => false,
        }
    }

    pub(super) fn skip(&mut self, place: impl FnOnce() -> String) {
        if self.skipped.0 == 0 {
            self.skipped.1 = place();
        }
        self.skipped.0 += 1;
    }

    pub(super) fn doubt(&mut self, message: impl FnOnce() -> String) {
        self.doubt.get_or_insert_with(message);
    }

    pub(super) fn take(&mut self, stance: Option<Stance>, place: impl FnOnce() -> String) {
        if let Some(stance) = stance {
            self.stances[stance as usize].get_or_insert_with(place);
        }
    }
}

impl Stance {
    pub fn of(word: &str) -> Option<Self> {
        let is_among = |words: &str| words.split(' ').any(|known| known.eq_ignore_ascii_case(word));
        if is_among("allow allowed allowlist whitelist accept permit pass return") {
            return Some(Self::Allows);
        }
        is_among("deny denied denylist blacklist block blocked blocklist drop reject challenge")
            .then_some(Self::Denies)
    }
}
