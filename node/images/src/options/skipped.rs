//! The names of the options that have no effect on a picture.

use std::fmt;

const NAMES_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 24;

/// It shows them separated by spaces. They are few, short and plain, so that they can stand in a header field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Skipped(Vec<String>);

impl Skipped {
    pub fn add(&mut self, name: &str) {
        let plain = |c: char| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' };
        let name: String = name.chars().take(NAME_BYTES_MAX).map(plain).collect();
        if self.0.len() < NAMES_MAX && !name.is_empty() && !self.0.contains(&name) {
            self.0.push(name);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<&'a str> for Skipped {
    fn from_iter<T: IntoIterator<Item = &'a str>>(names: T) -> Self {
        let mut skipped = Self::default();
        names.into_iter().for_each(|name| skipped.add(name));
        skipped
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(" "))
    }
}
