//! The countries, hosts and AS numbers of a line. What follows the first is a remark only if it cannot be an entry.

use std::mem::discriminant;

use super::words::Word;

const MIXED: &str = "has further words that could be entries: write one entry a line, put `#` before a remark, or add a heading";
pub(super) const NOT_A_COUNTRY: &str = "has UK, which is no country's code: write GB";

/// Joins `AS 64500`, whose first word is also the code of American Samoa.
pub(super) fn with_joined_systems(text: &str) -> String {
    let mut joined = String::with_capacity(text.len());
    for piece in text.split_inclusive([' ', '\u{a0}']) {
        if piece.starts_with(|c: char| c.is_ascii_digit()) {
            let before = joined.trim_end();
            let word =
                before.rsplit(|c: char| c.is_whitespace() || ",;|\"".contains(c)).next().unwrap_or_default();
            if word.eq_ignore_ascii_case("as") || word.eq_ignore_ascii_case("asn") {
                joined.truncate(before.len() - word.len() + "as".len());
            }
        }
        joined.push_str(piece);
    }
    joined
}

/// The entries of a line that has several of one kind, and nothing else. Bare numbers could also be counts.
pub(super) fn enumeration(words: &[Word]) -> Option<Vec<String>> {
    let name = |word: &Word| {
        word.name().filter(|_| discriminant(word) == discriminant(&words[0])).map(str::to_owned)
    };
    words.iter().map(name).collect()
}

/// Why a line of which only the first word is taken may mean more. `cells` are those after the first.
pub(super) fn doubt<'a>(
    texts: &[&str],
    words: &[Word],
    mut cells: impl Iterator<Item = &'a str>,
) -> Option<&'static str> {
    let (first, rest) = words.split_first()?;
    let could_be_entry = |(word, text): (&Word, &&str)| match (first, word) {
        // `it` and `no` are words of remarks.
        (Word::Country(_), Word::Country(_)) => !text.contains(char::is_lowercase),
        (Word::Host(_), Word::Host(_)) | (Word::System(_) | Word::Number(_), Word::System(_)) => true,
        (Word::Country(_), Word::Addresses(_)) => true,
        // A remark may have a small number, as in `Level 3`.
        (Word::System(_) | Word::Number(_), Word::Number(number)) => number.len() > 2 || *word == rest[0],
        _ => false,
    };
    let has_only_names = !rest.is_empty() && rest.iter().all(|word| word.name().is_some());
    let has_more = has_only_names
        || rest.iter().zip(&texts[1..]).any(could_be_entry)
        || cells.any(|cell| Word::of(cell).name().is_some());
    has_more.then_some(MIXED)
}

/// Whether a line means the United Kingdom by `UK`.
pub(super) fn has_uk(texts: &[&str]) -> bool {
    let is_uk = |text: &&str| text.eq_ignore_ascii_case("uk");
    is_uk(&texts[0]) || (texts.iter().all(|text| text.len() == 2) && texts.iter().any(is_uk))
}
