//! A file has the same name in a release or an archive, whichever system it comes from.

use std::path::MAIN_SEPARATOR;

use icu_normalizer::ComposingNormalizer;

/// A relative path of this system as Linux would have it.
pub fn with_slashes(path: &str) -> String {
    of_system(path, MAIN_SEPARATOR, cfg!(target_os = "macos"))
}

/// Programs of macOS write `é` as a letter and an accent, and find the file under both spellings. Links in pages have the composed
/// one, and so does a checkout on Linux, since git composes the names.
fn of_system(path: &str, separator: char, decomposes: bool) -> String {
    let path = path.replace(separator, "/");
    if decomposes { ComposingNormalizer::new_nfc().normalize(&path).into_owned() } else { path }
}

#[cfg(test)]
mod tests {
    use super::of_system;

    #[test]
    fn each_system_gives_the_name_that_linux_has() {
        assert_eq!(of_system("men\u{fc} 1\\caf\u{e9}.html", '\\', false), "men\u{fc} 1/caf\u{e9}.html");
        assert_eq!(of_system("menu\u{308} 1/cafe\u{301}.html", '/', true), "men\u{fc} 1/caf\u{e9}.html");
        assert_eq!(of_system("a\\b/cafe\u{301}", '/', false), "a\\b/cafe\u{301}");
    }
}
