//! What rules read: variables, targets with keys, and text with macros.

use std::collections::HashMap;

use crate::pattern::{Pattern, Syntax};

macro_rules! variables {
    ($($variant:ident $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Variable {
            $($variant,)*
        }

        impl Variable {
            pub const ALL: &[(Self, &str)] = &[$((Self::$variant, $name),)*];
        }
    };
}

variables! {
    Args "ARGS",
    ArgsNames "ARGS_NAMES",
    ArgsGet "ARGS_GET",
    ArgsGetNames "ARGS_GET_NAMES",
    ArgsPost "ARGS_POST",
    ArgsPostNames "ARGS_POST_NAMES",
    Files "FILES",
    FilesNames "FILES_NAMES",
    MultipartPartHeaders "MULTIPART_PART_HEADERS",
    Cookies "REQUEST_COOKIES",
    CookiesNames "REQUEST_COOKIES_NAMES",
    Headers "REQUEST_HEADERS",
    HeadersNames "REQUEST_HEADERS_NAMES",
    Tx "TX",
    MatchedVars "MATCHED_VARS",
    MatchedVarsNames "MATCHED_VARS_NAMES",
    // The rest have no keys.
    MatchedVar "MATCHED_VAR",
    MatchedVarName "MATCHED_VAR_NAME",
    ArgsCombinedSize "ARGS_COMBINED_SIZE",
    FilesCombinedSize "FILES_COMBINED_SIZE",
    QueryString "QUERY_STRING",
    RemoteAddr "REMOTE_ADDR",
    BodyError "REQBODY_ERROR",
    BodyErrorMessage "REQBODY_ERROR_MSG",
    BodyProcessor "REQBODY_PROCESSOR",
    Basename "REQUEST_BASENAME",
    Body "REQUEST_BODY",
    BodyLength "REQUEST_BODY_LENGTH",
    Filename "REQUEST_FILENAME",
    Line "REQUEST_LINE",
    Method "REQUEST_METHOD",
    Protocol "REQUEST_PROTOCOL",
    Uri "REQUEST_URI",
    UriRaw "REQUEST_URI_RAW",
    XmlText "XML:/*",
    XmlAttributes "XML://@*",
    // It never has a value.
    Absent "",
}

/// These need other requests, a clock or a database.
const UNAVAILABLE: [&str; 4] = ["DURATION", "GEO", "IP", "UNIQUE_ID"];
const OF_RESPONSES: [&str; 3] = ["RESPONSE_BODY", "RESPONSE_HEADERS", "RESPONSE_STATUS"];

impl Variable {
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub fn has_keys(self) -> bool {
        (self as usize) < Self::MatchedVar as usize
    }

    fn parse(name: &str) -> Option<Self> {
        let known = Self::ALL.iter().find(|(_, known)| !name.is_empty() && known.eq_ignore_ascii_case(name));
        known.map(|(variable, _)| *variable)
    }
}

/// The number of a `TX` variable whose name stands in the rules. The first ten are the captured groups.
pub type Slot = usize;

pub struct Names {
    pub slots: HashMap<Vec<u8>, Slot>,
    pub names: Vec<Vec<u8>>,
    /// Whether a group was read since this was reset.
    pub(super) reads_group: bool,
    /// The first name since this was reset that asks for what the engine does not have.
    pub(super) unavailable: Option<String>,
}

impl Names {
    pub const GROUPS: usize = 10;
    /// These follow the groups, with the names of CRS 3 and of CRS 4. Rules cannot change them.
    pub const PARANOIA: [&str; 4] =
        ["paranoia_level", "executing_paranoia_level", "blocking_paranoia_level", "detection_paranoia_level"];
    pub const THRESHOLD: Slot = Self::GROUPS + Self::PARANOIA.len();
    pub const SAMPLING: Slot = Self::THRESHOLD + 1;
    /// The inbound scores of each paranoia level.
    pub const SCORES: std::ops::Range<Slot> = Self::SAMPLING + 1..Self::SAMPLING + 9;

    pub(super) fn new() -> Self {
        let mut names =
            Self { slots: HashMap::new(), names: Vec::new(), reads_group: false, unavailable: None };
        let groups = (0..Self::GROUPS).map(|group| group.to_string());
        let fixed =
            Self::PARANOIA.into_iter().chain(["inbound_anomaly_score_threshold", "sampling_percentage"]);
        let scores =
            (1..=4).flat_map(|level| ["", "inbound_"].map(|start| format!("{start}anomaly_score_pl{level}")));
        groups.chain(fixed.map(String::from)).chain(scores).for_each(|name| _ = names.slot(&name));
        names
    }

    pub(super) fn slot(&mut self, name: &str) -> Slot {
        *self.slots.entry(name.to_ascii_lowercase().into_bytes()).or_insert_with_key(|name| {
            self.names.push(name.clone());
            self.names.len() - 1
        })
    }

    pub(super) fn lacks(&mut self, what: &str) {
        self.unavailable.get_or_insert_with(|| what.to_owned());
    }
}

pub struct Target {
    pub variable: Variable,
    pub key: Key,
    /// `&`: the number of values, in place of the values.
    pub is_count: bool,
}

pub enum Key {
    Any,
    Name(String),
    Pattern(Box<Pattern>),
    Slot(Slot),
}

impl Target {
    /// Splits a list at `|` into its targets and its exceptions.
    pub(super) fn parse_list(mut list: &str, names: &mut Names) -> Result<(Vec<Self>, Vec<Self>), String> {
        let (mut targets, mut exceptions) = (Vec::new(), Vec::new());
        while !list.is_empty() {
            let mut end = list.find('|').unwrap_or(list.len());
            // A pattern may contain the separator.
            if let Some((name, key)) = list[..end].split_once(':')
                && key.trim_start_matches('\'').starts_with('/')
                && !name.to_ascii_uppercase().ends_with("XML")
            {
                let closing = if key.starts_with('\'') { "/'|" } else { "/|" };
                end = list.find(closing).map_or(list.len(), |at| at + closing.len() - 1);
            }
            match list[..end].strip_prefix('!') {
                Some(exception) => exceptions.push(Self::parse(exception, names)?),
                None => targets.push(Self::parse(&list[..end], names)?),
            }
            list = list.get(end + 1..).unwrap_or_default();
        }
        Ok((targets, exceptions))
    }

    pub(super) fn parse(text: &str, names: &mut Names) -> Result<Self, String> {
        let (text, is_count) = text.strip_prefix('&').map_or((text, false), |text| (text, true));
        if let Some(variable) = Variable::parse(text) {
            return Ok(Self { variable, key: Key::Any, is_count });
        }
        let (name, key) = text.split_once(':').unwrap_or((text, ""));
        if UNAVAILABLE.iter().chain(&OF_RESPONSES).any(|known| known.eq_ignore_ascii_case(name)) {
            names.lacks(name);
            return Ok(Self { variable: Variable::Absent, key: Key::Any, is_count });
        }
        let variable = Variable::parse(name).filter(|variable| variable.has_keys());
        let variable = variable.ok_or_else(|| format!("the variable `{text}` is not supported"))?;
        let key = key.trim_matches('\'');
        let key = match key.strip_prefix('/').and_then(|key| key.strip_suffix('/')) {
            Some(pattern) => {
                Key::Pattern(Pattern::new(&Syntax::parse(pattern.as_bytes(), true)?, false)?.into())
            }
            None if key.contains("%{") => return Err("a key cannot contain a macro".into()),
            None if variable == Variable::Tx => Key::Slot(names.slot(key)),
            None => Key::Name(key.to_owned()),
        };
        names.reads_group |= matches!(key, Key::Slot(..Names::GROUPS));
        Ok(Self { variable, key, is_count })
    }
}

/// Text with macros such as `%{tx.score}`.
pub struct Template(pub Vec<Piece>);

pub enum Piece {
    Text(String),
    /// The first value of the target.
    Macro(Target),
}

impl Template {
    pub(super) fn parse(mut text: &str, names: &mut Names) -> Result<Self, String> {
        let mut pieces = Vec::new();
        while let Some((before, name, after)) = Self::split(text) {
            pieces.extend((!before.is_empty()).then(|| Piece::Text(before.to_owned())));
            pieces.push(Piece::Macro(Target::parse(&name.replacen('.', ":", 1), names)?));
            text = after;
        }
        pieces.extend((!text.is_empty()).then(|| Piece::Text(text.to_owned())));
        Ok(Self(pieces))
    }

    /// The text before the first macro, its name, and the text behind it.
    pub(super) fn split(text: &str) -> Option<(&str, &str, &str)> {
        let is_macro = |at: &usize| text[at + 2..].starts_with(|first: char| first.is_ascii_alphabetic());
        let start = text.match_indices("%{").map(|(at, _)| at).find(is_macro)?;
        let (name, after) = text[start + 2..].split_once('}')?;
        Some((&text[..start], name, after))
    }
}
