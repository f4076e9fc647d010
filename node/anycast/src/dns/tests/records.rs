//! Static records and server identity.

use hickory_proto::{
    op::ResponseCode::{NXDomain, NoError, Refused},
    rr::{DNSClass, RecordType},
};

use super::*;
use crate::dns::RecordSettings;

fn record(name: &str, kind: &str, value: &str) -> RecordSettings {
    RecordSettings { name: name.into(), kind: kind.into(), value: value.into(), ttl_s: None }
}

/// `cdn.example`, all names of which lead to PoPs but for these.
fn with(records: &[(&str, &str, &str)]) -> Settings {
    let mut settings = settings();
    settings.zones[0].names = ["@", "*", "www"].map(str::to_owned).to_vec();
    settings.zones[0].records = records.iter().map(|(name, kind, value)| record(name, kind, value)).collect();
    settings
}

const RECORDS: &[(&str, &str, &str)] = &[
    ("@", "MX", "10 mail.example.com."),
    ("@", "mx", "20 mail2.example.com."),
    ("@", "TXT", "v=spf1 include:_spf.example.com; -all"),
    ("www", "CAA", "0 issue \"letsencrypt.org\""),
    ("_acme-challenge", "TXT", "gfj9Xq...Rg85nM"),
    ("_sip._tcp", "SRV", "0 5 5060 sip.example.com."),
    ("shop", "CNAME", "shops.example.com."),
    ("mail", "A", "192.0.2.25"),
    ("*.wild", "TXT", "any"),
    ("sub", "NS", "ns1.sub.cdn.example."),
    ("sub", "NS", "ns.example.net."),
    ("ns1.sub", "A", "192.0.2.54"),
];

/// A fully delegated domain needs these records for mail and wildcard certificates.
#[test]
fn a_zone_has_mail_verification_and_certificates_beside_its_pops() {
    let responder = responder_of(&with(RECORDS), &three());
    let said = |name: &str, kind| {
        let reply = ask(&responder, &Ask::new(name, kind));
        assert_eq!(code(&reply), NoError, "{name} {kind}");
        assert!(reply.metadata.authoritative, "{name} {kind}");
        let told: Vec<String> = answers(&reply);
        told.join(" | ")
    };
    for (name, kind, expected) in [
        ("cdn.example.", RecordType::MX, "10 mail.example.com. | 20 mail2.example.com."),
        ("cdn.example.", RecordType::TXT, "v=spf1 include:_spf.example.com; -all"),
        ("_acme-challenge.cdn.example.", RecordType::TXT, "gfj9Xq...Rg85nM"),
        ("_sip._tcp.cdn.example.", RecordType::SRV, "0 5 5060 sip.example.com."),
        ("shop.cdn.example.", RecordType::A, "shops.example.com."),
        ("shop.cdn.example.", RecordType::CNAME, "shops.example.com."),
        ("mail.cdn.example.", RecordType::A, "192.0.2.25"),
        ("x.wild.cdn.example.", RecordType::TXT, "any"),
        // `*` does not match an explicit name.
        ("_acme-challenge.cdn.example.", RecordType::A, ""),
        ("mail.cdn.example.", RecordType::AAAA, ""),
        ("www.cdn.example.", RecordType::MX, ""),
    ] {
        assert_eq!(said(name, kind), expected, "{name} {kind}");
    }
    assert!(said("www.cdn.example.", RecordType::CAA).contains("letsencrypt.org"));
    for name in ["cdn.example.", "www.cdn.example.", "other.cdn.example."] {
        assert!(said(name, RecordType::A).starts_with("198.51.100."), "{name} leads to a PoP");
    }
}

#[test]
fn a_name_with_servers_of_its_own_is_handed_on() {
    let responder = responder_of(&with(RECORDS), &three());
    for name in ["sub.cdn.example.", "a.b.sub.cdn.example.", "ns1.sub.cdn.example."] {
        let reply = ask(&responder, &Ask::a(name));
        assert_eq!((code(&reply), reply.answers.len()), (NoError, 0), "{name}");
        assert!(!reply.metadata.authoritative, "{name}");
        let owners: Vec<String> = reply.authorities.iter().map(|record| record.name.to_string()).collect();
        assert_eq!(owners, ["sub.cdn.example."; 2], "{name}");
        assert!(reply.authorities.iter().all(|record| record.record_type() == RecordType::NS));
        assert_eq!(reply.additionals.len(), 1, "the address of the server below the cut");
    }
    // RFC 4035 section 3.1.4.1.
    let ds = ask(&responder, &Ask::new("sub.cdn.example.", RecordType::DS));
    assert!(is_negative(&ds) && ds.metadata.authoritative);
}

#[test]
fn a_long_txt_record_is_split_and_a_quoted_one_is_kept_as_written() {
    let key = format!("v=DKIM1; k=rsa; p={}", "A".repeat(400));
    let settings = with(&[("k._domainkey", "TXT", &key), ("q", "TXT", "\"one two\" \"three\"")]);
    let responder = responder_of(&settings, &three());
    let strings = |name: &str| -> Vec<String> {
        let reply = ask(&responder, &Ask::new(name, RecordType::TXT).opt(1232, 0, &[]));
        let RData::TXT(text) = &reply.answers[0].data else { panic!("{reply:?}") };
        text.txt_data.iter().map(|part| String::from_utf8(part.to_vec()).unwrap()).collect()
    };
    let told = strings("k._domainkey.cdn.example.");
    assert_eq!((told.len(), told.concat()), (2, key));
    assert_eq!(strings("q.cdn.example."), ["one two", "three"]);
}

#[test]
fn records_that_cannot_be_are_refused_by_their_key() {
    let long = "x".repeat(300);
    for (records, key) in [
        (&[("@", "CNAME", "a.example.com.")][..], "records[0].type"),
        (&[("www", "CNAME", "a.example.com.")], "records[0].type"),
        (&[("www", "A", "192.0.2.1")], "records[0].type"),
        (&[("@", "NS", "ns.example.com.")], "records[0].type"),
        (&[("a", "CNAME", "a.example.com."), ("a", "TXT", "x")], "records[1].type"),
        (&[("a", "TXT", "x"), ("a", "CNAME", "a.example.com.")], "records[1].type"),
        (&[("a", "NS", "ns.example.com."), ("a", "TXT", "x")], "records[1].type"),
        (&[("x.a", "TXT", "x"), ("a", "NS", "ns.example.com.")], "records[0].name"),
        (&[("a.example.com.", "TXT", "x")], "records[0].name"),
        (&[("a..b", "TXT", "x")], "records[0].name"),
        (&[("a", "SOA", "x")], "records[0].type"),
        (&[("a", "A", "2001:db8::1")], "records[0].value"),
        (&[("a", "MX", "mail.example.com.")], "records[0].value"),
        // It would be relative to the zone.
        (&[("a", "MX", "10 mail.example.com")], "records[0].value"),
        (&[("a", "TXT", &format!("\"{long}\""))], "records[0].value"),
        (&[("a", "TXT", &"x".repeat(40_000))], "records[0].value"),
    ] {
        let error = with(records).check().expect_err(key);
        assert_eq!(error.key, format!("zones[0].{key}"), "{records:?}: {error}");
    }
    let mut settings = with(&[("a", "TXT", "x")]);
    settings.zones[0].records[0].ttl_s = Some(1 << 31);
    assert_eq!(settings.check().unwrap_err().key, "zones[0].records[0].ttl_s");
}

#[test]
fn zones_change_while_the_server_listens() {
    let responder = responder_of(&with(&[]), &three());
    let mut after = with(RECORDS);
    after.zones[0].names = vec!["new".to_owned()];
    after.zones[1].name = "cdn.example.".to_owned();
    assert!(responder.set_names(&after).is_err(), "a zone is there twice");
    assert_eq!(code(&ask(&responder, &Ask::a("x.cdn.example."))), NoError);
    after.zones.pop();
    responder.set_names(&after).unwrap();
    assert_eq!(code(&ask(&responder, &Ask::a("x.cdn.example."))), NXDomain);
    assert_eq!(ask(&responder, &Ask::a("new.cdn.example.")).answers.len(), 1);
    assert_eq!(code(&ask(&responder, &Ask::a("x.fall.example."))), Refused);
}

/// Behind one address of many nodes nobody could tell which of them gave a wrong answer.
#[test]
fn nsid_names_the_node_only_when_enabled() {
    let mut settings = settings();
    settings.node = "lon-1".to_owned();
    for is_told in [false, true] {
        settings.nsid = is_told;
        let responder = responder_of(&settings, &three());
        let nsid = |query: Ask| {
            let reply = ask(&responder, &query);
            let options =
                reply.edns.as_ref().map(|edns| edns.options().as_ref().to_vec()).unwrap_or_default();
            options.iter().any(|(code, _)| u16::from(*code) == 3)
        };
        assert_eq!(nsid(Ask::a("www.cdn.example.").opt(1232, 0, &[(3, b"")])), is_told);
        assert!(!nsid(Ask::a("www.cdn.example.").opt(1232, 0, &[])), "nobody asked");
        for name in ["id.server.", "HOSTNAME.bind."] {
            let reply = ask(&responder, &Ask::new(name, RecordType::TXT).class(3));
            assert_eq!(code(&reply), if is_told { NoError } else { Refused }, "{name}");
            assert_eq!(answers(&reply), if is_told { vec!["lon-1"] } else { vec![] }, "{name}");
            assert!(reply.answers.iter().all(|record| record.dns_class == DNSClass::CH));
        }
        for (name, class) in [("version.bind.", 3), ("www.cdn.example.", 3), ("id.server.", 1)] {
            let reply = ask(&responder, &Ask::new(name, RecordType::TXT).class(class));
            assert_eq!(code(&reply), Refused, "{name}");
        }
    }
}
