//! The functions that compute a value.

use std::{borrow::Cow, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use starling_proto::cache::{
    key::{NO_URI, split_query},
    path,
};

use super::{Pattern, Type, Value, wildcard::Wildcard};
use crate::rate::network_of;

const NO_PATH: &AsciiSet = &NO_URI.add(b'#').add(b'%').add(b'?');
const NO_COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// `url_decode` with the option `r` decodes this often.
const DECODINGS_MAX: usize = 8;

/// The names of all functions that compute a value, with their arguments.
pub(super) const FUNCTIONS: [(&str, &str); 12] = [
    ("len lower upper url_decode url_encode path_encode decode_base64 normalize_uri", "TEXT"),
    ("to_string", "VALUE"),
    ("concat", "VALUE, VALUE"),
    ("if", "CONDITION, VALUE, VALUE"),
    ("join", "ARRAY, \"SEPARATOR\""),
    ("cidr", "ADDRESS, 24, 64"),
    ("cidr6", "ADDRESS, 64"),
    ("substring", "TEXT, START, END"),
    ("remove_bytes", "TEXT, \"BYTES\""),
    ("remove_query_args", "QUERY, \"NAME\", \"NAME\""),
    ("regex_group", "TEXT, \"PATTERN\", 1"),
    ("regex_replace wildcard_replace", "TEXT, \"PATTERN\", \"REPLACEMENT\""),
];
const LACKING: &str = "bit_slice encode_base64 is_jwt_present is_jwt_valid is_timed_hmac_valid_v0 lookup_json_integer \
                       lookup_json_string sha256 split uuidv4";

pub(crate) enum Function {
    Concat,
    Lower,
    Upper,
    Len,
    Substring(i64, Option<i64>),
    /// How often, and whether `%u2601` is an escape.
    UrlDecode(usize, bool),
    NormalizeUri,
    RemoveArguments(Vec<Vec<u8>>),
    Encode(&'static AsciiSet),
    DecodeBase64,
    RemoveBytes(Vec<u8>),
    Cidr(u8, u8),
    RegexGroup(Arc<Pattern>, usize),
    RegexReplace(Arc<Pattern>, Vec<u8>),
    WildcardReplace(Wildcard, Vec<u8>),
}

/// Escapes a decoded path.
pub fn encode_path(path: &[u8]) -> Cow<'_, str> {
    percent_encode(path, NO_PATH).into()
}

impl Function {
    /// The function with this name for a first argument and further constant ones, and the type of its result.
    pub(super) fn bind(name: &str, first: Type, constants: &[Value<'_>]) -> Result<(Self, Type), String> {
        use {Type::*, Value::Number as N, Value::Text as T};
        let function = match (name, first, constants) {
            ("len", Text, []) => return Ok((Self::Len, Number)),
            ("cidr", Address, [N(v4), N(v6)]) => return Ok((Self::Cidr(*v4 as u8, *v6 as u8), Address)),
            ("cidr6", Address, [N(v6)]) => return Ok((Self::Cidr(32, *v6 as u8), Address)),
            ("to_string", _, []) => Self::Concat,
            ("lower", Text, []) => Self::Lower,
            ("upper", Text, []) => Self::Upper,
            ("substring", Text, [N(start)]) => Self::Substring(*start as i64, None),
            ("substring", Text, [N(start), N(end)]) => Self::Substring(*start as i64, Some(*end as i64)),
            ("url_decode", Text, []) => Self::UrlDecode(1, false),
            ("url_decode", Text, [T(options)]) => Self::UrlDecode(
                if options.contains(&b'r') { DECODINGS_MAX } else { 1 },
                options.contains(&b'u'),
            ),
            ("normalize_uri", Text, []) => Self::NormalizeUri,
            ("remove_query_args", Text, [T(_), ..]) => Self::RemoveArguments(
                constants.iter().map(|name| name.clone().into_text().into_owned()).collect(),
            ),
            ("url_encode", Text, []) => Self::Encode(NO_COMPONENT),
            ("path_encode", Text, []) => Self::Encode(NO_PATH),
            ("decode_base64", Text, []) => Self::DecodeBase64,
            ("remove_bytes", Text, [T(bytes)]) => Self::RemoveBytes(bytes.to_vec()),
            ("regex_group", Text, [T(pattern), N(group)]) => {
                Self::RegexGroup(Pattern::new(pattern)?, *group as usize)
            }
            ("regex_replace", Text, [T(pattern), T(with)]) => {
                Self::RegexReplace(Pattern::new(pattern)?, with.to_vec())
            }
            ("wildcard_replace", Text, [T(pattern), T(with), flags @ ..]) if flags.len() < 2 => {
                Self::WildcardReplace(Wildcard::new(pattern, flags == [Value::of("s")]), with.to_vec())
            }
            _ => return Err(usage(name)?),
        };
        Ok((function, Text))
    }

    pub(super) fn apply<'a>(&self, mut arguments: impl Iterator<Item = Value<'a>>) -> Value<'a> {
        let text = match (self, arguments.next().unwrap_or(Value::Missing)) {
            (Self::Concat, first) => {
                let mut text = first.into_text().into_owned();
                arguments.for_each(|argument| text.extend_from_slice(&argument.into_text()));
                return Value::owned(text);
            }
            (Self::Cidr(v4, v6), Value::Address(address)) => {
                return Value::Address(network_of(address, *v4, *v6));
            }
            (_, Value::Text(text)) => text,
            _ => return Value::Missing,
        };
        match self {
            Self::Concat | Self::Cidr(..) => Value::Missing,
            Self::Len => Value::Number(text.len() as f64),
            Self::Lower if !text.iter().any(u8::is_ascii_uppercase) => Value::Text(text),
            Self::Lower => Value::owned(text.to_ascii_lowercase()),
            Self::Upper => Value::owned(text.to_ascii_uppercase()),
            Self::Substring(start, end) => {
                let length = text.len() as i64;
                let at =
                    |index: i64| (if index < 0 { index + length } else { index }).clamp(0, length) as usize;
                Value::owned(text.get(at(*start)..at(end.unwrap_or(length))).unwrap_or_default())
            }
            Self::UrlDecode(times, has_unicode) => Value::Text((0..*times).fold(text, |text, _| {
                if *has_unicode { unicode_decode(&text) } else { url_decode(&text).into_owned() }.into()
            })),
            Self::NormalizeUri => match str::from_utf8(&text) {
                Ok(uri) if uri.starts_with('/') => {
                    Value::owned(path::normalised(uri) + &uri[split_query(uri).0.len()..])
                }
                _ => Value::Text(text),
            },
            Self::RemoveArguments(names) => {
                let is_kept = |argument: &&[u8]| {
                    let name = argument.split(|byte| *byte == b'=').next().unwrap_or_default();
                    names.iter().all(|known| url_decode(known) != url_decode(name))
                };
                Value::owned(text.split(|byte| *byte == b'&').filter(is_kept).collect::<Vec<_>>().join(&b'&'))
            }
            Self::Encode(set) => Value::owned(percent_encode(&text, set).to_string()),
            Self::DecodeBase64 => BASE64_STANDARD.decode(&text).map_or(Value::Missing, Value::owned),
            Self::RemoveBytes(bytes) => {
                Value::owned(text.iter().copied().filter(|byte| !bytes.contains(byte)).collect::<Vec<_>>())
            }
            Self::RegexGroup(regex, group) => {
                let found = regex.captures(&text).get_group(*group);
                Value::owned(found.map(|found| &text[found.range()]).unwrap_or_default())
            }
            Self::RegexReplace(regex, with) => Value::owned(regex.replace(&text, with)),
            Self::WildcardReplace(pattern, with) => {
                let mut groups = Vec::new();
                if !pattern.captures(&text, |range| groups.push(range)) {
                    return Value::Text(text);
                }
                Value::owned(expand(with, |group| Some(&text[groups.get(group.checked_sub(1)?)?.clone()])))
            }
        }
    }
}

/// Decodes a query's name or value.
pub(crate) fn url_decode(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'+') {
        return percent_decode(text).into();
    }
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    Cow::Owned(percent_decode(&spaced).collect())
}

/// The same with escapes like `%u2601`, which are units of UTF-16.
fn unicode_decode(mut text: &[u8]) -> Vec<u8> {
    let unit = |text: &[u8]| {
        let [b'%', b'u' | b'U', digits @ ..] = text.get(..6)? else { return None };
        Some(u16::from_be_bytes(hex::decode(digits).ok()?.try_into().ok()?))
    };
    let mut decoded = Vec::new();
    while !text.is_empty() {
        let start = (0..text.len()).find(|at| unit(&text[*at..]).is_some()).unwrap_or(text.len());
        let units: Vec<u16> = text[start..].chunks(6).map_while(unit).collect();
        decoded.extend_from_slice(&url_decode(&text[..start]));
        decoded.extend(String::from_utf16_lossy(&units).bytes());
        text = &text[start + 6 * units.len()..];
    }
    decoded
}

/// Fills in `${1}` to `${9}`. `$$` is a dollar sign.
pub(crate) fn expand<'a>(mut with: &[u8], group: impl Fn(usize) -> Option<&'a [u8]>) -> Vec<u8> {
    let mut text = Vec::new();
    loop {
        with = match with {
            [] => return text,
            [b'$', b'{', digit @ b'0'..=b'9', b'}', rest @ ..] => {
                text.extend_from_slice(group(usize::from(digit - b'0')).unwrap_or_default());
                rest
            }
            [b'$', byte @ b'$', rest @ ..] | [byte, rest @ ..] => {
                text.push(*byte);
                rest
            }
        }
    }
}

/// How to call a function. The error says that there is none of this name.
pub(super) fn usage(name: &str) -> Result<String, String> {
    match FUNCTIONS.iter().find(|(names, _)| names.split(' ').any(|known| known == name)) {
        Some((_, arguments)) => Ok(format!("write `{name}({arguments})`")),
        None if LACKING.split(' ').any(|known| known == name) => {
            Err(format!("`{name}` is a function of Cloudflare that Starling does not have"))
        }
        None => Err(format!("there is no function `{name}`")),
    }
}
