//! Properties of the DNS server that hold for any message. `proto/fuzz` supplies the messages.

use std::sync::LazyLock;

use hickory_proto::op::Message;
use starling_proto::traffic::{PopName, PopWeight, Weights};

use super::{
    NameserverSettings, RateSettings, Settings, ZoneSettings,
    responder::{Responder, Secrets, Transport},
};

static RESPONDER: LazyLock<Responder> = LazyLock::new(|| {
    let addresses = vec![[192, 0, 2, 53].into()];
    let zone = ZoneSettings {
        name: "cdn.example.".to_owned(),
        names: ["www", "*.eu", "@"].map(str::to_owned).to_vec(),
        nameservers: vec![NameserverSettings { name: "ns.cdn.example.".to_owned(), addresses }],
        alpn: vec!["h3".to_owned()],
        ..ZoneSettings::default()
    };
    let pop = PopWeight {
        name: PopName::new("eu", "ams"),
        ipv4: vec![[198, 51, 100, 1].into()],
        weight: 100,
        keeps_permille: 1_000,
        is_healthy: true,
        ..PopWeight::default()
    };
    let rate = RateSettings { replies_per_second: 0, ..RateSettings::default() };
    let settings = Settings { zones: vec![zone], rate, nsid: true, ..Settings::default() };
    let secrets = Secrets { cookie_key: [1; 16], cookie_epoch_s: 0, limiter_seed: 1 };
    Responder::new(&settings, &Weights { pops: vec![pop] }, secrets).expect("the zone is valid")
});

/// A query gets a well-formed reply that repeats its id and question, and fits into a datagram.
pub fn query(octets: &[u8]) {
    check(&RESPONDER, octets);
}

pub(super) fn check(responder: &Responder, octets: &[u8]) {
    for transport in [Transport::Udp, Transport::Tcp] {
        let mut reply = Vec::new();
        if !responder.respond(octets, ([192, 0, 2, 1], 4000).into(), transport, 0, &mut reply) {
            assert!(octets.len() < 12 || octets[2] & 0x80 != 0, "only a short message or a reply gets none");
            continue;
        }
        let message = Message::from_vec(&reply).expect("a well formed reply");
        assert_eq!(reply[..2], octets[..2]);
        assert!(transport == Transport::Tcp || reply.len() <= 1232);
        if let Some(question) = message.queries.first() {
            // Letter for letter, so that case stays (draft-vixie-dnsext-dns0x20).
            let end = 12 + question.name().iter().map(|label| label.len() + 1).sum::<usize>() + 5;
            assert_eq!(reply[12..end], octets[12..end]);
        }
    }
}
