//! `tests/tests/protocols/http2_conformance` checks each clause of the RFC against a node. These tests cover bounds and bookkeeping.

mod order;

use std::{
    io::IoSlice,
    task::{Context, Waker},
};

use bytes::{Buf, BytesMut};
use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::{hpack::Table, *};

const LIMITS: Limits = Limits { streams_max: 8, head_bytes_max: 4096, output_bytes: 32 << 10 };
/// `GET http://a/`
const GET: &[u8] = b"\x82\x86\x84\x01\x01a";

struct Client {
    session: Session,
    input: BytesMut,
}

impl Client {
    fn new() -> Self {
        let mut client = Self { session: Session::new(LIMITS), input: PREFACE.into() };
        client.send(kind::SETTINGS, 0, 0, &[]).unwrap();
        client.read(kind::SETTINGS);
        client
    }

    fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Result<Option<Request>, Code> {
        let mut frame = Output::default();
        frame.frame(kind, flags, id, payload);
        self.input.extend_from_slice(frame.chunk());
        self.session.receive(&mut self.input, &mut FieldList::default())
    }

    fn get(&mut self, id: u32) -> bool {
        self.send(kind::HEADERS, flag::END_HEADERS | flag::END_STREAM, id, GET).unwrap().is_some()
    }

    /// Drains the output, and returns stream and payload of the frames of one kind.
    fn read(&mut self, wanted: u8) -> Vec<(u32, bytes::Bytes)> {
        let (mut output, mut frames) = (Output::default(), Vec::new());
        loop {
            if !output.has_remaining() {
                self.session.swap_output(&mut output);
            }
            let Ok(first) = output.try_get_u32() else { return frames };
            output.advance(1);
            let frame = (output.get_u32(), output.copy_to_bytes(first as usize >> 8));
            frames.extend((first as u8 == wanted).then_some(frame));
        }
    }
}

#[test]
fn the_examples_of_rfc_7541_appendix_c4_are_decoded() {
    let (mut table, mut fields) = (Table::default(), FieldList::default());
    table
        .decode(b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff", 4096, &mut fields)
        .unwrap();
    table.decode(b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf", 4096, &mut fields).unwrap();
    let text: Vec<_> = fields.iter().flat_map(|(name, value)| [name, value]).collect();
    assert_eq!(
        text.join(&b' '),
        b":method GET :scheme http :path / :authority www.example.com cache-control no-cache"
    );
}

#[test]
fn a_field_in_the_table_is_found_among_others_with_the_same_hint() {
    let mut encoder = Table::default();
    let mut encode = |number: u32| {
        let mut block = BytesMut::new();
        encoder.encode([(&b"via"[..], number.to_string().as_bytes())].into_iter(), &mut block);
        block
    };
    for newest in 1000..1600 {
        assert!(encode(newest).len() > 1);
        for age in [0, 0, 7, 7, 60].into_iter().filter(|age| newest - age >= 1000) {
            assert_eq!(encode(newest - age)[..], [0x80 + 62 + age as u8]);
        }
    }
}

#[test]
fn waiting_streams_take_turns() {
    let mut client = Client::new();
    for id in [1, 3, 5] {
        client.get(id);
        client.session.send_data(id, vec![0; 65_535].into(), true).unwrap();
        client.read(kind::DATA);
    }
    client.send(kind::WINDOW_UPDATE, 0, 0, &60_000_u32.to_be_bytes()).unwrap();
    assert_eq!(client.read(kind::DATA).iter().map(|(id, _)| *id).collect::<Vec<_>>(), [3, 5, 3, 5]);
}

#[test]
fn an_urgent_stream_goes_first() {
    let mut client = Client::new();
    for (id, priority) in [(1, "u=5"), (3, "u=5, i"), (5, "u=0")] {
        client.get(id);
        client.session.prioritise(id, &[("priority", priority)].into_iter().collect());
        client.session.send_data(id, vec![0; 65_535].into(), true).unwrap();
        client.read(kind::DATA);
    }
    client.send(kind::WINDOW_UPDATE, 0, 0, &70_000_u32.to_be_bytes()).unwrap();
    let order: Vec<u32> = client.read(kind::DATA).iter().map(|(id, _)| *id).collect();
    assert_eq!(
        order.split_last().map(|(last, before)| (*last, before.iter().all(|id| *id == 5))),
        Some((3, true))
    );
}

#[test]
fn all_cookies_count_as_one_field() {
    let mut client = Client::new();
    for (id, name, refusal) in
        [(1, "cookie", None), (3, "accept", Some(crate::http3::request::HeadError::TooLarge))]
    {
        client.get(id);
        let pseudo = [(":method", "GET"), (":scheme", "http"), (":path", "/")];
        let fields: FieldList = pseudo.into_iter().chain([(name, "a=1"); 70]).collect();
        assert_eq!(client.session.checked_head(id, &fields, 50).err(), refusal, "{name}");
    }
}

#[test]
fn new_streams_do_not_starve_an_old_one() {
    let mut client = Client::new();
    client.get(1);
    client.send(kind::WINDOW_UPDATE, 0, 1, &1000_u32.to_be_bytes()).unwrap();
    client.session.send_data(1, vec![0; 70_000].into(), true).unwrap();
    client.read(kind::DATA);
    for id in [3, 5, 7, 9] {
        client.get(id);
        client.session.send_data(id, "x".into(), true).unwrap();
        client.send(kind::WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes()).unwrap();
    }
    assert!(client.read(kind::DATA).iter().any(|(id, _)| *id == 1));
}

#[test]
fn unwanted_bodies_leave_the_window_to_other_uploads() {
    let mut client = Client::new();
    for id in (1..16).step_by(2) {
        client.send(kind::HEADERS, flag::END_HEADERS, id, GET).unwrap();
        client.session.discard_body(id);
        (0..16).for_each(|_| assert_eq!(client.send(kind::DATA, 0, id, &[0; 16_000]), Ok(None)));
    }
}

#[test]
fn an_answered_stream_frees_its_slot_before_it_is_released() {
    let mut client = Client::new();
    assert_eq!((0..9).filter(|nth| client.get(2 * nth + 1)).count(), 8);
    client.session.send_data(1, "done".into(), true).unwrap();
    assert!(client.get(19));
}

#[test]
fn uploads_that_nobody_reads_give_their_window_back() {
    let mut client = Client::new();
    for id in (1..400).step_by(2) {
        client.send(kind::HEADERS, flag::END_HEADERS, id, GET).unwrap();
        assert_eq!(client.send(kind::DATA, 0, id, &[0; 16_000]), Ok(None));
        client.session.release(id);
        assert_eq!(client.send(kind::DATA, 0, id, &[0; 16_000]), Ok(None));
        assert_eq!(client.read(kind::RST_STREAM).len(), 1);
    }
}

#[test]
fn a_client_that_does_not_read_is_not_read() {
    let mut client = Client::new();
    for _ in 0..10_000 {
        client.send(kind::PING, 0, 0, b"12345678").unwrap();
    }
    assert!(client.read(kind::PING).len() < 3_000);
}

#[test]
fn a_shutdown_serves_the_requests_that_crossed_it() {
    let mut client = Client::new();
    client.session.go_away();
    let (_, ping) = client.read(kind::PING).remove(0);
    assert!(client.get(1));
    client.send(kind::PING, flag::ACK, 0, &ping).unwrap();
    assert_eq!(client.read(kind::GOAWAY)[0].1.get_u32(), 1);
    assert!(!client.get(3) && !client.session.is_finished());
    client.session.release(1);
    assert!(client.session.is_finished());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(9113), ..ProptestConfig::default() })]

    #[test]
    fn encoder_and_decoder_stay_in_step(blocks in vec((0..20_000_usize, vec(("etag|via|x-[ab]", "[ab]{0,2}|.{0,300}"), 0..8)), 0..12)) {
        let (mut encoder, mut decoder, mut decoded) = (Table::default(), Table::default(), FieldList::default());
        for (capacity, fields) in &blocks {
            let fields = fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
            let mut block = BytesMut::new();
            encoder.limit(*capacity);
            encoder.encode(fields.clone(), &mut block);
            prop_assert_eq!(decoder.decode(&block, usize::MAX, &mut decoded), Ok(()));
            prop_assert!(decoded.iter().eq(fields));
        }
    }

    #[test]
    fn the_output_keeps_its_order_however_it_is_written(steps in vec((vec(0..1200_usize, 0..4), 1..7_usize, 0..4000_usize), 0..20)) {
        let mut output = Output::default();
        let mut expected = Vec::new();
        for (lengths, room, written) in steps {
            for length in lengths {
                let payload: Vec<u8> = (0..length).map(|at| at as u8).collect();
                expected.extend([0, (length >> 8) as u8, length as u8, kind::DATA, 0, 0, 0, 0, 1]);
                expected.extend_from_slice(&payload);
                output.data(0, 1, payload.into());
            }
            let mut slices = vec![IoSlice::new(&[]); room];
            let count = output.chunks_vectored(&mut slices);
            let offered: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.iter().copied()).collect();
            prop_assert!(expected.starts_with(&offered) && (count == room || offered == expected));
            prop_assert_eq!(output.chunk(), &slices[0][..]);

            let written = written.min(offered.len());
            output.advance(written);
            expected.drain(..written);
            prop_assert_eq!(output.remaining(), expected.len());
        }
    }

    #[test]
    fn the_map_of_streams_acts_like_a_tree(ages in vec(0..4_u32, 0..30)) {
        let mut map = stream_map::StreamMap::default();
        let mut tree = std::collections::BTreeMap::new();
        for (id, age) in (4_u32..).zip(ages) {
            map.insert(id, age);
            tree.insert(id, age);
            prop_assert_eq!(map.get(id - age), tree.get(&(id - age)));
            prop_assert_eq!(map.remove(id - age), tree.remove(&(id - age)));
            prop_assert!(map.len() == tree.len() && map.iter().eq(&tree));
        }
    }

    #[test]
    fn any_frame_is_accepted_or_answered_with_goaway(frames in vec((prop_oneof![11 => 0..11_u8, 1 => Just(kind::PRIORITY_UPDATE)], any::<u8>(), 0..6_u32, vec(prop_oneof![0..5_u8, any::<u8>()], 0..13)), 200)) {
        let mut client = Client::new();
        for (kind, flags, id, payload) in frames {
            let sent = client.send(kind, flags, id, &payload);
            let _ = client.session.poll_body(&Context::from_waker(Waker::noop()), id);
            if let Err(code) = sent {
                prop_assert_eq!(client.read(kind::GOAWAY).pop().map(|(_, payload)| payload[7]), Some(code as u8));
                prop_assert!(client.session.is_finished());
                client = Client::new();
                client.get(1);
                client.send(kind::HEADERS, flag::END_HEADERS, 3, GET).unwrap();
            }
        }
    }
}
