//! Client subnets (RFC 7871).

use hickory_proto::{
    op::ResponseCode::{FormErr, NXDomain, NoError},
    rr::RecordType,
};

use super::*;

const NAME: &str = "www.cdn.example.";
const AMS: &str = "198.51.100.1";

/// The client subnet option of a reply, octet for octet.
fn echoed(responder: &Responder, ask: &Ask) -> Option<Vec<u8>> {
    let reply = raw(responder, &ask.bytes(), Transport::Udp).unwrap();
    // OPT is the last record: root, type, size 1232, no flags, length, and the only option.
    let opt = reply.windows(9).rposition(|octets| octets == [0, 0, 41, 4, 208, 0, 0, 0, 0]).unwrap();
    match &reply[opt + 11..] {
        [] => None,
        [0, 8, _, length, value @ ..] => {
            assert_eq!(usize::from(*length), value.len());
            Some(value.to_vec())
        }
        other => panic!("another option: {other:?}"),
    }
}

#[test]
fn a_subnet_that_rfc_7871_section_6_forbids_is_malformed() {
    let table: &[(&str, &[u8], bool)] = &[
        ("IPv4 /24", &[0, 1, 24, 0, 10, 1, 2], true),
        ("IPv4 /32", &[0, 1, 32, 0, 10, 1, 2, 3], true),
        ("IPv4 /20", &[0, 1, 20, 0, 10, 1, 0x20], true),
        ("IPv4 /1", &[0, 1, 1, 0, 0x80], true),
        ("IPv4 /0", &[0, 1, 0, 0], true),
        ("IPv6 /56", &[0, 2, 56, 0, 0x20, 1, 0xd, 0xb8, 0, 0xa, 0], true),
        ("IPv6 /128", &[0, 2, 128, 0, 1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 3, 4, 5, 6, 7, 8], true),
        ("IPv6 /0", &[0, 2, 0, 0], true),
        ("no family, but bits", &[0, 0, 8, 0, 10], false),
        ("another family", &[0, 3, 0, 0], false),
        ("IPv4 /33", &[0, 1, 33, 0, 10, 1, 2, 3, 0], false),
        ("IPv6 /129", &[0, 2, 129, 0, 1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 3, 4, 5, 6, 7, 8, 0], false),
        ("too few octets", &[0, 1, 24, 0, 10, 1], false),
        ("too many octets", &[0, 1, 24, 0, 10, 1, 2, 0], false),
        ("octets for no bits", &[0, 1, 0, 0, 0], false),
        ("a bit beyond the length", &[0, 1, 20, 0, 10, 1, 0x28], false),
        ("the last bit beyond the length", &[0, 1, 23, 0, 10, 1, 3], false),
        ("a scope in a query", &[0, 1, 24, 24, 10, 1, 2], false),
        ("no scope", &[0, 1, 24], false),
        ("nothing", &[], false),
    ];
    let responder = responder();
    for (what, option, is_good) in table {
        let reply = ask(&responder, &Ask::a(NAME).subnet(option));
        assert_eq!(code(&reply), if *is_good { NoError } else { FormErr }, "{what}");
        assert_eq!(reply.answers.len(), usize::from(*is_good), "{what}");
    }
    let twice = Ask::a(NAME).opt(1232, 0, &[(8, &[0, 1, 0, 0]), (8, &[0, 1, 0, 0])]);
    assert_eq!(code(&ask(&responder, &twice)), FormErr, "two subnets");
}

#[test]
fn the_subnet_decides_and_comes_back_with_the_bits_that_decide() {
    let responder = responder();
    let table: &[(&[u8], &[u8])] = &[
        (&[0, 1, 24, 0, 10, 1, 2], &[0, 1, 24, 16, 10, 1, 2]),
        (&[0, 1, 32, 0, 10, 1, 2, 3], &[0, 1, 32, 16, 10, 1, 2, 3]),
        (&[0, 1, 20, 0, 10, 1, 0x20], &[0, 1, 20, 16, 10, 1, 0x20]),
        (&[0, 2, 64, 0, 0x20, 1, 0xd, 0xb8, 0, 0xa, 0, 1], &[0, 2, 64, 48, 0x20, 1, 0xd, 0xb8, 0, 0xa, 0, 1]),
    ];
    for (sent, expected) in table {
        let query = Ask::a(NAME).subnet(sent);
        assert_eq!(answers(&ask(&responder, &query)), [AMS]);
        assert_eq!(echoed(&responder, &query).as_deref(), Some(*expected));
    }
    assert_eq!(responder.counters.subnet_used.get(), 2 * table.len() as u64);
    // A choice by weight holds for 24 bits, also if the subnet is longer or shorter.
    for sent in [&[0, 1, 32, 0, 10, 9, 2, 3][..], &[0, 1, 20, 0, 10, 9, 0x20]] {
        assert_eq!(echoed(&responder, &Ask::a(NAME).subnet(sent)).unwrap()[3], 24);
    }
}

/// A prefix longer than what the client tells of itself may or may not hold it.
#[test]
fn a_prefix_longer_than_the_subnet_does_not_match() {
    let ams = weights([pop("ams", 1, 1, &["10.1.2.0/24"]), pop("fra", 2, 1_000_000, &[])]);
    let responder = responder_of(&settings(), &ams);
    assert_eq!(answers(&ask(&responder, &Ask::a(NAME).subnet(&[0, 1, 24, 0, 10, 1, 2]))), [AMS]);
    assert_ne!(answers(&ask(&responder, &Ask::a(NAME).subnet(&[0, 1, 23, 0, 10, 1, 2]))), [AMS]);
}

#[test]
fn a_client_that_opts_out_is_steered_by_its_resolver_with_scope_zero() {
    let mut three = three();
    three.pops[1].clients = vec!["192.0.2.0/24".parse().unwrap()];
    let responder = responder_of(&settings(), &three);
    for option in [[0, 1, 0, 0], [0, 2, 0, 0]] {
        let query = Ask::a(NAME).subnet(&option);
        assert_eq!(answers(&ask(&responder, &query)), ["198.51.100.2"]);
        assert_eq!(echoed(&responder, &query), Some(option.to_vec()), "as it came, with scope 0");
    }
    assert_eq!(answers(&ask(&responder, &Ask::a(NAME))), ["198.51.100.2"], "as without the option");
    assert_eq!(responder.counters.subnet_opt_out.get(), 4);
    // Without a family; hickory cannot read the reply.
    assert_eq!(echoed(&responder, &Ask::a(NAME).subnet(&[0; 4])), Some(vec![0; 4]));
}

/// A provider's resolvers were sent to one PoP all together, whatever the weights, and away from it all together.
#[test]
fn resolvers_of_one_block_are_spread_by_weight_and_each_stays_where_it_is() {
    let responder = responder_of(&settings(), &weights([pop("ams", 1, 3, &[]), pop("fra", 2, 1, &[])]));
    let query = Ask::a(NAME).bytes();
    let of = |last: u8| {
        let mut reply = Vec::new();
        assert!(responder.respond(&query, ([192, 0, 2, last], 4000).into(), Transport::Udp, 0, &mut reply));
        answers(&Message::from_vec(&reply).unwrap())
    };
    let all: Vec<Vec<String>> = (0..=255).map(of).collect();
    let at_ams = all.iter().filter(|answer| **answer == [AMS]).count();
    assert!((160..224).contains(&at_ams), "3 of 4 are 192, and {at_ams} were sent there");
    assert_eq!((0..=255).map(of).collect::<Vec<_>>(), all);
}

#[test]
fn the_scope_is_0_where_all_clients_get_the_same() {
    let responder = responder();
    let option = [0, 1, 24, 0, 10, 1, 2];
    let unscoped = Some(option.to_vec());
    for (name, kind, expected) in [
        ("cdn.example.", RecordType::SOA, NoError),
        ("www.cdn.example.", RecordType::MX, NoError),
        ("www.cdn.example.", RecordType::HTTPS, NoError),
        ("nope.cdn.example.", RecordType::A, NXDomain),
    ] {
        let query = Ask::new(name, kind).subnet(&option);
        assert_eq!(code(&ask(&responder, &query)), expected);
        assert_eq!(echoed(&responder, &query), unscoped, "{name} {kind}");
    }
    responder.set_weights(&down());
    for name in ["x.fall.example.", NAME] {
        assert_eq!(echoed(&responder, &Ask::a(name).subnet(&option)), unscoped, "{name}");
    }
    responder.set_weights(&weights([pop("ams", 1, 1, &[]), pop("fra", 2, 0, &[])]));
    assert_eq!(echoed(&responder, &Ask::a(NAME).subnet(&option)), unscoped, "one PoP");
}
