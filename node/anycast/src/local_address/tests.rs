use super::*;

fn prefix() -> Prefix {
    "192.0.2.0/24".parse().unwrap()
}

/// BGP with this router, and one prefix.
fn settings(router: &str) -> Settings {
    let mut settings = Settings::default();
    settings.routes.prefixes = vec![prefix()];
    let peers = vec![bgp::PeerSettings::new(router.parse().unwrap(), 64500)];
    settings.bgp = Some(bgp::Settings { asn: 64512, router_id: [10, 0, 1, 2].into(), peers });
    settings
}

/// A machine with one address, and nothing of the prefix.
fn absent() -> LocalAddresses {
    LocalAddresses {
        addresses: ["10.0.1.2".parse().unwrap()].into(),
        absent: [prefix()].into(),
        ..LocalAddresses::default()
    }
}

fn is_withheld(here: &LocalAddresses, settings: &Settings) -> bool {
    matches!(here.evaluate(&prefix(), settings), PrefixAction::Withhold(why) if why.contains("ip address add 192.0.2.1/32 dev lo"))
}

/// Routers had a prefix of a node that had none of its addresses, and clients timed out.
#[test]
fn a_prefix_that_nobody_answers_is_withheld() {
    assert!(is_withheld(&absent(), &settings("10.0.1.1")));
    assert_eq!(
        LocalAddresses::default().evaluate(&prefix(), &settings("10.0.1.1")),
        PrefixAction::Announce,
        "nothing is known"
    );
    let said = Settings { without_address: WithoutAddress::Announce, ..settings("10.0.1.1") };
    assert_eq!(absent().evaluate(&prefix(), &said), PrefixAction::Announce);
}

/// Such configurations worked in the first release.
#[test]
fn a_prefix_that_others_may_answer_is_announced() {
    let here = absent();
    assert_eq!(
        here.evaluate(&prefix(), &settings("127.0.0.1")),
        PrefixAction::Announce,
        "a router on this machine"
    );
    let mut balancer = settings("10.0.1.1");
    balancer.bgp.as_mut().unwrap().peers[0].next_hop_v4 = Some([10, 0, 1, 9].into());
    assert_eq!(here.evaluate(&prefix(), &balancer), PrefixAction::Announce, "a load balancer");
    balancer.bgp.as_mut().unwrap().peers[0].next_hop_v4 = Some([10, 0, 1, 2].into());
    assert!(is_withheld(&here, &balancer), "the next hop is this machine");
    balancer.without_address = WithoutAddress::Withhold;
    assert!(is_withheld(&here, &Settings { bgp: None, ..balancer }), "as the operator says");
    let nat = LocalAddresses { has_nat: true, ..here };
    assert!(matches!(nat.evaluate(&prefix(), &settings("10.0.1.1")), PrefixAction::Doubt(_)));
    let lost = LocalAddresses { had: [prefix()].into(), ..nat };
    assert!(is_withheld(&lost, &settings("10.0.1.1")), "it was here");
}

#[test]
fn the_address_that_is_named_is_one_that_clients_are_sent_to() {
    let mut settings = settings("10.0.1.1");
    assert_eq!(host(&prefix(), &settings), IpAddr::from([192, 0, 2, 1]));
    let places = starling_proto::traffic::Places { ipv4: vec![[192, 0, 2, 7].into()], ..Default::default() };
    settings.routes.places.insert(starling_proto::traffic::PopName::new("eu", "lon"), places);
    assert_eq!(host(&prefix(), &settings), IpAddr::from([192, 0, 2, 7]));
    let one: Prefix = "2001:db8::1/128".parse().unwrap();
    assert_eq!(host(&one, &settings), one.addr());
}

#[tokio::test]
async fn the_kernel_reports_which_addresses_are_local() {
    let prefixes =
        ["127.0.0.0/8", "127.9.0.0/16", "::1/128", "198.51.100.0/24"].map(|text| text.parse().unwrap());
    let mut here = LocalAddresses::default();
    here.look(&prefixes).await;
    // The second has no address on any interface: the route of the first covers it.
    assert_eq!(here.absent, BTreeSet::from([prefixes[3]]));
    assert!(here.addresses.contains(&IpAddr::from([127, 0, 0, 1])));
}
