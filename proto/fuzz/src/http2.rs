//! HTTP/2 frames and HPACK.

use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use starling_proto::http2::{Code, FieldList, Limits, Output, PREFACE, Session};

const LIMITS: Limits = Limits { streams_max: 4, head_bytes_max: 4096, output_bytes: 32 << 10 };
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM_AND_HEADERS: u8 = 5;

/// A session reads the same requests however its input is split, writes whole frames, and ends an error with GOAWAY.
pub fn frames(bytes: &[u8]) {
    let (whole, split) = (serve(bytes, usize::MAX), serve(bytes, 3));
    assert_eq!((&whole.requests, &whole.bodies, whole.error), (&split.requests, &split.bodies, split.error));
    if let Some(code) = whole.error {
        let (kind, frame) = whole.sent.last().expect("a frame was sent");
        assert_eq!((*kind, frame[16]), (GOAWAY, code as u8));
    }
}

/// Fields that one session decodes and encodes again reach a second one unchanged. Line feeds separate the blocks.
pub fn header_blocks(bytes: &[u8]) {
    let blocks = bytes.split(|byte| *byte == b'\n').zip((1..).step_by(2));
    let frames: Vec<u8> =
        blocks.flat_map(|(block, id)| frame(HEADERS, END_STREAM_AND_HEADERS, id, block)).collect();
    let first = serve(&frames, usize::MAX);
    let echoes = first.sent.iter().filter(|(kind, _)| *kind == HEADERS).flat_map(|(_, frame)| frame.clone());
    let second = serve(&echoes.collect::<Vec<_>>(), usize::MAX);
    assert_eq!((second.requests, second.error), (first.requests, None));
}

type Fields = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
struct Served {
    requests: Vec<(u32, Fields)>,
    bodies: Vec<u8>,
    error: Option<Code>,
    /// Each frame that the session wrote, with its kind.
    sent: Vec<(u8, Bytes)>,
}

/// Feeds frames to a new session in pieces, and responds to each request with its own fields.
fn serve(frames: &[u8], piece_bytes: usize) -> Served {
    let (mut session, mut served) = (Session::new(LIMITS), Served::default());
    let (mut input, mut fields) = (BytesMut::from(PREFACE), FieldList::default());
    input.extend(frame(SETTINGS, 0, 0, &[]));
    let mut pieces = frames.chunks(piece_bytes);
    while served.error.is_none() {
        let waiting = input.len();
        match session.receive(&mut input, &mut fields) {
            Ok(Some(request)) if fields.size() <= LIMITS.head_bytes_max => {
                let is_sent = session.send_fields(request.id, fields.iter(), !request.has_body).is_ok();
                assert!(is_sent, "a new stream takes a response");
                let owned = fields.iter().map(|(name, value)| (name.to_vec(), value.to_vec()));
                served.requests.push((request.id, owned.collect()));
                if !request.has_body {
                    session.release(request.id);
                } else if session.request_head(request.id, &fields, 16).is_ok() {
                    session.send_data(request.id, "body".into(), false).expect("the stream is open");
                }
            }
            Ok(Some(request)) => session.release(request.id),
            Ok(None) if input.len() < waiting || session.has_output() => {}
            Ok(None) => match pieces.next() {
                Some(piece) => input.extend_from_slice(piece),
                None => break,
            },
            Err(code) => served.error = Some(code),
        }
        drain(&mut session, &mut served.sent);
    }
    for (id, _) in &served.requests {
        while let Poll::Ready(Some(Ok(data))) = session.poll_body(&Context::from_waker(Waker::noop()), *id) {
            served.bodies.extend(data);
        }
    }
    served
}

fn drain(session: &mut Session, sent: &mut Vec<(u8, Bytes)>) {
    let (mut output, mut bytes) = (Output::default(), BytesMut::new());
    loop {
        session.swap_output(&mut output);
        if !output.has_remaining() {
            break;
        }
        bytes.put(&mut output);
    }
    while !bytes.is_empty() {
        let (length, kind) = ((&bytes[..]).get_uint(3) as usize, bytes[3]);
        assert!(length <= PAYLOAD_BYTES_MAX);
        sent.push((kind, bytes.split_to(9 + length).freeze()));
    }
}

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
}
