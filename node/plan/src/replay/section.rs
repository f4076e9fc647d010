//! The parts of a site that advice names.

/// Paths with these words are personal, whatever their sizes.
#[rustfmt::skip]
const PERSONAL: [&str; 23] = [
    "account", "admin", "auth", "basket", "cart", "checkout", "dashboard", "login", "logout", "me", "my", "oauth", "order",
    "orders", "password", "payment", "profile", "session", "settings", "signin", "signup", "user", "users",
];
#[rustfmt::skip]
const LANGUAGES: [&str; 24] = [
    "ar", "cs", "da", "de", "el", "en", "es", "fi", "fr", "he", "hi", "hu", "it", "ja", "ko", "nl", "no", "pl", "pt", "ru", "sv",
    "tr", "uk", "zh",
];
const PATH: &str = "http.request.uri.path";

#[derive(Default)]
pub(super) struct Section {
    pub service: String,
    pub path: String,
    pub shape: Shape,
    /// The words that were seen in its paths. Such paths do not belong to it.
    pub personal: Words,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Shape {
    #[default]
    File,
    Directory,
    /// What lies directly in a directory that holds a whole site, such as that of a language.
    Children,
    /// The pages in the root that have a title or a number as their name, which are too many to list.
    Titles,
}

/// A set of the personal words.
#[derive(Clone, Copy, Default)]
pub(super) struct Words(pub u32);

impl Section {
    /// The path and the shape of the section that has this path.
    pub fn locate(path: &str) -> (&str, Shape) {
        let Some(mut rest) = path.strip_prefix('/') else { return ("", Shape::File) };
        while let Some((_, below)) = rest.split_once('/').filter(|(name, _)| holds_a_site(name)) {
            rest = below;
        }
        let root = &path[..path.len() - rest.len()];
        match rest.split_once('/') {
            None | Some((_, "")) if root.len() > 1 => (root, Shape::Children),
            None | Some((_, "")) if is_title(rest) => (root, Shape::Titles),
            Some((name, _)) => (&path[..=root.len() + name.len()], Shape::Directory),
            None => (path, Shape::File),
        }
    }

    pub fn name(&self) -> String {
        match self.shape {
            Shape::File | Shape::Directory => self.path.clone(),
            Shape::Children => format!("{}NAME", self.path),
            Shape::Titles => "/A-TITLE".to_owned(),
        }
    }

    pub fn condition(&self) -> String {
        let path = &self.path;
        match self.shape {
            Shape::File => format!("{PATH} eq \"{path}\""),
            Shape::Directory => format!("starts_with({PATH}, \"{path}\")"),
            Shape::Children => format!("{PATH} matches \"^{path}[^/]*/?$\""),
            Shape::Titles => format!("{PATH} matches \"^/[^/.]*[-0-9][^/.]*(/|[.]html)?$\""),
        }
    }
}

impl Words {
    pub fn of(path: &str) -> Self {
        let words = path.as_bytes().split(|byte| !byte.is_ascii_alphabetic()).filter(|word| word.len() > 1);
        let position =
            |word: &[u8]| PERSONAL.iter().position(|known| word.eq_ignore_ascii_case(known.as_bytes()));
        Self(words.filter_map(position).fold(0, |set, at| set | 1 << at))
    }

    pub fn list(self) -> Vec<&'static str> {
        (0..PERSONAL.len()).filter(|at| self.0 >> at & 1 == 1).map(|at| PERSONAL[at]).collect()
    }

    /// The condition for a path without any personal word, since a log need not show all that a site has.
    pub fn exclusion() -> String {
        format!("not {PATH} matches \"(?i)[^a-z]({})([^a-z]|$)\"", PERSONAL.join("|"))
    }
}

/// Whether a directory is that of a language, or of an API or its version.
fn holds_a_site(name: &str) -> bool {
    match name.as_bytes() {
        b"api" | [b'v', b'0'..=b'9'] => true,
        [_, _] | [_, _, b'-' | b'_', _, _] => name.get(..2).is_some_and(|code| LANGUAGES.contains(&code)),
        _ => false,
    }
}

fn is_title(name: &str) -> bool {
    let name = name.strip_suffix(".html").unwrap_or(name);
    !name.contains('.') && name.bytes().any(|byte| byte == b'-' || byte.is_ascii_digit())
}
