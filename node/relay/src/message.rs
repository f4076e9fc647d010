//! A fetch for a relay. It is an ordinary one with another method, and one more field that says where it goes.

use serde::{Deserialize, Serialize};
use starling_edge::Service;
use starling_proto::{
    NodeId,
    codec::{Codec, Trailing},
    wire::Fetch,
};

pub const METHOD: &str = "RELAY";
const FIELD: &str = "starling-relay";
const CODEC: Codec<{ 256 << 10 }> = Codec { version: 1, bytes_max: 32 << 10, trailing: Trailing::Skipped };

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    Shield(NodeId),
    /// The relay must have the same origins in a service of this name, so it connects to nothing else.
    Origins {
        service: String,
        urls: Vec<String>,
        host_header: Option<String>,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    pub target: Target,
    /// The fetch's own method. A probe has none.
    pub method: Option<String>,
}

impl Target {
    pub fn origins_of(service: &Service) -> Self {
        let pool = &service.settings.pool;
        let urls = pool.origins.iter().map(|origin| origin.url.clone()).collect();
        Self::Origins { service: service.name.to_string(), urls, host_header: pool.host_header.clone() }
    }
}

impl Envelope {
    /// Returns `None` if the target is too long.
    pub fn wrap(target: Target, is_probe: bool, mut fetch: Fetch) -> Option<Fetch> {
        let method =
            Some(std::mem::replace(&mut fetch.request.method, METHOD.to_owned())).filter(|_| !is_probe);
        fetch.request.headers.push((FIELD.to_owned(), CODEC.encode(&Self { target, method }).ok()?.into()));
        Some(fetch)
    }

    pub fn take(fetch: &mut Fetch) -> Option<Self> {
        let (_, envelope) = fetch.request.headers.pop().filter(|(name, _)| name == FIELD)?;
        CODEC.decode(&envelope).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_keeps_its_encoding() {
        let target =
            Target::Origins { service: "s".to_owned(), urls: vec!["u".to_owned()], host_header: None };
        let (envelope, written) =
            (Envelope { target, method: Some("GET".to_owned()) }, b"\x01\x01\x01s\x01\x01u\0\x01\x03GET");
        assert_eq!(CODEC.encode(&envelope).unwrap(), written);
        assert_eq!(CODEC.decode::<Envelope>(&[&written[..], b"later"].concat()).unwrap(), envelope);
    }
}
