//! The text that an operator carries to a new machine.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use starling_base::token_text::{self, Unreadable};
use starling_proto::NodeId;

const PREFIX: &str = "starling-invite-";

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
        token_text::write(out, PREFIX, self)
    }
}

impl FromStr for InviteToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        token_text::parse(PREFIX, text).map_err(|error| match error {
            Unreadable::OtherKind => TokenError::Prefix,
            Unreadable::Damaged => TokenError::Damaged,
            Unreadable::LaterRelease => TokenError::Later,
        })
    }
}
