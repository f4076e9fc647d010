use proptest::prelude::*;
use starling_proto::traffic::{Community, LargeCommunity};

use super::*;

fn options() -> UpdateOptions {
    UpdateOptions {
        asn: 4_200_000_001,
        is_internal: false,
        is_four_octet: true,
        next_hop_v4: Some([10, 0, 0, 2].into()),
        next_hop_v6: Some("2001:db8::2".parse().unwrap()),
    }
}

fn attributes() -> Attributes {
    Attributes {
        origin: Origin::Igp,
        prepends: 1,
        local_preference: 200,
        med: 70,
        communities: vec![Community(64500, 7), Community::GRACEFUL_SHUTDOWN],
        large_communities: vec![LargeCommunity(1, 2, 3)],
    }
}

fn v4(text: &str) -> Vec<Prefix> {
    vec![text.parse().unwrap()]
}

/// Parses one message with `take`.
fn taken(bytes: &[u8]) -> Result<Option<PeerMessage>, Notification> {
    take(&mut BytesMut::from(bytes))
}

/// `body` with a header.
fn framed(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(19 + body.len()).unwrap().to_be_bytes();
    [&[0xff; 16], &length[..], &[kind], body].concat()
}

#[test]
fn an_announcement_is_as_the_rfcs_draw_it() {
    let said = options().announce(&v4("192.0.2.0/24"), &attributes()).unwrap();
    let path: &[&[u8]] = &[
        &[0x40, 1, 1, 0],
        // AS_PATH: one sequence of two, each of four octets.
        &[0x40, 2, 10, 2, 2, 0xfa, 0x56, 0xea, 0x01, 0xfa, 0x56, 0xea, 0x01],
        &[0x80, 4, 4, 0, 0, 0, 70],
        &[0xc0, 8, 8, 0xfb, 0xf4, 0, 7, 0xff, 0xff, 0, 0],
        &[0xc0, 32, 12, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3],
        &[0x40, 3, 4, 10, 0, 0, 2],
    ];
    let path = path.concat();
    let length = u16::try_from(path.len()).unwrap().to_be_bytes();
    let body = [&[0, 0], &length[..], &path, &[24, 192, 0, 2]].concat();
    assert_eq!(said, [framed(2, &body)]);
}

#[test]
fn inside_an_as_there_is_a_preference_and_no_path() {
    let options = UpdateOptions { is_internal: true, ..options() };
    let said = options.announce(&v4("192.0.2.0/24"), &attributes()).unwrap();
    let has = |wanted: &[u8]| said[0].windows(wanted.len()).any(|part| part == wanted);
    assert!(has(&[0x40, 2, 0, 0x80]), "an empty path, though there are prepends");
    assert!(has(&[0x40, 5, 4, 0, 0, 0, 200]));
}

#[test]
fn an_old_router_gets_a_path_that_it_understands() {
    let options = UpdateOptions { is_four_octet: false, ..options() };
    let said = options.announce(&v4("192.0.2.0/24"), &Attributes::default()).unwrap();
    let has = |wanted: &[u8]| said[0].windows(wanted.len()).any(|part| part == wanted);
    assert!(has(&[0x40, 2, 4, 2, 1, 0x5b, 0xa0]), "AS_TRANS");
    assert!(has(&[0xc0, 17, 6, 2, 1, 0xfa, 0x56, 0xea, 0x01]), "and AS4_PATH (RFC 6793)");
}

#[test]
fn ipv6_goes_in_mp_reach_and_mp_unreach() {
    let next_hop = "2001:db8::2".parse::<Ipv6Addr>().unwrap().octets();
    let nlri = [48, 0x20, 0x01, 0x0d, 0xb8, 0, 5];
    let reach = [&[0x80, 14, 28, 0, 2, 1, 16], &next_hop[..], &[0], &nlri].concat();
    let said = options().announce(&v4("2001:db8:5::/48"), &attributes()).unwrap();
    assert!(said[0].windows(reach.len()).any(|part| part == reach), "{said:x?}");
    let said = options().withdraw(&v4("2001:db8:5::/48")).unwrap();
    let unreach = [&[0x80, 15, 10, 0, 2, 1][..], &nlri].concat();
    assert_eq!(said, [framed(2, &[&[0, 0, 0, 13][..], &unreach].concat())]);
}

#[test]
fn a_withdrawal_is_as_the_rfc_draws_it() {
    let said = options().withdraw(&v4("192.0.2.0/24")).unwrap();
    assert_eq!(said, [framed(2, &[0, 4, 24, 192, 0, 2, 0, 0])]);
}

#[test]
fn an_open_carries_identity_and_capabilities_but_not_graceful_restart() {
    let said = open(4_200_000_001, [10, 0, 0, 2].into(), 9, &[Family::V4, Family::V6]).unwrap();
    let capabilities: &[&[u8]] =
        &[&[1, 4, 0, 1, 0, 1], &[1, 4, 0, 2, 0, 1], &[2, 0], &[65, 4, 0xfa, 0x56, 0xea, 0x01]];
    let capabilities = capabilities.concat();
    let length = u8::try_from(capabilities.len()).unwrap();
    let parameters = [&[2, length], &capabilities[..]].concat();
    let body = [&[4, 0x5b, 0xa0, 0, 9, 10, 0, 0, 2, length + 2], &parameters[..]].concat();
    assert_eq!(said, framed(1, &body));
    let expected = Open {
        asn: 4_200_000_001,
        router_id: [10, 0, 0, 2].into(),
        hold_s: 9,
        is_four_octet: true,
        v4: true,
        v6: true,
    };
    assert_eq!(taken(&said), Ok(Some(PeerMessage::Open(expected))));
}

#[test]
fn an_open_without_capabilities_is_of_ipv4_and_two_octets() {
    let Ok(Some(PeerMessage::Open(hello))) = taken(&framed(1, &[4, 0xfb, 0xf4, 0, 90, 10, 0, 0, 1, 0]))
    else {
        panic!()
    };
    assert_eq!((hello.asn, hello.is_four_octet, hello.v4, hello.v6), (64500, false, true, false));
}

#[test]
fn a_shutdown_carries_its_words() {
    let said = notify(&Notification::shutdown("the node leaves")).unwrap();
    assert_eq!(said, framed(3, &[&[6, 2, 15][..], b"the node leaves"].concat()));
    let Ok(Some(PeerMessage::Notification(fault))) = taken(&said) else { panic!() };
    assert_eq!((fault.code, fault.subcode), (6, 2));
    assert!(fault.text.contains("the node leaves"), "{}", fault.text);
}

#[test]
fn the_words_of_a_router_do_no_harm_to_the_log() {
    let said = framed(3, &[&[6, 2, 9][..], b"a\n\x1b[2Jb\r\0"].concat());
    let Ok(Some(PeerMessage::Notification(fault))) = taken(&said) else { panic!() };
    assert!(!fault.text.chars().any(char::is_control), "{:?}", fault.text);
}

#[test]
fn a_message_in_pieces_is_taken_when_it_is_whole() {
    let mut both = BytesMut::from(&keepalive().unwrap()[..]);
    both.extend_from_slice(&framed(5, &[0, 2, 0, 1]));
    let whole = both.split().freeze();
    let (mut input, mut said) = (BytesMut::new(), Vec::new());
    for byte in whole {
        input.extend_from_slice(&[byte]);
        said.extend(take(&mut input).unwrap());
    }
    assert_eq!(said, [PeerMessage::Keepalive, PeerMessage::Refresh(Family::V6)]);
}

#[test]
fn a_giant_is_refused_by_its_header() {
    let mut giant = BytesMut::from(&[&[0xff; 16][..], &[0xff, 0xff, 2]].concat()[..]);
    let fault = take(&mut giant).unwrap_err();
    assert_eq!((fault.code, fault.subcode, &fault.data[..]), (1, 2, &[0xff, 0xff][..]));
    let (code, subcode) = taken(&[0; 19]).map_err(|fault| (fault.code, fault.subcode)).unwrap_err();
    assert_eq!((code, subcode), (1, 1), "no marker");
}

#[test]
fn a_received_update_is_not_parsed() {
    // Attributes that no one can read.
    let taken = taken(&framed(2, &[0, 0, 0, 3, 0xff, 0xff, 0xff, 99]));
    assert!(matches!(taken, Ok(Some(PeerMessage::Update(update))) if update.prefixes(true) == [[], []]));
}

#[test]
fn the_longest_attributes_leave_room_for_prefixes() {
    let attributes = Attributes {
        prepends: u8::MAX,
        communities: (0..500).map(|n| Community(1, n)).collect(),
        large_communities: (0..500).map(|n| LargeCommunity(1, 2, n)).collect(),
        ..attributes()
    };
    for family in ["10.0.0.0/8", "2001:db8::/32"] {
        let net: Prefix = family.parse().unwrap();
        let length = if net.prefix_len() == 8 { 32 } else { 128 };
        let prefixes: Vec<Prefix> = (0..200_u32)
            .map(|n| match net {
                Prefix::V4(net) => format!("{}/{length}", Ipv4Addr::from(u32::from(net.network()) + n)),
                Prefix::V6(net) => {
                    format!("{}/{length}", Ipv6Addr::from(u128::from(net.network()) + u128::from(n)))
                }
            })
            .map(|text| text.parse().unwrap())
            .collect();
        let said = options().announce(&prefixes, &attributes).unwrap();
        assert_eq!(said.len(), 200_usize.div_ceil(PREFIXES_PER_MESSAGE));
        assert!(said.iter().all(|message| message.len() <= MESSAGE_BYTES_MAX));
    }
}

fn any_attributes() -> impl Strategy<Value = Attributes> {
    let communities = prop::collection::vec(any::<(u16, u16)>(), 0..80);
    let large = prop::collection::vec(any::<(u32, u32, u32)>(), 0..80);
    (0_u8..3, any::<u8>(), any::<u32>(), any::<u32>(), communities, large).prop_map(
        |(origin, prepends, local_preference, med, communities, large)| Attributes {
            origin: [Origin::Igp, Origin::Egp, Origin::Incomplete][usize::from(origin)],
            prepends,
            local_preference,
            med,
            communities: communities.into_iter().map(|(a, b)| Community(a, b)).collect(),
            large_communities: large.into_iter().map(|(a, b, c)| LargeCommunity(a, b, c)).collect(),
        },
    )
}

#[test]
fn a_notification_that_cannot_be_read_is_one_all_the_same() {
    for broken in [framed(3, &[]), framed(3, &[6]), [&[0xff; 16][..], &[0xff, 0xff, 3]].concat()] {
        let Ok(Some(PeerMessage::Notification(fault))) = taken(&broken) else { panic!("{broken:x?}") };
        assert_eq!((fault.code, fault.subcode), (0, 0));
    }
    let unmarked = [&[0xfe; 16][..], &[0, 19, 3]].concat();
    assert_eq!(taken(&unmarked).unwrap_err().code, 1, "who knows what that is");
}

proptest! {
    /// Every encoded message has a legal length and round-trips through a strict decoder.
    #[test]
    fn encoded_messages_can_be_decoded(attributes in any_attributes(), bits in any::<u32>(), length in 0_u8..33, is_internal: bool) {
        let prefix = Prefix::new(Ipv4Addr::from(bits).into(), length).unwrap().trunc();
        let options = UpdateOptions { is_internal, ..options() };
        for message in options.announce(&[prefix], &attributes).unwrap() {
            prop_assert!(message.len() <= MESSAGE_BYTES_MAX);
            let mut bytes = message.clone();
            let Ok(Message::Update(update)) = decode_message(&mut bytes, MAX_MESSAGE_LEN) else { panic!() };
            let read = update.parse(true, false, &[]).unwrap();
            let announced = Prefix::new(read.announced[0].prefix.addr.into(), read.announced[0].prefix.len).unwrap();
            prop_assert_eq!(announced, prefix);
            let med = read.attributes.iter().find_map(|a| if let PathAttribute::Med(med) = a { Some(*med) } else { None });
            prop_assert_eq!(med, Some(attributes.med));
            let told: Vec<u32> = read.attributes.iter().find_map(|a| a.communities().map(<[u32]>::to_vec)).unwrap_or_default();
            let meant = attributes.communities.iter().take(COMMUNITIES_MAX).map(|c| (u32::from(c.0) << 16) | u32::from(c.1));
            prop_assert_eq!(told, meant.collect::<Vec<_>>());
        }
    }

    /// For any input and chunking: no panic, no endless message, and at most one message buffered.
    #[test]
    fn any_message_is_parsed_or_refused(
        kind in 0_u8..8,
        body in prop::collection::vec(any::<u8>(), 0..200),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        piece in 1_usize..64,
    ) {
        let mut bytes = framed(kind, &body);
        for (at, byte) in flips {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        let mut input = BytesMut::new();
        for piece in bytes.chunks(piece) {
            input.extend_from_slice(piece);
            loop {
                let before = input.len();
                match take(&mut input) {
                    Ok(Some(_)) => prop_assert!(input.len() < before),
                    Ok(None) => break,
                    Err(fault) => {
                        prop_assert!(notify(&fault).is_ok(), "and the fault can be said");
                        return Ok(());
                    }
                }
            }
            prop_assert!(input.len() < MESSAGE_BYTES_MAX && input.capacity() <= 4 * MESSAGE_BYTES_MAX);
        }
    }

    /// Mutates valid OPENs, which exercise the most parsing.
    #[test]
    fn a_damaged_open_is_read_or_refused(flips in prop::collection::vec((19_usize..64, any::<u8>()), 1..8)) {
        let mut bytes = open(4_200_000_001, [10, 0, 0, 2].into(), 9, &[Family::V4, Family::V6]).unwrap().to_vec();
        for (at, byte) in flips {
            if let Some(place) = bytes.get_mut(at) {
                *place = byte;
            }
        }
        if let Err(fault) = taken(&bytes) {
            prop_assert_eq!(fault.code, 2, "{}", fault.text);
            prop_assert!(notify(&fault).is_ok());
        }
    }
}
