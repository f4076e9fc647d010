//! The protocols of the link, over mutual TLS.

use std::sync::Arc;

use libp2p_identity::Keypair;
use rustls::{AlertDescription, ClientConfig, Error, ServerConfig, pki_types::CertificateDer};
use starling_portable::peer_tls::{mutual_tls, owner_of};
use starling_proto::NodeId;

/// The ALPN protocols in order of preference. A peer without a common one is refused. All of them carry messages of
/// [`VERSION`](starling_proto::wire::VERSION).
///
/// | protocol | what is special about it |
/// | --- | --- |
/// | `starling-link/10` | a node knows `Progress`, and the calls from `Call::Enter` on |
/// | `starling-link/9` | a node knows `FullFetch`, `FullAnswer`, and the calls from `Call::PushToPop` on |
/// | `starling-link/8` | a node knows `Call::Detour` and `Call::RoundTrips` |
/// | `starling-link/7` | a node knows `Call::Counts`, and enforces rules |
/// | `starling-link/6` | a node knows `Call::Compare` and `Call::Catalog` |
/// | `starling-link/5` | a node knows `Call::FullLookups` |
/// | `starling-link/4` | a node knows `Call::Lookups` |
/// | `starling-link/3` | a node knows the calls for telemetry, analytics and the admin API |
/// | `starling-link/2` | a node skips a message's trailing bytes, and knows [`Call::Certificates`](starling_proto::wire::Call::Certificates) |
/// | `starling-link/1` | nothing may follow a message: the first release speaks this alone |
///
/// A release that changes the messages adds a protocol and keeps the previous one.
pub(super) const PROTOCOLS: [&[u8]; 10] = [
    b"starling-link/10",
    b"starling-link/9",
    b"starling-link/8",
    b"starling-link/7",
    b"starling-link/6",
    b"starling-link/5",
    b"starling-link/4",
    b"starling-link/3",
    b"starling-link/2",
    b"starling-link/1",
];

/// The protocol of a machine that asks for a ticket, over TCP alone.
pub(super) const JOIN: &[u8] = b"starling-join/1";

/// The number of a protocol that was agreed on.
pub(super) fn number_of(protocol: Option<&[u8]>) -> u8 {
    (1..)
        .zip(PROTOCOLS.iter().rev())
        .find(|(_, known)| protocol == Some(**known))
        .map_or(1, |(number, _)| number)
}

/// The configurations of both sides.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
}

impl Configs {
    pub(super) fn new(keypair: &Keypair) -> Result<Self, String> {
        let (mut client, mut server) = mutual_tls(keypair, JOIN)?;
        client.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        server.alpn_protocols = PROTOCOLS.into_iter().chain([JOIN]).map(<[u8]>::to_vec).collect();
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// The peer's id after a successful handshake that negotiated `protocol`.
pub(super) fn shown_by(
    certificates: Option<&[CertificateDer<'_>]>,
    protocol: Option<&[u8]>,
) -> Result<NodeId, String> {
    if !protocol.is_some_and(|protocol| PROTOCOLS.contains(&protocol)) {
        return Err("it does not speak the link's protocol".to_owned());
    }
    owner_of(certificates)
}

/// Explains a failed handshake to the operator.
pub(super) fn why_failed(error: &Error) -> String {
    match error {
        Error::NoApplicationProtocol | Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
            "its release and this one have no protocol in common: a mesh is upgraded from one release to the next, \
             without leaving one out"
                .to_owned()
        }
        error => error.to_string(),
    }
}
