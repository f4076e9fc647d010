//! Keeps retired private terms out of type names, module names, the manual and `--help`.
//!
//! The manual covers config keys and metrics, because their reference tables are generated from the code. Released
//! spellings live on as strings in the alias tables, which these tests do not read.

use std::{
    fs,
    path::{Path, PathBuf},
};

use starling_tests::{starling, workspace};

/// Terms that may not appear in a name or a text, in the singular or the plural. `_` separates words.
const RETIRED: &str = "ailing asker at_hand census damper door dwell edition errand farewell forget_half \
    gossip_barred healer hot_ms ladder link_busy lobby parcel passage questions_max route_word scene scribe stance \
    starling_leases starling_ways stories story taker town unwell vitals witness";

/// Ordinary words that are fine in a sentence or a compound, but not as the whole name of a type or module.
const RETIRED_AS_NAME: &str = "account asked book brought by_hand cable chance ear far fare flight gate ground guard \
    guest hear heat journal kept landing level life meeting pace passed people press question recent remains rib \
    room said sake seat speak spread stage standing taken tie told trouble upward verdict way whose";

/// Released keys and metrics whose words are fine in a sentence.
const RETIRED_LITERALS: [&str; 2] = ["by_hand", "_dirty_bytes"];

#[test]
fn types_and_modules_use_standard_terms() {
    assert_no_findings(files(workspace(), "rs"), retired_declaration);
}

#[test]
fn the_manual_uses_standard_terms() {
    let mut pages = files(workspace(), "md");
    // The changelog tells users which names have changed.
    pages.retain(|page| !page.ends_with("CHANGELOG.md"));
    pages.extend(files(&workspace().join("cluster-configs"), "toml"));
    assert_no_findings(pages, retired_in_text);
}

#[tokio::test]
async fn flags_and_help_use_standard_terms() {
    let mut commands = vec![String::new()];
    let mut checked = 0;
    while let Some(command) = commands.pop() {
        let arguments: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
        let help = starling(&arguments).await.stdout;
        assert!(help.contains("Usage:"), "starling{command} printed no help");
        assert_eq!(retired_in_text(&help), None, "starling{command} --help");
        let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = listed.map_while(|line| line.strip_prefix("  ")?.split(' ').next());
        commands.extend(
            names.filter(|name| !["", "help"].contains(name)).map(|name| format!("{command} {name}")),
        );
        checked += 1;
    }
    assert!(checked > 10, "only {checked} commands were found");
}

#[test]
fn terms_are_matched_as_whole_words() {
    assert_eq!(retired_declaration("pub(super) struct DiskScribe<T> {"), Some("scribe"));
    assert_eq!(retired_declaration("mod ways;"), Some("way"));
    assert_eq!(retired_declaration("pub struct InFlightFetch {"), None);
    assert_eq!(retired_in_text("      --questions-max <N>"), Some("questions_max"));
    assert_eq!(retired_in_text("`anycast.takers`"), Some("taker"));
    assert_eq!(retired_in_text("The history describes a failing instance."), None);
}

fn assert_no_findings(files: Vec<PathBuf>, find: fn(&str) -> Option<&'static str>) {
    assert!(!files.is_empty());
    let mut findings = Vec::new();
    for file in files {
        for (line, number) in fs::read_to_string(&file).expect("the file is text").lines().zip(1..) {
            findings.extend(find(line).map(|term| format!("{}:{number}: {term}", file.display())));
        }
    }
    assert!(findings.is_empty(), "these lines use retired terms:\n{}", findings.join("\n"));
}

fn retired_declaration(line: &str) -> Option<&'static str> {
    let mut tokens =
        line.split_whitespace().skip_while(|token| token.starts_with("pub") || token.starts_with("crate::"));
    tokens.next().filter(|keyword| ["struct", "enum", "trait", "type", "mod"].contains(keyword))?;
    let name = tokens.next()?.split(['<', '(', ':', ';']).next()?;
    let whole = snake_case(name);
    retired_in_text(name).or_else(|| RETIRED_AS_NAME.split(' ').find(|term| forms(term).contains(&whole)))
}

fn retired_in_text(text: &str) -> Option<&'static str> {
    let words = snake_case(text);
    let term = RETIRED.split(' ').find(|term| forms(term).iter().any(|form| words.contains(form)));
    term.or_else(|| RETIRED_LITERALS.into_iter().find(|literal| text.contains(literal)))
}

fn forms(term: &str) -> [String; 2] {
    [format!("_{term}_"), format!("_{term}s_")]
}

/// Returns the words of `text` in lower case, with `_` on both sides of each.
fn snake_case(text: &str) -> String {
    let mut words = String::from("_");
    let mut previous = ' ';
    for c in text.chars() {
        if c.is_uppercase() && previous.is_lowercase() {
            words.push('_');
        }
        words.push(if c.is_alphanumeric() { c.to_ascii_lowercase() } else { '_' });
        previous = c;
    }
    words + "_"
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let entry = entry.expect("the directory is readable");
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || ["target", "node_modules"].contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found
}
