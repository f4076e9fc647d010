//! The text of a token that an operator carries to another machine: a prefix that names its kind, and its fields in base64.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Serialize, de::DeserializeOwned};
use starling_proto::codec::{Codec, Trailing};

const CODEC: Codec<{ 16 << 10 }> = Codec { version: 1, bytes_max: 4 << 10, trailing: Trailing::Skipped };

#[derive(Debug)]
pub enum Unreadable {
    OtherKind,
    Damaged,
    LaterRelease,
}

pub fn write(out: &mut fmt::Formatter<'_>, prefix: &str, token: &impl Serialize) -> fmt::Result {
    let bytes = CODEC.encode(token).map_err(|_| fmt::Error)?;
    write!(out, "{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Ignores white space, since a terminal or a mail program may have broken the line.
pub fn parse<Token: DeserializeOwned>(prefix: &str, text: &str) -> Result<Token, Unreadable> {
    let text: String = text.split_whitespace().collect();
    let encoded = text.strip_prefix(prefix).ok_or(Unreadable::OtherKind)?;
    let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| Unreadable::Damaged)?;
    CODEC
        .decode(&bytes)
        .map_err(|error| if CODEC.is_later(&error) { Unreadable::LaterRelease } else { Unreadable::Damaged })
}
