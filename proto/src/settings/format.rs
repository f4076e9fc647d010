//! The syntax of one value, and the message for text that does not fit it.

use super::{Content, Section};

/// The syntax and range of a value. [`Self::default`], [`Self::optional`] and their kin make a key of it.
pub struct Format<T> {
    /// Completes "found X, but this is ...".
    wanted: String,
    is_secret: bool,
    parse: Box<Parse<T>>,
}

/// An error without a message means that the text is not what is wanted.
type Parse<T> = dyn Fn(&str) -> Result<T, Option<String>> + Send + Sync;

impl<T: 'static> Format<T> {
    pub fn new(wanted: &str, parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static) -> Self {
        Self {
            wanted: wanted.to_owned(),
            is_secret: false,
            parse: Box::new(move |text| parse(text).ok_or(None)),
        }
    }

    pub fn map<U: 'static>(self, map: fn(T) -> U) -> Format<U> {
        self.try_map(move |value| Ok(map(value)))
    }

    /// The error is the whole message, so a value that may hold a secret need not appear in it.
    pub fn try_map<U>(self, map: impl Fn(T) -> Result<U, String> + Send + Sync + 'static) -> Format<U> {
        let Self { wanted, is_secret, parse } = self;
        Format { wanted, is_secret, parse: Box::new(move |text| map(parse(text)?).map_err(Some)) }
    }

    /// Adds a rule, whose text completes "found X, but ...".
    pub fn rule(self, rule: &'static str, holds: fn(&T) -> bool) -> Self
    where
        T: std::fmt::Debug,
    {
        self.try_map(
            move |value| if holds(&value) { Ok(value) } else { Err(format!("found {value:?}, but {rule}")) },
        )
    }

    /// The value must be in quotes, and no message repeats it.
    pub fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    pub(super) fn read(&self, section: &Section<'_>) -> Option<T> {
        let value = section.value?;
        let parsed = match &value.content {
            Content::Text(text) => (self.parse)(text),
            _ if self.is_secret => Err(Some(format!("{} is text, in quotes", self.wanted))),
            Content::Bare(text) => (self.parse)(text),
            _ => Err(None),
        };
        let mismatch = || format!("found {value}, but this is {}", self.wanted);
        parsed.map_err(|message| section.reject(message.unwrap_or_else(mismatch))).ok()
    }

    pub(super) fn constant(&self, text: &str) -> T {
        (self.parse)(text).unwrap_or_else(|_| panic!("the default {text:?} is not {}", self.wanted))
    }

    /// What is wanted, without the examples.
    pub(super) fn summary(&self) -> String {
        without_examples(&self.wanted)
    }
}

fn without_examples(wanted: &str) -> String {
    let end = [": ", ", such as"].into_iter().filter_map(|mark| wanted.find(mark)).min();
    wanted[..end.unwrap_or(wanted.len())].to_owned()
}
