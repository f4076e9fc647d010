//! HTTP/3 frames and QPACK.

use starling_proto::http3::{
    control::Control,
    frames::{Frame, Frames},
    request::RequestHead,
};

const BYTES_MAX: usize = 32 << 10;

/// Any bytes are read as a control stream and as a request stream.
pub fn frames(bytes: &[u8]) {
    let _ = Control::default().take(bytes.to_vec().into(), |_, _| {});
    let mut frames = Frames::of_message(BYTES_MAX);
    for piece in bytes.chunks(100) {
        let mut input = piece.to_vec().into();
        loop {
            match frames.next(&mut input) {
                Ok(Some(Frame::Headers(section))) => drop(RequestHead::read(section, BYTES_MAX, 100)),
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}
