//! An exclusion keeps rules of the firewall from some requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const RULES_MAX: usize = 200;

/// Keeps rules from the requests for a path. With `parameter`, `cookie` or `header`, the rules still inspect all else.
// A member that is ignored would make it wider than it was meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "WafExclusion")]
pub struct Exclusion {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// A final `*` makes it a prefix. The default is all paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Only requests with this method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Only requests whose body has this type, such as `text/calendar`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameter: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
}

impl Exclusion {
    /// The level of rules from which nodes know `method` and `content_type`.
    pub const CONDITIONS_LEVEL: u8 = 4;

    /// Equal exclusions have the same id on all nodes.
    pub fn id(&self) -> String {
        blake3::hash(self.to_json().as_bytes()).to_hex()[..12].to_owned()
    }

    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The key and the name of the part that it is limited to.
    pub fn part(&self) -> Option<(&'static str, &str)> {
        self.parts().next()
    }

    /// Whether it has a `method` or a `content_type`.
    pub fn is_conditional(&self) -> bool {
        self.method.is_some() || self.content_type.is_some()
    }

    /// The error has a key and a message.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        if !(1..=RULES_MAX).contains(&(self.rules.len() + self.tags.len())) {
            return Err(("rules", "an exclusion has 1 to 200 `rules` and `tags`"));
        }
        if let Some((key, _)) = self.parts().nth(1).or(self.part().filter(|(_, name)| name.is_empty())) {
            return Err((key, "an exclusion names at most one `parameter`, `cookie` or `header`"));
        }
        if self.method.as_deref().is_some_and(|method| !is_word(method)) {
            return Err(("method", "a method is one word, such as `PUT`"));
        }
        if self.content_type.as_deref().is_some_and(|name| !is_media_type(name)) {
            return Err((
                "content_type",
                "a content type has no parameters or wildcards, as in `text/plain`",
            ));
        }
        let is_path =
            |path: &str| path.starts_with('/') && path.is_ascii() && !path.contains(['*', '?', ' ']);
        match &self.path {
            Some(path) if !is_path(path.strip_suffix('*').unwrap_or(path)) => Err((
                "path",
                "a path begins with `/`, is percent-encoded, has no query, and has a `*` only at its end",
            )),
            _ => Ok(()),
        }
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [("parameter", &self.parameter), ("cookie", &self.cookie), ("header", &self.header)];
        all.into_iter().filter_map(|(key, name)| Some((key, name.as_deref()?)))
    }
}

const NAME_BYTES_MAX: usize = 100;

pub fn is_word(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// RFC 6838 section 4.2.
pub fn is_media_type(text: &str) -> bool {
    let is_name = |name: &str| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte))
    };
    text.split_once('/').is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype))
}
