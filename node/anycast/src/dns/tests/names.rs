//! Names, types and sizes.

use hickory_proto::{
    op::ResponseCode::{NXDomain, NoError, ServFail},
    rr::RecordType,
};

use super::*;
use crate::dns::{Reason, SettingsError};

#[test]
fn names_are_there_or_not() {
    let responder = responder();
    for (name, kind, expected, answers_count) in [
        ("www.cdn.example.", RecordType::A, NoError, 1),
        ("WWW.Cdn.eXample.", RecordType::A, NoError, 1),
        ("www.cdn.example.", RecordType::AAAA, NoError, 1),
        ("www.cdn.example.", RecordType::TXT, NoError, 0),
        ("www.cdn.example.", RecordType::NS, NoError, 0),
        ("www.cdn.example.", RecordType::SOA, NoError, 0),
        ("x.www.cdn.example.", RecordType::A, NXDomain, 0),
        ("cdn.example.", RecordType::A, NoError, 1),
        ("cdn.example.", RecordType::SOA, NoError, 1),
        ("cdn.example.", RecordType::NS, NoError, 2),
        ("cdn.example.", RecordType::DNSKEY, NoError, 0),
        ("ns1.cdn.example.", RecordType::A, NoError, 1),
        ("ns1.cdn.example.", RecordType::AAAA, NoError, 1),
        ("ns1.cdn.example.", RecordType::HTTPS, NoError, 0),
        // Names with nothing but names below them: RFC 8020.
        ("b.cdn.example.", RecordType::A, NoError, 0),
        ("eu.cdn.example.", RecordType::A, NoError, 0),
        ("a.b.cdn.example.", RecordType::A, NoError, 1),
        ("c.b.cdn.example.", RecordType::A, NXDomain, 0),
        // Wildcards hold at any depth: RFC 4592 section 2.2.1.
        ("x.eu.cdn.example.", RecordType::A, NoError, 1),
        ("x.y.z.eu.cdn.example.", RecordType::A, NoError, 1),
        ("*.eu.cdn.example.", RecordType::A, NoError, 1),
        ("nope.cdn.example.", RecordType::A, NXDomain, 0),
        ("nope.cdn.example.", RecordType::ANY, NXDomain, 0),
        ("x.fall.example.", RecordType::A, NoError, 1),
        ("x.fall.example.", RecordType::HTTPS, NoError, 0),
    ] {
        let reply = ask(&responder, &Ask::new(name, kind));
        let found = (code(&reply), reply.answers.len());
        assert_eq!(found, (expected, answers_count), "{name} {kind}");
        assert!(reply.metadata.authoritative && !reply.metadata.recursion_available, "{name} {kind}");
        assert_eq!(is_negative(&reply), answers_count == 0, "{name} {kind}");
    }
}

#[test]
fn answers_keep_the_case_of_the_query_and_point_to_it() {
    let responder = responder();
    let reply = raw(&responder, &Ask::a("wWw.CdN.exAmple.").bytes(), Transport::Udp).unwrap();
    let question = wire_name("wWw.CdN.exAmple.");
    assert_eq!(reply[12..12 + question.len()], question);
    assert_eq!(reply[12 + question.len() + 4..][..2], [0xc0, 12], "a pointer to the question");
    // 12 for the header, 4 for type and class, 16 for a record with a pointer.
    assert_eq!(reply.len(), 12 + question.len() + 4 + 16);
    let reply = raw(&responder, &Ask::a("nope.CdN.exAmple.").bytes(), Transport::Udp).unwrap();
    assert_eq!(
        reply[12 + wire_name("nope.CdN.exAmple.").len() + 4..][..2],
        [0xc0, 17],
        "the zone in the question"
    );
}

/// RFC 4035 section 3.1.4.1.
#[test]
fn the_parent_zone_answers_for_the_ds_of_a_nested_zone() {
    let mut settings = settings();
    let mut inner = settings.zones[1].clone();
    inner.name = "in.fall.example.".to_owned();
    settings.zones.push(inner);
    let responder = responder_of(&settings, &down());
    let soa_of = |name, kind| {
        let reply = ask(&responder, &Ask::new(name, kind));
        assert_eq!(code(&reply), NoError, "{name} {kind}");
        assert!(is_negative(&reply), "{name} {kind}: no CNAME of the wildcard either");
        reply.authorities[0].name.to_string()
    };
    assert_eq!(soa_of("in.fall.example.", RecordType::DS), "fall.example.");
    assert_eq!(soa_of("in.fall.example.", RecordType::TXT), "in.fall.example.");
    assert_eq!(soa_of("fall.example.", RecordType::DS), "fall.example.", "nobody above is here");
}

#[test]
fn client_prefixes_longer_than_the_matched_length_are_reported() {
    let settings = settings();
    for (prefix, is_fine) in
        [("10.0.0.0/24", true), ("10.0.0.0/25", false), ("2001:db8::/56", true), ("2001:db8::/64", false)]
    {
        assert_eq!(settings.check_clients(&prefix.parse().unwrap()).is_ok(), is_fine, "{prefix}");
    }
}

/// RFC 2308 sections 3 and 5.
#[test]
fn a_negative_answer_is_kept_for_as_long_as_set() {
    let mut settings = settings();
    (settings.zones[0].zone_ttl_s, settings.zones[0].negative_ttl_s) = (30, 60);
    for (settings, ttl_s) in [(self::settings(), 60), (settings, 30)] {
        let reply = ask(&responder_of(&settings, &three()), &Ask::a("nope.cdn.example."));
        assert_eq!(reply.authorities[0].ttl, ttl_s);
        assert!(reply.authorities[0].data.to_string().ends_with(" 60"), "the minimum field as set");
    }
}

#[test]
fn the_zone_serves_its_configured_records() {
    let responder = responder();
    let apex = |kind| ask(&responder, &Ask::new("cdn.example.", kind));
    let soa = "ns1.cdn.example. hostmaster.cdn.example. 1 3600 600 604800 60";
    assert_eq!(answers(&apex(RecordType::SOA)), [soa]);
    let ns = apex(RecordType::NS);
    assert_eq!(answers(&ns), ["ns1.cdn.example.", "ns.other.example."]);
    assert_eq!(ns.additionals.len(), 2, "the addresses of the name server in the zone");
    let www = |kind| ask(&responder, &Ask::new("www.cdn.example.", kind));
    assert_eq!(answers(&www(RecordType::HTTPS)), ["1 . alpn=h3,h2,"]);
    assert_eq!(www(RecordType::ANY).answers[0].record_type(), RecordType::HINFO, "RFC 8482 section 4.2");
    assert_eq!(www(RecordType::A).answers[0].ttl, 20);
}

#[test]
fn a_reply_above_the_clients_size_is_truncated_with_tc() {
    let mut settings = settings();
    settings.zones[0].addresses_max = 32;
    let mut many = pop("ams", 1, 1, &[]);
    many.ipv6 = (0..32).map(|last| [0x2001, 0xdb8, 0, 0, 0, 0, 1, last].into()).collect();
    let responder = responder_of(&settings, &weights([many]));
    let query = Ask::new("www.cdn.example.", RecordType::AAAA);
    // 33 octets for header and question, 28 for each address, 11 for EDNS.
    let whole = 33 + 32 * 28;
    for (query, transport, is_whole) in [
        (query.clone(), Transport::Udp, false),
        (query.clone().opt(512, 0, &[]), Transport::Udp, false),
        (query.clone().opt(whole + 10, 0, &[]), Transport::Udp, false),
        (query.clone().opt(whole + 11, 0, &[]), Transport::Udp, true),
        (query.clone().opt(65535, 0, &[]), Transport::Udp, true),
        (query.clone(), Transport::Tcp, true),
    ] {
        let reply = raw(&responder, &query.bytes(), transport).unwrap();
        let message = Message::from_vec(&reply).unwrap();
        assert_eq!(message.metadata.truncation, !is_whole);
        assert_eq!(message.answers.len(), if is_whole { 32 } else { 0 });
        assert_eq!(message.edns.is_some(), query.counts[3] == 1, "EDNS stays when records go");
    }
    assert_eq!(responder.counters.truncated.get(), 3);
}

#[test]
fn no_udp_reply_exceeds_the_configured_size() {
    let mut settings = settings();
    settings.udp_bytes_max = 600;
    settings.zones[0].addresses_max = 32;
    let mut many = pop("ams", 1, 1, &[]);
    many.ipv4 = (0..32).map(|last| [192, 0, 2, last].into()).collect();
    let responder = responder_of(&settings, &weights([many]));
    let reply = ask(&responder, &Ask::a("www.cdn.example.").opt(65535, 0, &[]));
    assert!(!reply.metadata.truncation, "33 + 32 * 16 + 11 is less");
    settings.udp_bytes_max = 550;
    let many = responder_of(
        &settings,
        &weights([PopWeight {
            ipv4: (0..32).map(|last| [192, 0, 2, last].into()).collect(),
            ..pop("ams", 1, 1, &[])
        }]),
    );
    assert!(ask(&many, &Ask::a("www.cdn.example.").opt(65535, 0, &[])).metadata.truncation);
}

#[test]
fn addresses_of_name_servers_go_before_an_answer_is_cut() {
    let mut settings = settings();
    settings.zones[0].nameservers = (0..12)
        .map(|n| NameserverSettings {
            name: format!("ns{n}.cdn.example."),
            addresses: vec!["192.0.2.53".parse().unwrap(), "2001:db8::53".parse().unwrap()],
        })
        .collect();
    let reply = ask(&responder_of(&settings, &three()), &Ask::new("cdn.example.", RecordType::NS));
    assert!(!reply.metadata.truncation);
    assert_eq!(reply.answers.len(), 12);
    assert!((1..24).contains(&reply.additionals.len()), "{}", reply.additionals.len());
}

#[test]
fn without_a_pop_the_other_cdn_is_answered_for_every_type() {
    let responder = responder_of(&settings(), &weights([pop("ams", 1, 0, &[])]));
    for kind in [RecordType::A, RecordType::AAAA, RecordType::HTTPS, RecordType::TXT, RecordType::ANY] {
        let reply = ask(&responder, &Ask::new("x.fall.example.", kind));
        assert_eq!(answers(&reply), ["www.othercdn.example."], "{kind}");
        assert_eq!((reply.answers[0].record_type(), reply.answers[0].ttl), (RecordType::CNAME, 20));
    }
    assert_eq!(responder.counters.reasons(Reason::Fallback), 5);
    // RFC 1034 section 3.6.2: the zone itself has other records.
    let apex = ask(&responder, &Ask::a("fall.example."));
    assert_eq!(answers(&apex), ["198.51.100.1"]);
    assert_eq!(responder.counters.reasons(Reason::All), 1);
    responder.set_weights(&three());
    assert_eq!(ask(&responder, &Ask::a("x.fall.example.")).answers[0].record_type(), RecordType::A);
}

#[test]
fn without_a_pop_and_another_cdn_those_that_drain_are_answered_and_if_none_serves_all() {
    let mut weights = weights(down().pops.into_iter().map(|pop| PopWeight { weight: 0, ..pop }));
    let responder = responder_of(&settings(), &weights);
    let mut found = answers(&ask(&responder, &Ask::a("www.cdn.example.")));
    found.sort();
    assert_eq!(found, ["198.51.100.1", "198.51.100.2", "198.51.100.3"]);
    // Regression: while the last serving PoP drained, answers included dead PoPs.
    weights.pops[2].weight = 5;
    responder.set_weights(&weights);
    assert_eq!(answers(&ask(&responder, &Ask::a("www.cdn.example."))), ["198.51.100.3"]);
    assert_eq!(responder.counters.reasons(Reason::All), 2);
}

#[test]
fn a_family_that_no_pop_has_is_no_data_and_no_address_at_all_is_a_failure() {
    let v4 = weights(three().pops.into_iter().map(|pop| PopWeight { ipv6: Vec::new(), ..pop }));
    let responder = responder_of(&settings(), &v4);
    let aaaa = Ask::new("www.cdn.example.", RecordType::AAAA);
    assert!(is_negative(&ask(&responder, &aaaa)));
    assert_eq!(responder.counters.reasons(Reason::NoFamily), 1);
    responder.set_weights(&Weights::default());
    let reply = ask(&responder, &aaaa);
    assert_eq!((code(&reply), reply.authorities.len()), (ServFail, 0));
    assert_eq!(responder.counters.reasons(Reason::Nothing), 1);
}

#[test]
fn settings_that_cannot_be_are_named() {
    type Change = fn(&mut Settings);
    let table: &[(Change, &str)] = &[
        (|s| s.zones[0].name = String::new(), "zones[0].name"),
        (|s| s.zones[0].name = ".".to_owned(), "zones[0].name"),
        (|s| s.zones[1].name = "CDN.example".to_owned(), "zones[1].name"),
        (|s| s.zones[0].names[1] = "a..b".to_owned(), "zones[0].names[1]"),
        (|s| s.zones[0].names[0] = "www.example.".to_owned(), "zones[0].names[0]"),
        (|s| s.zones[0].names[0] = "ns1".to_owned(), "zones[0].names[0]"),
        (|s| s.zones[0].names[0] = "x".repeat(64), "zones[0].names[0]"),
        (|s| s.zones[0].nameservers.clear(), "zones[0].nameservers"),
        (|s| s.zones[0].nameservers[0].addresses.clear(), "zones[0].nameservers[0].addresses"),
        (|s| s.zones[1].nameservers[0].name = String::new(), "zones[1].nameservers[0].name"),
        // Regression: a relative name was accepted as a nonexistent server.
        (|s| s.zones[0].nameservers[0].name = "ns1".to_owned(), "zones[0].nameservers[0].name"),
        (|s| s.zones[0].nameservers[0].name = "ns1.eu".to_owned(), "zones[0].nameservers[0].name"),
        (|s| s.zones[1].nameservers[0].name = "ns1".to_owned(), "zones[1].nameservers[0].name"),
        (|s| s.zones[1].fallback = Some("a b..".to_owned()), "zones[1].fallback"),
        (|s| s.zones[1].fallback = Some("www.cdn.example.".to_owned()), "zones[1].fallback"),
        (|s| s.zones[0].contact = "..".to_owned(), "zones[0].contact"),
        (|s| s.zones[0].ttl_s = 1 << 31, "zones[0].ttl_s"),
        (|s| s.zones[0].pops_max = 0, "zones[0].pops_max"),
        (|s| s.zones[0].addresses_max = 0, "zones[0].addresses_max"),
        (|s| s.zones[0].alpn = vec![String::new()], "zones[0].alpn"),
    ];
    assert_eq!(settings().check(), Ok(()));
    for (change, key) in table {
        let mut settings = settings();
        change(&mut settings);
        let SettingsError { key: found, .. } = settings.check().expect_err(key);
        assert_eq!(found, *key);
    }
}
