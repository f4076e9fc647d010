//! Tests the DNS server at the wire level.

mod dig;
mod malformed;
mod names;
mod nearest;
mod rate;
mod records;
mod sockets;
mod steering;
mod subnet;

use std::net::SocketAddr;

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{RData, RecordType},
};
use ipnet::IpNet;
use starling_proto::traffic::{PopName, PopWeight, Weights};

use super::{
    NameserverSettings, RateSettings, Settings, ZoneSettings,
    responder::{Responder, Secrets, Transport},
};

/// A query, built octet by octet so that any part of it can be wrong.
#[derive(Clone)]
pub(super) struct Ask {
    pub(super) id: u16,
    /// The second and third pair of octets: QR, opcode and flags.
    pub(super) flags: u16,
    pub(super) counts: [u16; 4],
    pub(super) question: Vec<u8>,
    pub(super) rest: Vec<u8>,
}

impl Ask {
    pub(super) fn new(name: &str, kind: RecordType) -> Self {
        let mut question = wire_name(name);
        question.extend(u16::from(kind).to_be_bytes());
        question.extend([0, 1]);
        Self { id: 0x1234, flags: 0x0100, counts: [1, 0, 0, 0], question, rest: Vec::new() }
    }

    pub(super) fn a(name: &str) -> Self {
        Self::new(name, RecordType::A)
    }

    /// Adds an OPT record: size, the TTL field (code, version, flags) and options.
    pub(super) fn opt(mut self, size: u16, ttl: u32, options: &[(u16, &[u8])]) -> Self {
        let mut data = Vec::new();
        for (code, value) in options {
            data.extend(code.to_be_bytes());
            data.extend((value.len() as u16).to_be_bytes());
            data.extend(*value);
        }
        self.rest.extend([0, 0, 41]);
        self.rest.extend(size.to_be_bytes());
        self.rest.extend(ttl.to_be_bytes());
        self.rest.extend((data.len() as u16).to_be_bytes());
        self.rest.extend(data);
        self.counts[3] += 1;
        self
    }

    pub(super) fn subnet(self, value: &[u8]) -> Self {
        self.opt(1232, 0, &[(8, value)])
    }

    pub(super) fn flags(mut self, flags: u16) -> Self {
        self.flags = flags;
        self
    }

    pub(super) fn counts(mut self, counts: [u16; 4]) -> Self {
        self.counts = counts;
        self
    }

    pub(super) fn class(mut self, class: u16) -> Self {
        let end = self.question.len();
        self.question[end - 2..].copy_from_slice(&class.to_be_bytes());
        self
    }

    pub(super) fn more(mut self, octets: &[u8]) -> Self {
        self.rest.extend(octets);
        self
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend(self.id.to_be_bytes());
        bytes.extend(self.flags.to_be_bytes());
        bytes.extend(self.counts.iter().flat_map(|count| count.to_be_bytes()));
        bytes.extend(&self.question);
        bytes.extend(&self.rest);
        bytes
    }
}

pub(super) fn wire_name(name: &str) -> Vec<u8> {
    let labels = name.split('.').filter(|label| !label.is_empty());
    let mut wire: Vec<u8> =
        labels.flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect();
    wire.push(0);
    wire
}

pub(super) fn pop(name: &str, last: u8, weight: u32, prefixes: &[&str]) -> PopWeight {
    PopWeight {
        name: PopName::new("eu", name),
        ipv4: vec![[198, 51, 100, last].into()],
        ipv6: vec![[0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(last)].into()],
        weight,
        keeps_permille: 1_000,
        is_healthy: true,
        clients: prefixes.iter().map(|prefix| prefix.parse::<IpNet>().unwrap()).collect(),
        ..PopWeight::default()
    }
}

pub(super) fn at(mut pop: PopWeight, latitude: f64, longitude: f64) -> PopWeight {
    pop.location = Some((latitude, longitude));
    pop
}

pub(super) fn weights(pops: impl IntoIterator<Item = PopWeight>) -> Weights {
    Weights { pops: pops.into_iter().collect() }
}

pub(super) fn three() -> Weights {
    weights([
        pop("ams", 1, 100, &["10.1.0.0/16", "2001:db8:a::/48"]),
        pop("fra", 2, 100, &["10.2.0.0/16"]),
        pop("nyc", 3, 100, &[]),
    ])
}

/// The three, of which none is healthy.
pub(super) fn down() -> Weights {
    weights(three().pops.into_iter().map(|pop| PopWeight { is_healthy: false, ..pop }))
}

pub(super) fn settings() -> Settings {
    let cdn = ZoneSettings {
        name: "cdn.example.".to_owned(),
        names: ["www", "*.eu", "a.b", "@"].map(str::to_owned).to_vec(),
        nameservers: vec![
            NameserverSettings {
                name: "ns1.cdn.example.".to_owned(),
                addresses: vec!["192.0.2.53".parse().unwrap(), "2001:db8::53".parse().unwrap()],
            },
            NameserverSettings { name: "ns.other.example.".to_owned(), addresses: Vec::new() },
        ],
        alpn: vec!["h3".to_owned(), "h2".to_owned()],
        ..ZoneSettings::default()
    };
    let fall = ZoneSettings {
        name: "fall.example.".to_owned(),
        names: ["*", "@"].map(str::to_owned).to_vec(),
        nameservers: vec![NameserverSettings { name: "ns.other.example.".to_owned(), addresses: Vec::new() }],
        fallback: Some("www.othercdn.example.".to_owned()),
        ..ZoneSettings::default()
    };
    let rate = RateSettings { replies_per_second: 0, ..RateSettings::default() };
    Settings { zones: vec![cdn, fall], rate, ..Settings::default() }
}

pub(super) fn responder_of(settings: &Settings, weights: &Weights) -> Responder {
    let secrets = Secrets { cookie_key: [1; 16], cookie_epoch_s: 0, limiter_seed: 1 };
    Responder::new(settings, weights, secrets).unwrap()
}

pub(super) fn responder() -> Responder {
    responder_of(&settings(), &three())
}

pub(super) const PEER: ([u8; 4], u16) = ([192, 0, 2, 1], 4000);

/// The octets of the reply, if there is one.
pub(super) fn raw(responder: &Responder, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    responder.respond(message, SocketAddr::from(PEER), transport, 0, &mut out).then_some(out)
}

/// The reply over UDP, which is to be well formed and for this query.
pub(super) fn ask(responder: &Responder, ask: &Ask) -> Message {
    let reply = raw(responder, &ask.bytes(), Transport::Udp).expect("a reply");
    let message = Message::from_vec(&reply).expect("a well formed reply");
    assert_eq!(message.metadata.id, ask.id);
    message
}

pub(super) fn code(message: &Message) -> ResponseCode {
    match message.metadata.response_code {
        // Both are 16; which one is meant depends on the query.
        ResponseCode::BADSIG => ResponseCode::BADVERS,
        code => code,
    }
}

/// The data of the answers, as text.
pub(super) fn answers(message: &Message) -> Vec<String> {
    message.answers.iter().map(|record| record.data.to_string()).collect()
}

/// The SOA record in the authority section of a negative reply.
pub(super) fn is_negative(message: &Message) -> bool {
    message.answers.is_empty()
        && matches!(&message.authorities[..], [record] if matches!(record.data, RData::SOA(_)))
}
