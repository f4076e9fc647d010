//! Keeps retired private terms out of the names in the code, the manual and `--help`.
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

/// Ordinary words that are fine in a sentence, but not in the name of an item, a field or a test.
const RETIRED_IN_IDENTIFIERS: &str = "hear heard patience said say tell telling told unheard unsaid";

/// First words that leave a test's name without a subject.
const RETIRED_AS_FIRST_WORD: [&str; 4] = ["what", "whatever", "who", "whoever"];

/// Released fields, variants and trait methods, by their file or directory. They are public or serialised, and Rust has
/// no aliases for them.
const RELEASED: &[(&str, &str)] = &[
    ("node/admin/src/admin/mesh.rs", "heard_ms_ago"),
    ("node/anycast/src/driver.rs", "is_told"),
    ("node/app/src/acme/exchange.rs", "tell"),
    ("node/app/src/certificates.rs", "tell"),
    ("proto/src/cache", "Unsaid FreshnessUnsaid PostUnsaid StatusUnsaid"),
    ("proto/src/members", "Heard heard_ms"),
    ("proto/src/purge/replica.rs", "Told"),
    ("proto/src/sim/membership/peer.rs", "hears_world"),
    ("proto/src/traffic", "Told told_notes"),
    ("testbed/src/load/tiers.rs", "Unsaid"),
];

#[test]
fn types_and_modules_use_standard_terms() {
    assert_no_findings(files(workspace(), "rs"), retired_declaration);
}

#[test]
fn functions_fields_constants_and_tests_use_standard_terms() {
    let (mut findings, mut checked) = (Vec::new(), 0);
    for file in files(workspace(), "rs") {
        let path = file.strip_prefix(workspace()).expect("the file is in the workspace");
        let code = fs::read_to_string(&file).expect("the file is text");
        for (number, name) in declared_names(&code) {
            let is_released = RELEASED
                .iter()
                .any(|(place, names)| path.starts_with(place) && names.split(' ').any(|known| known == name));
            if !is_released && is_retired_identifier(name) {
                findings.push(format!("{}:{number}: {name}", path.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 10_000, "only {checked} names were found");
    assert!(findings.is_empty(), "these names use retired terms:\n{}", findings.join("\n"));
}

#[test]
fn declarations_are_found_and_deprecated_aliases_are_skipped() {
    let lines = [
        "pub(crate) struct Peer {",
        "    pub(super) told_ms: u64,",
        "}",
        "enum Input {",
        "    Heard(u8),",
        "}",
        "const PATIENCE: u64 = 1;",
        "pub const fn notify(",
        "    parameter: u8,",
        ") {}",
        "#[deprecated]",
        "pub fn tell() {}",
        "async fn who_waits() {}",
    ];
    let code = lines.join("\n");
    let names: Vec<&str> = declared_names(&code).into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, ["Peer", "told_ms", "Input", "Heard", "PATIENCE", "notify", "who_waits"]);
    let retired: Vec<&str> = names.into_iter().filter(|name| is_retired_identifier(name)).collect();
    assert_eq!(retired, ["told_ms", "Heard", "PATIENCE", "who_waits"]);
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

/// Returns the items, fields and variants of formatted code with their line numbers, except deprecated aliases.
fn declared_names(code: &str) -> Vec<(usize, &str)> {
    const QUALIFIERS: [&str; 3] = ["async", "unsafe", "pub"];
    const KEYWORDS: [&str; 8] = ["const", "enum", "fn", "mod", "static", "struct", "trait", "type"];
    let mut names = Vec::new();
    // The indentation of the struct or enum whose members are being read.
    let mut body: Option<usize> = None;
    let mut is_deprecated = false;
    for (line, number) in code.lines().zip(1..) {
        let text = line.trim_start();
        let indentation = line.len() - text.len();
        if text.starts_with(['#', '/']) {
            is_deprecated |= text.starts_with("#[deprecated");
            continue;
        }
        body = body.filter(|&outer| text.is_empty() || indentation > outer);
        let tokens: Vec<&str> = text
            .split_whitespace()
            .skip_while(|token| QUALIFIERS.contains(token) || token.starts_with("pub("))
            .collect();
        let keywords = tokens.iter().take_while(|token| KEYWORDS.contains(*token)).count();
        if (keywords > 0 || body.is_some())
            && !is_deprecated
            && let Some(token) = tokens.get(keywords)
        {
            let name = token.split(|c: char| !c.is_alphanumeric() && c != '_').next();
            names.extend(name.filter(|name| !name.is_empty()).map(|name| (number, name)));
        }
        if matches!(tokens[..], ["struct" | "enum", .., "{"]) {
            body = Some(indentation);
        }
        is_deprecated = false;
    }
    names
}

fn is_retired_identifier(name: &str) -> bool {
    let words = snake_case(name);
    let mut terms = RETIRED.split(' ').chain(RETIRED_IN_IDENTIFIERS.split(' '));
    terms.any(|term| forms(term).iter().any(|form| words.contains(form.as_str())))
        || name.split_once('_').is_some_and(|(first, _)| RETIRED_AS_FIRST_WORD.contains(&first))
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

pub(crate) fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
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
