//! The library's list of names grows only on purpose.

const LIST: &str = include_str!("../../src/released.rs");
const FIRST_RELEASES: &str = include_str!("items.in");
const GENERATED: [&str; 1] = [include_str!("f36359c7.in")];

/// Each name that a list re-exports, with its module as the programs of this test call it, such as `edge_types`.
fn listed(list: &str) -> Vec<(String, String)> {
    let is_code = |line: &&str| !line.trim_start().starts_with("//") && !line.starts_with("#![");
    let code: String = list.lines().filter(is_code).collect();
    let mut rest = code.trim_start();
    let mut modules = Vec::new();
    let mut names = Vec::new();
    while !rest.is_empty() {
        if let Some(inside) = rest.strip_prefix("pub mod ") {
            let (name, after) = inside.split_once('{').expect("a module has a body");
            modules.push(name.trim());
            rest = after;
        } else if let Some(after) = rest.strip_prefix('}') {
            modules.pop();
            rest = after;
        } else {
            let (statement, after) = rest.split_once(';').expect("a statement ends");
            let paths =
                statement.strip_prefix("pub use ").expect("the list has only `pub mod` and `pub use`");
            let module = if modules.is_empty() { "root".to_owned() } else { modules.join("_") };
            let last_words = paths
                .split(',')
                .filter_map(|path| path.rsplit([':', '{', '}', ' ']).find(|word| !word.is_empty()));
            names.extend(last_words.map(|name| (module.clone(), name.to_owned())));
            rest = after;
        }
        rest = rest.trim_start();
    }
    names
}

/// The programs use no glob, and have a function only for an item, so neither `*` nor a module counts as released.
fn is_released(module: &str, name: &str) -> bool {
    let mut words = section(FIRST_RELEASES, module).split(|c: char| !c.is_alphanumeric() && c != '_');
    let is_module = |program| !section(program, &format!("{module}_{name}")).is_empty();
    let is_checked = |program| section(program, module).contains(&format!("\n    fn {name}() {{"));
    GENERATED.into_iter().any(is_checked)
        || (!GENERATED.into_iter().any(is_module) && words.any(|word| word == name))
}

fn section<'a>(program: &'a str, module: &str) -> &'a str {
    let Some((_, rest)) = program.split_once(&format!("mod {module} {{\n")) else { return "" };
    rest.split_once("\n}").expect("a module ends").0
}

fn unreleased(list: &str) -> Vec<String> {
    let names = listed(list).into_iter().filter(|(module, name)| !is_released(module, name));
    names.map(|(module, name)| format!("{module}: {name}")).collect()
}

#[test]
fn the_library_lists_only_released_names() {
    assert!(listed(LIST).len() > 800, "the list was not understood");
    let new = unreleased(LIST);
    assert!(new.is_empty(), "to promise {new:?} for good, run generate.py and add its file to this test");
}

#[test]
fn a_glob_a_module_a_crate_and_a_new_name_are_noticed() {
    let list = "pub use starling_edge as edge;
        pub mod acme { pub use starling_acme::{Acme, Brand, plan}; pub mod records { pub use starling_acme::records::*; } }
        pub mod clock { pub use starling_base::clock::Clock; }";
    assert_eq!(unreleased(list), ["root: edge", "acme: Brand", "acme: plan", "acme_records: *"]);
}
