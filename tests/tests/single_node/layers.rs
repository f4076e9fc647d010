//! Checks that the files of a crate import each other in one direction. The compiler does that only for crates.

use std::collections::{BTreeMap, BTreeSet};

use starling_tests::workspace;

use crate::structure::{code_of, rust_files};

/// A path from the crate's root, such as `["visit", "gate"]`.
type Path = Vec<String>;

/// The code of each module of a crate.
struct Modules(BTreeMap<Path, String>);

#[test]
fn the_files_of_cache_edge_and_admin_form_no_cycle() {
    for name in ["cache", "edge", "admin"] {
        let modules = Modules::of(name);
        assert!(modules.0.len() > 20, "{name} has lost its files");
        assert_eq!(modules.in_cycles(), [""; 0], "these files of {name} import themselves through others");
        let uses_released =
            |code: &String| paths_in(code).iter().any(|path| path[..2] == ["crate", "released"]);
        let users =
            Vec::from_iter(modules.0.iter().filter(|(_, code)| uses_released(code)).map(|(path, _)| path));
        assert!(users.is_empty(), "{users:?} of {name} import the adapters for released programs");
    }
}

#[test]
fn a_cycle_is_found_through_groups_paths_and_reexports() {
    let files = [
        ("", "pub use b::inner::Thing;"),
        ("a", "use crate::{c::Leaf, Thing};"),
        ("b", "mod inner;"),
        ("b inner", "fn f() { super::super::a::g() }"),
        ("c", "use std::fmt;"),
    ];
    let module =
        |(path, code): (&str, &str)| (path.split_whitespace().map(String::from).collect(), code.into());
    assert_eq!(Modules(files.map(module).into()).in_cycles(), ["a", "b::inner"]);
}

impl Modules {
    /// Tests and released adapters are left out.
    fn of(name: &str) -> Self {
        let root = workspace().join("node").join(name).join("src");
        let mut modules = BTreeMap::new();
        for file in rust_files(&root) {
            let relative = file.strip_prefix(&root).expect("it lies there").with_extension("");
            let names = relative.iter().map(|name| name.to_string_lossy().into_owned());
            let path: Path = names.filter(|name| name != "mod" && name != "lib").collect();
            if !path.iter().any(|name| name.ends_with("tests") || name == "released") {
                modules.insert(path, code_of(&file));
            }
        }
        Self(modules)
    }

    fn in_cycles(&self) -> Vec<String> {
        let imports: BTreeMap<_, _> =
            self.0.keys().map(|module| (module, self.imported_by(module))).collect();
        let reaches_itself = |start: &&Path| {
            let mut reached = BTreeSet::new();
            let mut open = Vec::from_iter(&imports[start]);
            while let Some(module) = open.pop() {
                if reached.insert(module) {
                    open.extend(&imports[module]);
                }
            }
            reached.contains(start)
        };
        self.0.keys().filter(reaches_itself).map(|module| module.join("::")).collect()
    }

    fn imported_by(&self, module: &Path) -> BTreeSet<Path> {
        let paths = paths_in(&self.0[module]);
        paths.iter().filter_map(|path| self.home_of(module, path)).filter(|home| home != module).collect()
    }

    /// The module that defines what `path` names in `module`; `None` for an item of another crate.
    fn home_of(&self, module: &Path, path: &[String]) -> Option<Path> {
        let mut home = module.clone();
        for (position, name) in path.iter().enumerate() {
            let child = [&home[..], std::slice::from_ref(name)].concat();
            match name.as_str() {
                "crate" => home.clear(),
                "super" => drop(home.pop()),
                "self" => {}
                "released" => return None,
                _ if self.0.contains_key(&child) => home = child,
                _ if position == 0 => return None,
                _ => {
                    // An item that `home` has only imported lies elsewhere.
                    let imports =
                        self.0[&home].split("use ").skip(1).filter_map(|rest| rest.split(';').next());
                    return match imports.flat_map(paths_in).find(|import| import.last() == Some(name)) {
                        Some(import) => self.home_of(&home, &import),
                        None => Some(home),
                    };
                }
            }
        }
        Some(home)
    }
}

/// All paths with `::` in some code. `a::{b, c}` counts as `a::b` and `a::c`.
fn paths_in(code: &str) -> Vec<Path> {
    let mut paths = Vec::new();
    let mut groups: Vec<Path> = Vec::new();
    let mut word = String::new();
    for letter in code.chars().chain([' ']) {
        if letter.is_alphanumeric() || letter == '_' || letter == ':' {
            word.push(letter);
            continue;
        }
        let mut path = groups.last().cloned().unwrap_or_default();
        path.extend(word.split("::").filter(|name| !name.is_empty()).map(String::from));
        if letter == '{' && word.ends_with("::") {
            groups.push(path);
        } else if !word.is_empty() && path.len() > 1 {
            paths.push(path);
        }
        if letter == '}' {
            groups.pop();
        }
        word.clear();
    }
    paths
}
