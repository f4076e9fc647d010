use std::cell::Cell;

use proptest::{collection::vec, prelude::*};

use crate::{
    Limit,
    deadline::Deadline,
    pattern::{Pattern, Syntax},
    prefilter,
    texts::Texts,
};

fn compile(pattern: &str) -> Pattern {
    Pattern::new(&Syntax::parse(pattern.as_bytes(), false).unwrap(), false).unwrap()
}

fn is_match(pattern: &Pattern, text: &str) -> bool {
    pattern.find(text.as_bytes(), &Deadline::new(&|| false)).unwrap().is_some()
}

fn pattern() -> impl Strategy<Value = String> {
    r"[abB<]{1,4}|\[ab\]|\[\^a\]|\[<-b\]|\\b|\.|\^|\$".prop_recursive(4, 16, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
            vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
            (inner, r"[?*+]|\{2\}|").prop_map(|(inner, count)| format!("(?i:{inner}){count}")),
        ]
    })
}

proptest! {
    #![proptest_config(super::seeded())]

    #[test]
    fn the_prefilter_and_backtracking_agree_with_the_automaton(source in pattern(), texts in vec("[abAB<]{0,10}", 60)) {
        let mut builder = prefilter::Builder::default();
        let clauses = builder.add(&Syntax::parse(source.as_bytes(), false).unwrap().regular);
        let prefilter = builder.build().unwrap();
        // The look-ahead changes only the engine.
        let (regular, irregular) = (compile(&source), compile(&format!("(?=){source}")));
        for text in &texts {
            let mut texts = Texts::new();
            let id = texts.add(text.as_bytes());
            let is_expected = is_match(&regular, text);
            prop_assert!(!is_expected || texts.satisfies(id, clauses.clone(), &prefilter), "{}", text);
            prop_assert_eq!(is_match(&irregular, text), is_expected, "{}", text);
        }
    }
}

#[test]
fn the_syntax_is_that_of_pcre() {
    for (pattern, matching, other) in [
        (r"a{\<\x{41}", "a{<A", "a<A"),
        (r"^[]\w-.&&[]+$", "]a-.&[", "a,"),
        (r"^b.c$", "a\nb\nc\nd", "abc"),
        (r"(?<!&amp|&lt);", "&gt;", "&amp;&lt;"),
        (r"<\?(?!xml)", "<?php", "<?xml"),
        (r"\b(\w+)=\1\b", "a=b or ab=AB", "ab=abc"),
        (r";\s*+[^c]", "; d", "; c"),
    ] {
        let compiled = compile(pattern);
        assert!(is_match(&compiled, matching) && !is_match(&compiled, other), "{pattern}");
    }
}

#[test]
fn backtracking_takes_linear_steps_and_then_counts_as_a_match() {
    let (checks, text) = (Cell::new(0), "a".repeat(10_000) + "b");
    let count = || {
        checks.set(checks.get() + 1);
        false
    };
    assert!(compile("(a+)+(?!b|a)").find(text.as_bytes(), &Deadline::new(&count)).unwrap().is_some());
    assert!(checks.get() < 1000);
}

#[test]
fn a_search_stops_in_the_middle_of_a_text() {
    let has_begun = Cell::new(false);
    assert_eq!(
        compile("b").find(&[b'a'; 10_000], &Deadline::new(&|| has_begun.replace(true))),
        Err(Limit::Time)
    );
}
