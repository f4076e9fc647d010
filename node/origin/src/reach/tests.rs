//! The table of verdicts. These tests open no socket.

use std::net::{Ipv4Addr, Ipv6Addr};

use proptest::prelude::*;

use super::{Reason::*, *};

fn verdict(granted: &str, authority: &str, address: &str) -> Result<(), Reason> {
    let directory = Directory::default();
    let addresses = ["11.0.0.1", "10.0.0.1"].map(|node| node.parse().unwrap()).into();
    directory.set_nodes(Nodes { addresses, visitor_ports: [443].into() });
    let origins = [
        ("hr.example:443", "11.0.1.1"),
        ("db.internal:80", "10.0.1.1"),
        ("11.0.0.1:80", "11.0.0.1"),
        ("open.internal:80", "10.9.0.5"),
    ];
    let reserved = origins.map(|(authority, address)| Reserved {
        server: Server::of_authority(authority, 0),
        claimed: Some([address.parse().unwrap()].into()),
    });
    directory.set_origins("payroll", reserved.into());

    let address = real_address(address.parse().unwrap());
    let destination = Destination { address, is_node: directory.is_node(address), is_claimed: false };
    Reach::new("docs", &[granted.to_owned()].into(), Claims::new(), &directory)
        .with_open_networks(["10.9.0.0/16".parse().unwrap()].into())
        .judge(&Server::of_authority(authority, 443), destination)
}

#[test]
fn nodes_and_the_origins_of_others_are_outside_a_grant_unless_it_names_them() {
    for (granted, authority, address, expected) in [
        ("", "a.example:8443", "11.0.2.1", Ok(())),
        ("", "HR.example.", "11.0.2.1", Err(Origin)),
        ("", "a.example:8443", "64:ff9b::b00:101", Err(Origin)),
        ("", "a.example", "11.0.0.1", Ok(())),
        ("", "a.example:80", "11.0.0.1", Err(Origin)),
        ("", "a.example:9100", "11.0.0.1", Err(Node)),
        ("", "a.example:80", "10.9.0.5", Err(Origin)),
        ("", "a.example:9200", "10.9.0.5", Ok(())),
        ("10.0.0.0/8", "a.example", "10.0.2.1", Ok(())),
        ("10.0.0.0/8", "a.example", "10.0.1.1", Err(Origin)),
        ("10.0.0.0/8", "a.example", "10.0.0.1", Err(Node)),
        ("10.0.0.1:9100", "a.example:9100", "10.0.0.1", Ok(())),
        ("10.0.0.1", "a.example:9100", "10.0.0.1", Err(Node)),
        ("*.internal", "a.internal", "10.0.2.1", Ok(())),
        ("*.internal", "db.internal", "10.0.1.1", Err(Origin)),
        ("https://sso.internal/verify", "sso.internal", "10.0.2.1", Err(Private)),
    ] {
        assert_eq!(
            verdict(granted, authority, address),
            expected,
            "{authority} at {address} with {granted:?}"
        );
    }
}

#[test]
fn only_public_addresses_need_no_grant() {
    let refused = "0.0.0.0 127.0.0.1 10.1.2.3 172.31.255.255 192.168.0.1 169.254.0.1 100.100.0.1 224.0.0.1 \
        255.255.255.255 :: ::1 ::ffff:127.0.0.1 ::127.0.0.1 64:ff9b::a00:2 64:ff9b:1::1 2002:7f00:1:: 2001::1 fd00::1 \
        fe80::1 ff02::1";
    for address in refused.split(' ') {
        assert_eq!(verdict("", "a.example", address), Err(Private), "{address}");
    }
    for address in ["172.32.0.0", "::ffff:11.0.2.1", "64:ff9b::b00:201", "2a00::1"] {
        assert_eq!(verdict("", "a.example", address), Ok(()), "{address}");
    }
}

proptest! {
    #[test]
    fn the_special_addresses_of_the_standard_library_are_refused_in_every_spelling(first in prop_oneof![
        Just(10_u8), Just(127), Just(169), Just(172), Just(192), any::<u8>()
    ], rest: [u8; 3]) {
        let address = Ipv4Addr::new(first, rest[0], rest[1], rest[2]);
        let translated = Ipv6Addr::from_bits(0x64_ff9b << 96 | u128::from(address.to_bits()));
        let plain = verdict("", "a.example", &address.to_string());
        for spelling in [address.to_ipv6_mapped(), translated] {
            prop_assert_eq!(verdict("", "a.example", &spelling.to_string()), plain);
        }
        let is_special = address.is_private() || address.is_loopback() || address.is_link_local() || address.is_multicast();
        prop_assert!(!(is_special && plain.is_ok()));
    }
}
