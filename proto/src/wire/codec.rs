//! Messages to bytes and back, within the limits of each kind.

use serde::{Serialize, de::DeserializeOwned};

use crate::codec::{Codec, CodecError, Trailing};

/// The version of this protocol; a peer that speaks another is refused at its greeting.
pub const VERSION: u8 = 3;

/// The format of messages. Their lengths are checked apart, so that the error can name the limit.
pub(super) const fn codec<const LIMIT: usize>() -> Codec<LIMIT> {
    Codec { version: VERSION, bytes_max: usize::MAX, trailing: Trailing::Skipped }
}

/// An encoding or decoding error. The sender is at fault, and retrying the same bytes cannot help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The protocol version differs.
    #[error("version {got} of the protocol, but {VERSION} is spoken here")]
    Version {
        /// The version byte received.
        got: u8,
    },
    /// The message exceeds its size limit.
    #[error("{bytes} bytes, but at most {limit} are allowed")]
    TooLong { bytes: usize, limit: usize },
    /// A list exceeds its length limit.
    #[error("{count} {what}, but at most {limit} are allowed")]
    TooMany { what: &'static str, count: usize, limit: usize },
    #[error("malformed")]
    Malformed,
}

/// A message with its greatest length, checked before anything is allocated. [`message!`] makes one.
pub trait Message: Serialize + DeserializeOwned {
    /// The limit on the encoded size.
    const BYTES_MAX: usize;

    /// Checks the list limits. Called before sending and after decoding.
    fn check(&self) -> Result<(), WireError>;

    /// Reads the message that `bytes` begin with.
    #[doc(hidden)]
    fn read(bytes: &[u8]) -> Result<Self, CodecError>;
}

/// Makes a type a [`Message`] of at most so many bytes, with a check of its lists.
///
/// The decoder's limit is a const generic, so each type needs its own code. It counts integers at full width, but no valid
/// message reaches twice its size limit that way, as a property test checks.
macro_rules! message {
    ($kind:ty, $bytes_max:expr, $check:expr) => {
        impl $crate::wire::Message for $kind {
            const BYTES_MAX: usize = $bytes_max;

            fn check(&self) -> Result<(), $crate::wire::WireError> {
                let check: fn(&Self) -> Result<(), $crate::wire::WireError> = $check;
                check(self)
            }

            fn read(bytes: &[u8]) -> Result<Self, $crate::codec::CodecError> {
                const LIMIT: usize = 2 * <$kind as $crate::wire::Message>::BYTES_MAX;
                $crate::wire::codec::codec::<LIMIT>().decode(bytes)
            }
        }
    };
}
pub(super) use message;

/// The message as bytes, beginning with [`VERSION`]. Fails when it is longer than it may be.
pub fn encode<M: Message>(message: &M) -> Result<Vec<u8>, WireError> {
    message.check()?;
    let bytes = codec::<0>().encode(message).map_err(|_| WireError::Malformed)?;
    check_length::<M>(&bytes)?;
    Ok(bytes)
}

/// The message with which these bytes begin. What follows it was written by a later release, and is skipped.
pub fn decode<M: Message>(bytes: &[u8]) -> Result<M, WireError> {
    check_length::<M>(bytes)?;
    let message = M::read(bytes).map_err(|error| match error {
        CodecError::Schema(Some(got)) => WireError::Version { got },
        _ => WireError::Malformed,
    })?;
    message.check()?;
    Ok(message)
}

fn check_length<M: Message>(bytes: &[u8]) -> Result<(), WireError> {
    let (bytes, limit) = (bytes.len(), M::BYTES_MAX);
    if bytes > limit { Err(WireError::TooLong { bytes, limit }) } else { Ok(()) }
}
