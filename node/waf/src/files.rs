//! Which files of a rule set are loaded, and in which order.

use starling_inputs::waf::SETUP_EXAMPLE;
pub use starling_inputs::waf::{DEBIAN_SETUP, is_rule_file};

const SETUP: &str = "crs-setup.conf";
const INITIALIZATION: &str = "rules/REQUEST-901-INITIALIZATION.conf";

pub type File<'a> = (&'a str, &'a [u8]);

/// The files with directives, in the order that the Core Rule Set prescribes.
pub fn in_order<'a>(files: &[File<'a>]) -> Vec<File<'a>> {
    let roots = files.iter().filter_map(|(path, _)| path.strip_suffix(INITIALIZATION));
    let root = roots.min_by_key(|root| root.len());
    let is_aside =
        |path: &str| root.and_then(|root| path.strip_prefix(root)).is_some_and(|path| !is_rule_file(path));
    let mut files: Vec<File> = files.iter().copied().filter(|(path, _)| !is_aside(path)).collect();
    let has_setup = files.iter().any(|(path, _)| name(path) == SETUP);
    files.retain(|(path, _)| path.ends_with(".conf") || (!has_setup && name(path) == SETUP_EXAMPLE));
    files.sort_by_key(|(path, _)| {
        let rank = match name(path) {
            SETUP | SETUP_EXAMPLE => 0,
            name if name.ends_with("-config.conf") => 1,
            name if name.ends_with("-before.conf") => 2,
            name if name.ends_with("-after.conf") => 4,
            _ => 3,
        };
        (rank, name(path), *path)
    });
    files
}

/// The data file that a rule in the file `from` names.
pub fn data<'a>(files: &[File<'a>], from: &str, relative: &str) -> Option<&'a [u8]> {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    let wanted = parts.join("/");
    files.iter().find(|(path, _)| *path == wanted).map(|(_, bytes)| *bytes)
}

fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
