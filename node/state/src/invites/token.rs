//! The text that an operator carries to a new machine.

use std::{fmt, str::FromStr};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use starling_proto::{
    NodeId,
    codec::{Codec, Trailing},
};

const PREFIX: &str = "starling-invite-";
const CODEC: Codec<{ 16 << 10 }> = Codec { version: 1, bytes_max: 4 << 10, trailing: Trailing::Skipped };

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteToken {
    /// The cluster's public key, by which the machine recognises the mesh.
    pub cluster: NodeId,
    /// The catalog holds only its hash.
    pub secret: [u8; 16],
    /// The mesh addresses of nodes that hold the cluster key, as `HOST:PORT`.
    pub addresses: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a token of `starling cluster invite`, which begins with {PREFIX}")]
    Prefix,
    #[error("the token is incomplete or damaged: copy all of it")]
    Damaged,
    #[error("a later release made this token: install that release here")]
    Later,
}

impl fmt::Display for InviteToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = CODEC.encode(self).map_err(|_| fmt::Error)?;
        write!(out, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for InviteToken {
    type Err = TokenError;

    /// Ignores white space, since a terminal or a mail program may have broken the line.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text: String = text.split_whitespace().collect();
        let encoded = text.strip_prefix(PREFIX).ok_or(TokenError::Prefix)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Damaged)?;
        CODEC
            .decode(&bytes)
            .map_err(|error| if CODEC.is_later(&error) { TokenError::Later } else { TokenError::Damaged })
    }
}
