//! Makes the same verbs work after every noun, whatever words its subcommands were released with.

use std::ffi::OsString;

use clap::Command;

/// A verb that a noun lacks stands for the first of its synonyms that the noun has.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("show", &["get"]),
    ("set", &["put"]),
    ("delete", &["remove", "revoke"]),
    ("remove", &["delete", "revoke"]),
];

/// Verbs that no subcommand stands for: the noun, the verb and what replaces it.
const REPLACEMENTS: [(&str, &str, Option<&str>); 11] = [
    ("audit", "list", None),
    ("blackhole", "add", None),
    ("blackhole", "delete", Some("--end")),
    ("blackhole", "list", None),
    ("blackhole", "remove", Some("--end")),
    ("functions", "history", Some("show")),
    ("receipts", "list", None),
    ("receipts", "show", None),
    ("requests", "list", None),
    ("routes", "list", None),
    ("steering", "list", None),
];

/// Turns the words of a command line into those that `program` parses.
pub(super) fn translate(program: &Command, words: &mut Vec<OsString>) {
    let mut noun = program;
    let mut at = 1;
    while let Some(inner) = words.get(at).and_then(|word| noun.find_subcommand(word)) {
        (noun, at) = (inner, at + 1);
    }
    let word = words.get(at).map(|word| word.to_string_lossy().into_owned()).unwrap_or_default();
    let synonym = SYNONYMS
        .into_iter()
        .filter(|(verb, _)| *verb == word)
        .flat_map(|(_, synonyms)| synonyms)
        .find(|verb| noun.find_subcommand(verb).is_some());
    if word.is_empty() || word.starts_with('-') {
        if noun.is_subcommand_required_set()
            && !["-h", "--help"].contains(&word.as_str())
            && let Some(list) = noun.find_subcommand("list")
        {
            words.insert(at, list.get_name().into());
        }
    } else if let Some(verb) = synonym {
        words[at] = verb.into();
    } else if let Some((.., new)) = REPLACEMENTS.iter().find(|row| row.0 == noun.get_name() && row.1 == word)
    {
        words.splice(at..=at, new.map(Into::into));
    } else if word == "list" && noun.has_subcommands() && !noun.is_subcommand_required_set() {
        words.remove(at);
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_same_verbs_work_after_every_noun() {
        let program = crate::small::Cli::command();
        for (typed, parsed) in [
            ("services list --json", "services --json"),
            ("services remove list", "services delete list"),
            ("sites remove shop", "sites delete shop"),
            ("tokens delete ci", "tokens revoke ci"),
            ("cluster invites list", "cluster invites"),
            ("peers delete lon-1", "peers remove lon-1"),
            ("lists remove blocked 192.0.2.7", "lists remove blocked 192.0.2.7"),
            ("blackhole add 192.0.2.7", "blackhole 192.0.2.7"),
            ("blackhole remove 192.0.2.7", "blackhole --end 192.0.2.7"),
            ("dns", "dns zones"),
            ("dns --json", "dns zones --json"),
            ("apply list", "apply list"),
        ] {
            let mut words = ["starling"].into_iter().chain(typed.split(' ')).map(Into::into).collect();
            translate(&program, &mut words);
            assert_eq!(words[1..], Vec::from_iter(parsed.split(' ')));
            program.clone().try_get_matches_from(words).expect(typed);
        }
    }

    #[test]
    fn the_special_verb_of_one_noun_does_nothing_to_another() {
        let program = crate::small::Cli::command();
        let mut words = ["starling", "services", "revoke", "shop"].map(Into::into).into();
        translate(&program, &mut words);
        assert!(program.try_get_matches_from(words).is_err());
    }
}
