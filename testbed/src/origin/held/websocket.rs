//! As much of WebSockets (RFC 6455) as an echo needs: the handshake, and binary messages of one short frame.

use std::io;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The first byte of a final, binary frame (section 5.2).
const BINARY: u8 = 0x82;
const MASKED: u8 = 0x80;
/// A longer message needs a longer length field.
const MESSAGE_BYTES_MAX: u8 = 125;

/// The `Sec-WebSocket-Accept` for a key (section 4.2.2).
pub fn accept(key: &[u8]) -> String {
    let text = [key, b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"].concat();
    BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &text))
}

/// Frames a message. Only clients have a mask (section 5.3).
pub fn frame(message: &[u8], mask: Option<[u8; 4]>) -> Vec<u8> {
    assert!(message.len() <= MESSAGE_BYTES_MAX.into(), "a message fits a short frame");
    let length = message.len() as u8;
    match mask {
        Some(mask) => [&[BINARY, MASKED | length], &mask[..], &masked(message, mask)].concat(),
        None => [&[BINARY, length], message].concat(),
    }
}

/// Reads a message. Any other frame is an error.
pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let [kind, second] = from.read_u16().await?.to_be_bytes();
    let length = second & !MASKED;
    if kind != BINARY || length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!("a frame begins with {kind:02x} {second:02x}")));
    }
    let mask = if second & MASKED == 0 { [0; 4] } else { from.read_u32().await?.to_be_bytes() };
    let mut message = vec![0; length.into()];
    from.read_exact(&mut message).await?;
    Ok(masked(&message, mask).into())
}

fn masked(message: &[u8], mask: [u8; 4]) -> Vec<u8> {
    message.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_examples_of_the_rfc_hold() {
        assert_eq!(accept(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        let framed = frame(b"Hello", Some([0x37, 0xfa, 0x21, 0x3d]));
        assert_eq!(framed[1..], [0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58]);
        assert_eq!(read(&mut &framed[..]).await.unwrap(), "Hello");
    }
}
