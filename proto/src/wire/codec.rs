//! Messages to bytes and back: [`VERSION`], then bincode (little-endian, integers of variable length).

use bincode::{
    config::{self, Configuration},
    error::DecodeError,
};
use serde::{Serialize, de::DeserializeOwned};

/// The version of this protocol; a peer that speaks another is refused at its greeting.
pub const VERSION: u8 = 3;

/// How bodies of messages are written. Part of the protocol: see [`VERSION`].
pub(super) const FORMAT: Configuration = config::standard();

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

    /// Reads the message that `body` begins with.
    #[doc(hidden)]
    fn read(body: &[u8]) -> Result<Self, DecodeError>;
}

/// Makes a type a [`Message`] of at most so many bytes, with a check of its lists.
///
/// bincode's limit is a const generic, so each type needs its own code. bincode checks declared string lengths before
/// allocating, but counts integers at full width, up to eight times their encoded size. No valid message reaches twice
/// its size limit that way, as a property test checks. The bincode limit is therefore double, which also bounds the
/// cost of a false length.
macro_rules! message {
    ($kind:ty, $bytes_max:expr, $check:expr) => {
        impl $crate::wire::Message for $kind {
            const BYTES_MAX: usize = $bytes_max;

            fn check(&self) -> Result<(), $crate::wire::WireError> {
                let check: fn(&Self) -> Result<(), $crate::wire::WireError> = $check;
                check(self)
            }

            fn read(body: &[u8]) -> Result<Self, bincode::error::DecodeError> {
                const LIMIT: usize = 2 * <$kind as $crate::wire::Message>::BYTES_MAX;
                let format = $crate::wire::codec::FORMAT.with_limit::<LIMIT>();
                bincode::serde::decode_from_slice(body, format).map(|(message, _)| message)
            }
        }
    };
}
pub(super) use message;

/// The message as bytes: [`VERSION`], then bincode. Fails when it is longer than it may be.
pub fn encode<M: Message>(message: &M) -> Result<Vec<u8>, WireError> {
    message.check()?;
    let mut bytes = vec![VERSION];
    bincode::serde::encode_into_std_write(message, &mut bytes, FORMAT).map_err(|_| WireError::Malformed)?;
    check_length::<M>(&bytes)?;
    Ok(bytes)
}

/// The message with which these bytes begin. What follows it was written by a later release, and is skipped.
pub fn decode<M: Message>(bytes: &[u8]) -> Result<M, WireError> {
    check_length::<M>(bytes)?;
    let (version, body) = bytes.split_first().ok_or(WireError::Malformed)?;
    if *version != VERSION {
        return Err(WireError::Version { got: *version });
    }
    let message = M::read(body).map_err(|_| WireError::Malformed)?;
    message.check()?;
    Ok(message)
}

fn check_length<M: Message>(bytes: &[u8]) -> Result<(), WireError> {
    let (bytes, limit) = (bytes.len(), M::BYTES_MAX);
    if bytes > limit { Err(WireError::TooLong { bytes, limit }) } else { Ok(()) }
}
