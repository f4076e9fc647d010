//! Malformed queries and their response codes.

use std::sync::LazyLock;

use hickory_proto::{
    op::ResponseCode::{self, BADVERS, FormErr, NXDomain, NoError, NotImp, Refused},
    rr::RecordType,
};
use proptest::prelude::*;

use super::*;

const NAME: &str = "www.cdn.example.";

/// A root name, type TXT, class IN, no TTL, no data.
const RECORD: [u8; 11] = [0, 0, 16, 0, 1, 0, 0, 0, 0, 0, 0];

/// Queries and their expected codes; `None` means no reply.
fn table() -> Vec<(&'static str, Vec<u8>, Option<ResponseCode>)> {
    let a = || Ask::a(NAME);
    let kind = |kind: u16| Ask::new(NAME, RecordType::from(kind));
    let question = |octets: &[u8]| Ask { question: octets.to_vec(), ..a() };
    let opcode = |code: u16| a().flags(code << 11);
    let long_name = [vec![63; 64], vec![63; 64], vec![63; 64], vec![63; 64], vec![0, 0, 1, 0, 1]].concat();
    let full_name = "a.".repeat(127);
    let ask = |what, ask: Ask, code| (what, ask.bytes(), code);
    vec![
        // RFC 1035 section 4.1.1: a header has 12 octets.
        ("nothing", Vec::new(), None),
        ("half a header", a().bytes()[..11].to_vec(), None),
        ("a header alone", a().bytes()[..12].to_vec(), Some(FormErr)),
        // A server never answers a reply: RFC 1035 section 7.3.
        ask("a reply", a().flags(0x8000), None),
        ask("a reply with an unknown opcode", a().flags(0xf800), None),
        // RFC 1035 section 4.1.1, RFC 3425, RFC 8906 section 3.1.4.
        ask("IQUERY", opcode(1), Some(NotImp)),
        ask("STATUS", opcode(2), Some(NotImp)),
        ask("opcode 3", opcode(3), Some(NotImp)),
        ask("NOTIFY", opcode(4), Some(NotImp)),
        ask("UPDATE", opcode(5), Some(NotImp)),
        ask("DSO", opcode(6), Some(NotImp)),
        ask("opcode 15, header only", Ask { question: vec![], ..opcode(15).counts([0; 4]) }, Some(NotImp)),
        // RFC 9619 section 4.
        ask("no question", question(&[]).counts([0, 0, 0, 0]), Some(FormErr)),
        ask("a question that is not counted", a().counts([0; 4]), Some(FormErr)),
        ask("two questions", a().more(&a().question).counts([2, 0, 0, 0]), Some(FormErr)),
        ask("65535 questions", a().counts([65535, 0, 0, 0]), Some(FormErr)),
        ask("an answer", a().more(&RECORD).counts([1, 1, 0, 0]), Some(FormErr)),
        ask("an authority", a().more(&RECORD).counts([1, 0, 1, 0]), Some(FormErr)),
        ask("IXFR with what it has", kind(251).more(&RECORD).counts([1, 0, 1, 0]), Some(Refused)),
        ask("more records than octets", a().counts([1, 0, 0, 1]), Some(FormErr)),
        ask("three additionals", a().more(&RECORD.repeat(3)).counts([1, 0, 0, 3]), Some(FormErr)),
        ask("an additional that says nothing", a().more(&RECORD).counts([1, 0, 0, 1]), Some(NoError)),
        ask("octets after the end", a().more(&[0]), Some(FormErr)),
        ask("an OPT that is not counted", a().opt(1232, 0, &[]).counts([1, 0, 0, 0]), Some(FormErr)),
        // RFC 1035 sections 3.1 and 4.1.4.
        ask("a question cut in its name", question(b"\x03www\x03cd"), Some(FormErr)),
        ask("a question cut before its type", question(b"\x03www\0"), Some(FormErr)),
        ask("a question cut before its class", question(b"\x03www\0\0\x01"), Some(FormErr)),
        ask("a pointer to itself", question(b"\xc0\x0c\0\x01\0\x01"), Some(FormErr)),
        ask("a pointer into the header", question(b"\xc0\x04\0\x01\0\x01"), Some(FormErr)),
        ask("a label, then a pointer into the header", question(b"\x01a\xc0\x04\0\x01\0\x01"), Some(FormErr)),
        ask("a pointer beyond the end", question(b"\xff\xff\0\x01\0\x01"), Some(FormErr)),
        ask("a label of type 01", question(b"\x41aaaa\0\0\x01\0\x01"), Some(FormErr)),
        ask("a label of type 10", question(b"\x81aaaa\0\0\x01\0\x01"), Some(FormErr)),
        ask("a name of 257 octets", question(&long_name), Some(FormErr)),
        ask("a name of 255 octets", Ask::a(&full_name), Some(Refused)),
        ask(
            "octets that are no letters",
            question(b"\x02\xff\0\x03cdn\x07example\0\0\x01\0\x01"),
            Some(NXDomain),
        ),
        ask("the root", Ask::a("."), Some(Refused)),
        // RFC 6891 sections 6.1.1 to 6.1.3, RFC 8906 section 3.2.
        ask("EDNS", a().opt(1232, 0, &[]), Some(NoError)),
        ask("EDNS of 0 octets", a().opt(0, 0, &[]), Some(NoError)),
        ask("EDNS with an unknown option", a().opt(1232, 0, &[(100, b"ab")]), Some(NoError)),
        ask("EDNS with unknown flags", a().opt(1232, 0x7fff, &[]), Some(NoError)),
        ask("EDNS version 1", a().opt(1232, 1 << 16, &[]), Some(BADVERS)),
        ask("EDNS version 1 with an unknown option", a().opt(1232, 1 << 16, &[(100, b"")]), Some(BADVERS)),
        ask("EDNS version 255 for another zone", Ask::a("x.").opt(1232, 255 << 16, &[]), Some(BADVERS)),
        ask("EDNS twice", a().opt(1232, 0, &[]).opt(1232, 0, &[]), Some(FormErr)),
        ask(
            "EDNS with a name",
            a().more(&[1, b'a', 0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]).counts([1, 0, 0, 1]),
            Some(FormErr),
        ),
        ask(
            "an option longer than its record",
            a().more(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 4, 0, 100, 0, 9]).counts([1, 0, 0, 1]),
            Some(FormErr),
        ),
        ask(
            "half an option",
            a().more(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 3, 0, 100, 0]).counts([1, 0, 0, 1]),
            Some(FormErr),
        ),
        ask(
            "EDNS longer than the message",
            a().more(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 9]).counts([1, 0, 0, 1]),
            Some(FormErr),
        ),
        // RFC 7873 section 5.2.2.
        ask("a cookie", a().opt(1232, 0, &[(10, &[1; 8])]), Some(NoError)),
        ask("a cookie that is not ours", a().opt(1232, 0, &[(10, &[1; 24])]), Some(NoError)),
        ask("a cookie of 7 octets", a().opt(1232, 0, &[(10, &[1; 7])]), Some(FormErr)),
        ask("a cookie of 15 octets", a().opt(1232, 0, &[(10, &[1; 15])]), Some(FormErr)),
        ask("a cookie of 41 octets", a().opt(1232, 0, &[(10, &[1; 41])]), Some(FormErr)),
        ask("two cookies", a().opt(1232, 0, &[(10, &[1; 8]), (10, &[1; 8])]), Some(FormErr)),
        // Classes and types.
        ask("class CH", a().class(3), Some(Refused)),
        ask("class ANY", a().class(255), Some(Refused)),
        ask("class 0", a().class(0), Some(Refused)),
        ask("type OPT", kind(41), Some(FormErr)),
        ask("type NXNAME", kind(128), Some(FormErr)),
        ask("type AXFR", kind(252), Some(Refused)),
        ask("type IXFR", kind(251), Some(Refused)),
        ask("type MAILB", kind(253), Some(NotImp)),
        ask("type TKEY", kind(249), Some(NotImp)),
        ask("type ANY", kind(255), Some(NoError)),
        ask("type 0", kind(0), Some(NoError)),
        ask("type 65280", kind(65280), Some(NoError)),
        // Flags that a query has no use for are ignored: RFC 8906 section 3.1.3.
        ask("all flags", a().flags(0x07ff), Some(NoError)),
        ask("another zone", Ask::a("www.example."), Some(Refused)),
        ask("above the zone", Ask::a("example."), Some(Refused)),
        ask("a name that ends like the zone", Ask::a("xcdn.example."), Some(Refused)),
    ]
}

#[test]
fn every_kind_of_query_gets_its_code() {
    let responder = responder();
    for transport in [Transport::Udp, Transport::Tcp] {
        for (what, octets, expected) in table() {
            let reply = raw(&responder, &octets, transport);
            let found = reply.as_ref().map(|reply| code(&Message::from_vec(reply).expect(what)));
            assert_eq!(found, expected, "{what}");
            let Some(reply) = reply else { continue };
            assert_eq!(reply[..2], octets[..2], "{what}: the id");
            assert_eq!(reply[2] & 0xf9, 0x80 | octets[2] & 0x79, "{what}: QR, and opcode and RD as asked");
            assert_eq!(reply[3] & 0xf0, 0, "{what}: neither RA, Z, AD nor CD");
            let is_authoritative = matches!(expected, Some(NoError | NXDomain));
            assert_eq!(reply[2] & 4 != 0, is_authoritative, "{what}: AA");
        }
    }
    let counters = &responder.counters;
    let sum = |code| 2 * table().iter().filter(|row| row.2 == Some(code)).count() as u64;
    assert_eq!(counters.formerr.get(), sum(FormErr));
    assert_eq!(counters.notimp.get(), sum(NotImp));
    assert_eq!(counters.refused.get(), sum(Refused));
    assert_eq!(counters.badvers.get(), sum(BADVERS));
    assert_eq!(counters.ignored.get(), 2 * table().iter().filter(|row| row.2.is_none()).count() as u64);
}

/// RFC 6891 section 6.1.1, and 7 for the size.
#[test]
fn a_reply_has_edns_if_and_only_if_the_query_had() {
    let responder = responder();
    assert!(ask(&responder, &Ask::a(NAME)).edns.is_none());
    for ttl in [0, 1 << 16, 0x8000] {
        let reply = ask(&responder, &Ask::a(NAME).opt(4096, ttl, &[(100, b"x")]));
        let edns = reply.edns.expect("EDNS");
        assert_eq!((edns.version(), edns.max_payload()), (0, 1232));
        assert_eq!(edns.flags().dnssec_ok, ttl == 0x8000);
        assert!(edns.options().as_ref().is_empty());
    }
    for opcode in [4, 5] {
        let reply = ask(&responder, &Ask::a(NAME).opt(1232, 0, &[]).flags(opcode << 11));
        assert_eq!(
            (code(&reply), reply.edns.is_some()),
            (NotImp, true),
            "`dig` blamed EDNS for opcode {opcode}"
        );
    }
    let broken = ask(&responder, &Ask::a(NAME).subnet(&[0, 9, 0, 0]));
    assert_eq!((code(&broken), broken.edns.is_some()), (FormErr, true));
}

/// A reply to what cannot be read is no larger than it: nothing is gained by forging an address.
#[test]
fn an_error_is_no_longer_than_its_query() {
    let responder = responder();
    for (what, octets, expected) in table() {
        if matches!(expected, Some(FormErr | NotImp | Refused | BADVERS)) {
            let reply = raw(&responder, &octets, Transport::Udp).expect(what);
            // The smallest reply is a bare header.
            assert!(reply.len() <= octets.len().max(12), "{what}: {} to {}", reply.len(), octets.len());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn any_octets_get_a_well_formed_reply_or_none(octets in prop::collection::vec(any::<u8>(), 0..300)) {
        check(&octets);
    }

    /// Good queries with some octets changed, cut or repeated reach deeper than noise.
    #[test]
    fn a_query_with_faults_gets_a_well_formed_reply_or_none(
        row in any::<prop::sample::Index>(),
        faults in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        cut in any::<prop::sample::Index>(),
        is_cut in any::<bool>(),
    ) {
        let mut rows = table();
        rows.push(("", Ask::a(NAME).subnet(&[0, 1, 24, 0, 10, 1, 2]).bytes(), None));
        let mut octets = row.get(&rows).1.clone();
        for (place, octet) in faults {
            if !octets.is_empty() {
                let place = place.index(octets.len());
                octets[place] = octet;
            }
        }
        if is_cut && !octets.is_empty() {
            octets.truncate(cut.index(octets.len()));
        }
        check(&octets);
    }
}

fn check(octets: &[u8]) {
    static RESPONDER: LazyLock<Responder> = LazyLock::new(responder);
    crate::dns::fuzz::check(&RESPONDER, octets);
}
