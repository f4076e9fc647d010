use bytes::{Bytes, BytesMut};
use http::Method;
use proptest::prelude::*;

use super::{
    Code,
    control::{Control, Decoder, Encoder, goaway, greeting},
    fields::{Field, Fields, FieldsError, Writer},
    frames::{Frame, Frames},
    huffman, put_varint,
    request::{HeadError, RequestHead},
    take_varint,
};

const HEADERS: u64 = 0x1;

fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, kind);
    put_varint(&mut out, payload.len() as u64);
    out.extend_from_slice(payload);
    out
}

/// All frames of a stream that comes in pieces of so many bytes; pieces of a body are one.
fn read(mut frames: Frames, stream: &[u8], piece_bytes: usize) -> Result<(Vec<Frame>, Frames), Code> {
    let mut all: Vec<Frame> = Vec::new();
    for piece in stream.chunks(piece_bytes) {
        let mut input = Bytes::copy_from_slice(piece);
        while let Some(frame) = frames.next(&mut input)? {
            match (all.last_mut(), frame) {
                (Some(Frame::Data(before)), Frame::Data(more)) => {
                    *before = [&before[..], &more].concat().into()
                }
                (_, frame) => all.push(frame),
            }
        }
        assert!(input.is_empty(), "what is there is taken");
    }
    Ok((all, frames))
}

fn section(fields: &[(&str, &str)]) -> Bytes {
    let mut writer = Writer::default();
    writer.begin();
    fields.iter().for_each(|(name, value)| writer.field(name.as_bytes(), value.as_bytes()));
    writer.end();
    let mut written = writer.take();
    match Frames::of_message(usize::MAX).next(&mut written) {
        Ok(Some(Frame::Headers(section))) => section,
        other => panic!("{other:?}"),
    }
}

fn request(fields: &[(&str, &str)]) -> Result<RequestHead, HeadError> {
    RequestHead::read(section(fields), 1000, 8)
}

const GET: [(&str, &str); 4] =
    [(":method", "GET"), (":scheme", "https"), (":authority", "a.test"), (":path", "/x")];

#[test]
fn a_stream_reads_the_same_in_whatever_pieces_it_comes() {
    let strange = [frame(0x21, b"who knows"), frame(0x1f * 7 + 0x21, b"")].concat();
    let stream = [
        &strange[..],
        &frame(HEADERS, b"head"),
        &strange,
        &frame(0, b"one"),
        &frame(0, b""),
        &frame(0, b"two"),
    ]
    .concat();
    let stream = [&stream[..], &frame(HEADERS, b"end"), &strange].concat();
    for piece_bytes in 1..=stream.len() {
        let (frames, state) = read(Frames::of_message(4), &stream, piece_bytes).unwrap();
        let [Frame::Headers(head), Frame::Data(body), Frame::Headers(end)] = &frames[..] else {
            panic!("{frames:?}")
        };
        assert_eq!((&head[..], &body[..], &end[..]), (&b"head"[..], &b"onetwo"[..], &b"end"[..]));
        assert_eq!(state.end(), Ok(()));
    }
}

#[test]
fn frames_stand_where_they_may() {
    let head = frame(HEADERS, b"");
    for (stream, code) in [
        (frame(0, b"body"), Code::FrameUnexpected),
        (frame(0x4, b""), Code::FrameUnexpected),
        (frame(0x2, b""), Code::FrameUnexpected),
        ([&head[..], &frame(0x9, b"")].concat(), Code::FrameUnexpected),
        ([&head[..], &head, &frame(0, b"body")].concat(), Code::FrameUnexpected),
        ([&head[..], &head, &head].concat(), Code::FrameUnexpected),
        (frame(0xf0700, b"\0u=1"), Code::FrameUnexpected),
    ] {
        assert_eq!(read(Frames::of_message(9), &stream, 99).unwrap_err(), code, "{stream:?}");
    }
    for (stream, code) in [
        (&b""[..], Code::RequestIncomplete),
        (&frame(0x21, b"who knows"), Code::RequestIncomplete),
        (&[1], Code::Frame),
        (&[1, 9, 0], Code::Frame),
        (&[&head[..], &[0, 5, b'a']].concat(), Code::Frame),
    ] {
        let (_, state) = read(Frames::of_message(9), stream, 99).unwrap();
        assert_eq!(state.end(), Err(code), "{stream:?}");
    }
}

/// Regression: a frame that declared 2^62 bytes was buffered without limit.
#[test]
fn a_declared_length_costs_nothing() {
    let mut endless = vec![0x1];
    put_varint(&mut endless, (1 << 62) - 1);
    let (frames, state) = read(Frames::of_message(1000), &[&endless[..], &[7; 5000]].concat(), 100).unwrap();
    assert_eq!((frames, state.end()), (vec![Frame::HeadersTooLong], Ok(())));
    endless[0] = 0x21;
    let (frames, _) = read(Frames::of_message(1000), &[&endless[..], &[7; 5000]].concat(), 100).unwrap();
    assert_eq!(frames, []);
    endless[0] = 0x4;
    assert_eq!(read(Frames::of_control(), &endless, 100).unwrap_err(), Code::ExcessiveLoad);
}

#[test]
fn a_control_stream_carries_only_permitted_frames() {
    let settings = |payload: &[u8]| frame(0x4, payload);
    let id = |kind, id: u8| frame(kind, &[id]);
    let all = |frames: &[Vec<u8>]| frames.concat();
    for (stream, expected) in [
        (settings(b"\x01\x00\x07\x10\x33\x01"), Ok(())),
        (
            all(&[settings(b""), id(0xd, 3), id(0xd, 3), id(0x7, 4), id(0x7, 0), frame(0xf0700, b"\0u=0")]),
            Ok(()),
        ),
        (all(&[settings(b""), frame(0x21, &[0; 9000])]), Ok(())),
        (frame(0x21, b""), Err(Code::MissingSettings)),
        (all(&[settings(b""), settings(b"")]), Err(Code::FrameUnexpected)),
        (all(&[settings(b""), frame(0, b"a")]), Err(Code::FrameUnexpected)),
        (all(&[settings(b""), id(0xd, 3), id(0xd, 2)]), Err(Code::Id)),
        (all(&[settings(b""), id(0x7, 3), id(0x7, 4)]), Err(Code::Id)),
        (all(&[settings(b""), id(0x3, 0)]), Err(Code::Id)),
        (all(&[settings(b""), frame(0x7, b"\0\0")]), Err(Code::Frame)),
        (all(&[settings(b""), frame(0xf0700, b"\x02u=0")]), Err(Code::Id)),
        (all(&[settings(b""), frame(0xf0701, b"\0u=0")]), Err(Code::Id)),
        (all(&[settings(b""), frame(0xf0700, b"")]), Err(Code::Frame)),
        (settings(b"\x06"), Err(Code::Frame)),
        (settings(b"\x02\x00"), Err(Code::Settings)),
        (settings(b"\x06\x00\x06\x01"), Err(Code::Settings)),
    ] {
        let taken = stream
            .chunks(3)
            .map(Bytes::copy_from_slice)
            .try_fold(Control::default(), |mut control, piece| {
                control.take(piece, |_, _| {}).map(|()| control)
            });
        assert_eq!(taken.map(drop), expected, "{stream:?}");
    }
}

#[test]
fn qpack_streams_accept_few_instructions() {
    assert_eq!(Encoder.take(&[0x20, 0x20]), Ok(()));
    assert_eq!(Encoder.take(&[0x3f, 0x01]), Err(Code::EncoderStream));
    let mut decoder = Decoder::default();
    // Streams 3 and 1000 were cancelled.
    assert_eq!(decoder.take(&[0x43, 0x7f, 0xa9]), Ok(()));
    assert_eq!(decoder.take(&[0x07, 0x40]), Ok(()));
    assert_eq!(decoder.take(&[0x81]), Err(Code::DecoderStream));
    assert_eq!(
        Decoder::default().take(&[0x7f; 1]).and(Decoder::default().take(&[0x00])),
        Err(Code::DecoderStream)
    );
    assert_eq!(decoder.take(&[&[0x7f][..], &[0x80; 12]].concat()), Err(Code::DecoderStream));
}

#[test]
fn our_own_control_stream_passes_our_parser() {
    let greeting = greeting(32 << 10);
    assert_eq!(greeting[0], 0, "it is a control stream");
    let mut control = Control::default();
    assert_eq!(control.take(greeting.slice(1..), |_, _| {}), Ok(()));
    assert_eq!(control.take(goaway((1 << 62) - 4), |_, _| {}), Ok(()));
    assert_eq!(control.take(goaway(8), |_, _| {}), Ok(()));
}

#[test]
fn a_head_that_contradicts_itself_is_none() {
    let head = request(&[&GET[..], &[("cookie", "a=1"), ("te", "trailers")]].concat()).unwrap();
    assert_eq!((head.method, head.headers.len()), (Method::GET, 2));
    assert_eq!((head.authority.as_deref(), head.path.as_deref()), (Some(&b"a.test"[..]), Some(&b"/x"[..])));
    assert!(request(&[(":method", "CONNECT"), (":authority", "a:1")]).is_ok());

    let with = |name, value| [&GET[..], &[(name, value)]].concat();
    for fields in [
        with(":path", "/y"),
        with(":status", "200"),
        with(":protocol", "websocket"),
        with("X", "y"),
        with("x y", "z"),
        with("", "z"),
        with("x", "a\r\nb: c"),
        with("x", "a\0b"),
        with("connection", "close"),
        with("keep-alive", "1"),
        with("proxy-connection", "close"),
        with("transfer-encoding", "chunked"),
        with("upgrade", "h2c"),
        with("te", "gzip"),
        [&[("x", "y")], &GET[..]].concat(),
        GET[1..].to_vec(),
        GET[..3].to_vec(),
        vec![GET[0], GET[2], GET[3]],
        vec![(":method", "CONNECT"), (":scheme", "https"), (":authority", "a:1"), (":path", "/")],
        vec![(":method", "G T"), GET[1], GET[2], GET[3]],
        vec![],
    ] {
        assert_eq!(request(&fields), Err(HeadError::Malformed), "{fields:?}");
    }
    let long = "y".repeat(1000);
    assert_eq!(request(&with("x", &long)), Err(HeadError::TooLarge));
    assert_eq!(request(&[&GET[..], &[("x", "y"); 9]].concat()), Err(HeadError::TooLarge));
}

#[test]
fn a_reference_to_the_dynamic_table_is_refused() {
    // A required entry; a base below none; an indexed field of the dynamic table, and three more ways to name one.
    for section in
        [&b"\x02\0"[..], b"\0\x80", b"\0\0\x80", b"\0\0\x40\0", b"\0\0\x10", b"\0\0\0\0", b"", b"\0"]
    {
        let read =
            Fields::read(Bytes::from_static(section), 1000).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        assert_eq!(read, Err(FieldsError::Malformed), "{section:?}");
    }
}

/// RFC 7541 appendix C.4 and C.6.
#[test]
fn the_code_is_that_of_the_standard() {
    for (text, code) in [
        ("www.example.com", "f1e3c2e5f23a6ba0ab90f4ff"),
        ("no-cache", "a8eb10649cbf"),
        ("custom-value", "25a849e95bb8e8b4bf"),
        ("302", "6402"),
        ("Mon, 21 Oct 2013 20:13:21 GMT", "d07abe941054d444a8200595040b8166e082a62d1bff"),
        ("https://www.example.com", "9d29ad171863c78f0b97c8e9ae82ae43d3"),
        (
            "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
            "94e7821dd7f2e6c7b335dfdfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
        ),
    ] {
        let mut written = BytesMut::new();
        huffman::encode(text.as_bytes(), &mut written);
        let hex = hex::encode(&written);
        assert_eq!(hex, code, "{text}");
    }
    // Padding of a whole byte, of zeros, and the end of a string inside of one.
    for code in [&b"\xff"[..], b"\x00", b"\xff\xff\xff\xff\xfc"] {
        assert_eq!(huffman::decode(code, &mut BytesMut::new()), None, "{code:?}");
    }
}

proptest! {
    #[test]
    fn an_integer_is_read_as_it_was_written(value in 0_u64..1 << 62, shift in 0..62) {
        let mut written = Vec::new();
        put_varint(&mut written, value >> shift);
        prop_assert_eq!(take_varint(&mut &written[..]), Some(value >> shift));
        prop_assert_eq!(take_varint(&mut &written[..written.len() - 1]), None);
    }

    #[test]
    fn a_string_is_read_as_it_was_written(text: Vec<u8>) {
        let (mut written, mut read) = (BytesMut::new(), BytesMut::new());
        huffman::encode(&text, &mut written);
        prop_assert_eq!(written.len(), huffman::encoded_length(&text));
        prop_assert_eq!(huffman::decode(&written, &mut read), Some(()));
        prop_assert_eq!(&read[..], &text[..]);
    }

    /// Only one string has this code: what another reader makes of it is the same.
    #[test]
    fn a_string_has_one_code(code: Vec<u8>) {
        let mut read = BytesMut::new();
        if huffman::decode(&code, &mut read).is_some() {
            let mut written = BytesMut::new();
            huffman::encode(&read, &mut written);
            prop_assert_eq!(&written[..], &code[..]);
        }
    }

    #[test]
    fn fields_are_read_as_they_were_written(
        fields in prop::collection::vec(("(:status|age|cache-control|[a-z-]{0,200})", "(200|no-store|\\PC{0,300})"), 0..20),
    ) {
        let lines: Vec<_> = fields.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        let read: Result<Vec<Field>, _> = Fields::read(section(&lines), usize::MAX).unwrap().collect();
        let expected = fields.into_iter().map(|(name, value)| Field { name: name.into(), value: value.into() });
        prop_assert_eq!(read, Ok(expected.collect()));
    }

    #[test]
    fn no_bytes_are_too_strange(stream: Vec<u8>, piece_bytes in 1..20_usize, bytes_max in 0..200_usize) {
        let whole = read(Frames::of_message(bytes_max), &stream, usize::MAX).map(|(frames, _)| frames);
        let pieces = read(Frames::of_message(bytes_max), &stream, piece_bytes).map(|(frames, _)| frames);
        prop_assert_eq!(whole, pieces);
        let _ = Control::default().take(Bytes::from(stream.clone()), |_, _| {});
        if let Ok(fields) = Fields::read(stream.into(), bytes_max) {
            let bytes: usize = fields.flatten().map(|field| field.name.len() + field.value.len() + 32).sum();
            prop_assert!(bytes <= bytes_max);
        }
    }
}
